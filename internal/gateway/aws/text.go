package aws

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"unicode/utf8"
)

// IsText reports whether b is UTF-8 with only the characters of XML 1.0.
func IsText(b []byte) bool {
	const spaces, high = 0x2020202020202020, 0x8080808080808080
	for len(b) > 0 {
		if len(b) >= 8 {
			if eight := binary.LittleEndian.Uint64(b); (eight|(eight-spaces))&high == 0 { // all are from 0x20 to 0x7f
				b = b[8:]
				continue
			}
		}
		r, n := utf8.DecodeRune(b)
		if !isTextRune(r) || r == utf8.RuneError && n == 1 {
			return false
		}
		b = b[n:]
	}
	return true
}

func isTextRune(r rune) bool {
	return r >= ' ' && r != 0xfffe && r != 0xffff || r == '\t' || r == '\n' || r == '\r'
}

// IsName reports whether s has from 1 to most letters of ASCII, digits, hyphens and underscores.
func IsName(s string, most int) bool {
	return s != "" && len(s) <= most && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
	})
}

// IsGroupID reports whether s can be a MessageGroupId or a MessageDeduplicationId.
func IsGroupID(s string) bool {
	return s != "" && len(s) <= 128 && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// NewID returns a random UUID. It is no secret.
func NewID() string {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:], rand.Uint64())
	binary.LittleEndian.PutUint64(b[8:], rand.Uint64())
	return IDOf(b)
}

// IDOf returns the UUID of version 4 with these bits.
func IDOf(b [16]byte) string {
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	text := hex.AppendEncode(make([]byte, 0, 36), b[:4])
	for _, part := range [...][]byte{b[4:6], b[6:8], b[8:10], b[10:]} {
		text = hex.AppendEncode(append(text, '-'), part)
	}
	return string(text)
}

// Account is the one account that owns everything.
const Account = "000000000000"

// ARN names a queue, a topic or a subscription.
type ARN struct{ Service, Region, Account, Resource string }

// ParseARN accepts the ARNs of any partition, such as aws-cn. The resource may have colons.
func ParseARN(text string) (ARN, bool) {
	parts := strings.SplitN(text, ":", 6)
	if len(parts) != 6 || parts[0] != "arn" || parts[1] == "" || parts[5] == "" {
		return ARN{}, false
	}
	return ARN{parts[2], parts[3], parts[4], parts[5]}, true
}

func (a ARN) String() string {
	return "arn:aws:" + a.Service + ":" + a.Region + ":" + a.Account + ":" + a.Resource
}
