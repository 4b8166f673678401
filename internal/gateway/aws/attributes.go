package aws

import (
	"bytes"
	"crypto/md5" //nolint:gosec // the protocol has these checksums
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Attribute is a message attribute.
type Attribute struct {
	Name  string
	Type  string // String, Number or Binary, perhaps with a dot and a label
	Value []byte // raw, if it is binary
}

// Limits of attributes.
const (
	MaxAttributes = 10 // of one message in SQS
	maxAttribute  = 256
)

func (a *Attribute) baseType() string {
	base, _, _ := strings.Cut(a.Type, ".")
	return base
}

// Binary reports whether the value is a BinaryValue, and no StringValue.
func (a *Attribute) Binary() bool { return a.baseType() == "Binary" }

// ReadAttributes checks the attributes of a message, and sorts them by name. The error has no Kind,
// because SQS and SNS differ in that.
func ReadAttributes(entries []Entry) ([]Attribute, error) {
	var all []Attribute
	for _, e := range entries {
		if err := checkAttributeName(e.Key); err != nil {
			return nil, err
		}
		a, err := ReadAttribute(e)
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	slices.SortFunc(all, byName)
	for i := 1; i < len(all); i++ {
		if all[i].Name == all[i-1].Name {
			return nil, sentence("Message attribute name '%s' already exists.", all[i].Name)
		}
	}
	return all, nil
}

func byName(a, b Attribute) int { return strings.Compare(a.Name, b.Name) }

// sentenceError is an error in AWS's words.
type sentenceError string

func (e sentenceError) Error() string { return string(e) }

func sentence(format string, args ...any) error { return sentenceError(fmt.Sprintf(format, args...)) }

// ReadAttribute checks the type and the value of an attribute, but not its name.
func ReadAttribute(e Entry) (Attribute, error) {
	a := Attribute{Name: e.Key, Type: e.Value.Text("DataType"), Value: e.Value.Bytes("StringValue")}
	encoded := e.Value.Bytes("BinaryValue")
	switch {
	case a.Type == "":
		return a, sentence("The message attribute '%s' must contain non-empty message attribute type.", a.Name)
	case len(e.Value.List("StringListValues", "StringListValue"))+len(e.Value.List("BinaryListValues", "BinaryListValue")) > 0:
		return a, sentence("Message attribute list values are not supported.")
	case len(encoded) > 0 && len(a.Value) > 0:
		return a, sentence("Message (user) attribute '%s' must contain only one value.", a.Name)
	case a.Binary():
		var err error
		if a.Value, err = base64.StdEncoding.AppendDecode(nil, encoded); err != nil {
			return a, sentence("The BinaryValue of message (user) attribute '%s' is not Base64.", a.Name)
		}
	}
	return a, a.check()
}

func (a *Attribute) check() error {
	switch base := a.baseType(); {
	case base != "String" && base != "Number" && base != "Binary", a.Type == base+".", !IsText([]byte(a.Type)):
		return sentence("The type of message (user) attribute '%s' is invalid. You must use only the following supported type prefixes: Binary, Number, String.", a.Name)
	case len(a.Type) > maxAttribute:
		return sentence("The type of message (user) attribute '%s' must be at most %d bytes long.", a.Name, maxAttribute)
	case len(a.Value) == 0:
		return sentence("Message (user) attribute '%s' must contain a non-empty value of type '%s'.", a.Name, base)
	case base == "String" && !IsText(a.Value):
		return sentence("Message (user) attribute '%s' contains characters that are not allowed. Send it as Binary.", a.Name)
	case base == "Number" && !isNumber(a.Value) && (a.Type != "Number.Array" || json.Unmarshal(a.Value, new([]float64)) != nil):
		return sentence("Can't cast the value of message (user) attribute '%s' to a number.", a.Name)
	}
	return nil
}

var numberForm = regexp.MustCompile(`^[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?$`)

// isNumber reports whether text has at most 38 significant digits, and is 0 or between 1e-128 and 1e126 in size.
func isNumber(text []byte) bool {
	if len(text) > 1000 {
		return false
	}
	parts := numberForm.FindSubmatch(text)
	if parts == nil {
		return false
	}
	digits := bytes.Trim(bytes.ReplaceAll(parts[1], []byte("."), nil), "0")
	n, _ := strconv.ParseFloat(string(text), 64) // what is out of range is infinite or 0
	n = max(n, -n)
	return len(digits) == 0 || len(digits) <= 38 && n >= 1e-128 && n <= 1e126
}

func checkAttributeName(name string) error {
	hasPrefix := func(prefix string) bool { return strings.EqualFold(name[:min(len(name), len(prefix))], prefix) }
	switch {
	case name == "":
		return sentence("The request must contain non-empty message (user) attribute names.")
	case utf8.RuneCountInString(name) > maxAttribute:
		return sentence("Message (user) attribute names must be at most %d characters long.", maxAttribute)
	case hasPrefix("AWS."), hasPrefix("Amazon."):
		return sentence("You can't use message attribute names beginning with 'AWS.' or 'Amazon.'. These strings are reserved for internal use.")
	case name[0] == '.', name[len(name)-1] == '.', strings.Contains(name, ".."):
		return sentence("Message (user) attribute name '%s' is invalid. It can't begin or end with a period, or have two in succession.", name)
	case strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_.-", r)
	}):
		return sentence("Message (user) attribute name '%s' is invalid. It can contain only letters, digits, hyphens, underscores and periods.", name)
	}
	return nil
}

// AttributeBytes returns what attributes count for the size of a message.
func AttributeBytes(all []Attribute) (n int) {
	for _, a := range all {
		n += len(a.Name) + len(a.Type) + len(a.Value)
	}
	return n
}

// MD5 is a checksum in hexadecimal digits.
type MD5 [2 * md5.Size]byte

// MD5Of returns the checksum of a body.
func MD5Of(body []byte) (text MD5) {
	sum := md5.Sum(body) //nolint:gosec // see the import
	hex.Encode(text[:], sum[:])
	return text
}

// AttributesMD5 returns the checksum of attributes that are sorted by name.
func AttributesMD5(all []Attribute) MD5 {
	b := make([]byte, 0, AttributeBytes(all)+13*len(all))
	for _, a := range all {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(a.Name))), a.Name...)
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(a.Type))), a.Type...)
		if b = append(b, 1); a.Binary() {
			b[len(b)-1] = 2
		}
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(a.Value))), a.Value...)
	}
	return MD5Of(b)
}

// An attribute is a header of its name. No attribute begins with "aws.", so the gateways' own headers do.
const (
	// typeHeader comes before the name of an attribute whose type is not String, and has that type.
	typeHeader = "aws.type."
	// escapedHeader comes before the name of an attribute that the broker would act on.
	escapedHeader = "aws.attribute."
)

// isBrokers reports whether a header is for the broker, and no attribute. SQS cannot say a priority in
// another way, so that one is both.
func isBrokers(name string) bool {
	return strings.HasPrefix(name, "fanfold.") && name != queuewire.HeaderPriority || strings.HasPrefix(name, queuewire.DeadPrefix)
}

// AppendHeaders appends the headers of a record that stand for attributes.
func AppendHeaders(headers []queueapi.Header, all []Attribute) []queueapi.Header {
	for _, a := range all {
		name := a.Name
		if isBrokers(name) {
			name = escapedHeader + name
		}
		if headers = append(headers, queueapi.Header{Key: []byte(name), Value: a.Value}); a.Type != "String" {
			headers = append(headers, queueapi.Header{Key: []byte(typeHeader + a.Name), Value: []byte(a.Type)})
		}
	}
	return headers
}

// AttributesOf returns the attributes of any record, sorted by name. It leaves out the headers that are
// empty or have no valid name. Of several with one name the last counts.
func AttributesOf(headers []queueapi.Header) (all []Attribute) {
	var types map[string]string
	for _, h := range slices.Backward(headers) {
		if name, ok := bytes.CutPrefix(h.Key, []byte(typeHeader)); ok {
			if types == nil {
				types = map[string]string{}
			}
			types[string(name)] = string(h.Value)
			continue
		}
		name, escaped := strings.CutPrefix(string(h.Key), escapedHeader)
		if escaped == isBrokers(name) && len(h.Value) > 0 && !strings.HasPrefix(name, "aws.") && checkAttributeName(name) == nil {
			all = append(all, Attribute{Name: name, Value: h.Value})
		}
	}
	slices.SortStableFunc(all, byName)
	all = slices.CompactFunc(all, func(a, b Attribute) bool { return a.Name == b.Name })
	for i := range all {
		a := &all[i]
		if a.Type = types[a.Name]; a.Type != "" && a.check() == nil {
			continue
		}
		if a.Type = "String"; !IsText(a.Value) {
			a.Type = "Binary"
		}
	}
	return all
}
