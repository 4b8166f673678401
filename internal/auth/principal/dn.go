package principal

import (
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// attribute is a part of a distinguished name, such as CN=alice.
type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// attributeSET is the part of a name between two commas. encoding/asn1 treats a type as a SET only
// if its name ends in SET.
type attributeSET []attribute

// keywords are the types that RFC 2253 gives a name.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O", "2.5.4.11": "OU",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// DistinguishedName writes a certificate's subject as Java does, because that is what rules and
// ACLs of Kafka are written for: CN=alice,OU=Apps,O=Example. It takes the subject's DER form
// (x509.Certificate.RawSubject).
func DistinguishedName(rawSubject []byte) (string, error) {
	var sets []attributeSET
	if rest, err := asn1.Unmarshal(rawSubject, &sets); err != nil {
		return "", fmt.Errorf("read a certificate's subject: %w", err)
	} else if len(rest) > 0 {
		return "", errors.New("read a certificate's subject: there is something behind it")
	}
	parts := make([]string, 0, len(sets))
	for i := len(sets) - 1; i >= 0; i-- { // the last one comes first
		var set []string
		for _, a := range sets[i] {
			set = append(set, a.String())
		}
		parts = append(parts, strings.Join(set, "+"))
	}
	return strings.Join(parts, ","), nil
}

func (a attribute) String() string {
	oid := a.Type.String()
	var text string
	if keyword, ok := keywords[oid]; ok {
		if _, err := asn1.Unmarshal(a.Value.FullBytes, &text); err == nil {
			return keyword + "=" + escape(text)
		}
		oid = keyword
	}
	return oid + "=#" + hex.EncodeToString(a.Value.FullBytes)
}

// escape marks the characters that mean something in a name.
func escape(text string) string {
	var b strings.Builder
	inner := strings.Trim(text, " ")
	left := strings.Index(text, inner)
	for i, c := range text {
		switch {
		case c == 0:
			b.WriteString(`\00`)
			continue
		case strings.ContainsRune(`,=+<>#;"\`, c), c == ' ' && (i < left || i >= left+len(inner)):
			b.WriteByte('\\')
		}
		b.WriteRune(c)
	}
	return b.String()
}
