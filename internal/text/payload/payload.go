// Package payload prepares keys, values and headers of records for people to read: as JSON, as text
// or in hex.
//
// JSON is only cut into its parts and never decoded, so digits, escapes and the order of keys stay
// as they were stored. The package writes no HTML, and starts no goroutines.
package payload

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// LargeBytes is the size above which only the beginning of a payload is shown.
	LargeBytes = 32 << 10
	// ShownBytes is how long that beginning is.
	ShownBytes = 1 << 10
	// deepest is how far JSON may be nested to be shown as a tree.
	deepest = 32
)

// A View is a payload in each form that suits it.
type View struct {
	Size   int
	Null   bool
	Cut    bool   // it is large, and the forms have its first ShownBytes
	IsText bool   // it is UTF-8 without control characters other than white space and escape
	JSON   *Node  // nil unless it is a JSON object or array that is not large
	Text   string // "" unless IsText
	Hex    string // lines of 16 bytes with their offset
}

// ViewOf recognises what a payload is.
func ViewOf(b []byte) View {
	v := View{Size: len(b), Null: b == nil, Cut: len(b) > LargeBytes, IsText: IsText(b)}
	if v.Cut {
		b = b[:ShownBytes]
	}
	v.Hex = hex.Dump(b)
	if v.IsText {
		v.Text = strings.ToValidUTF8(string(b), "") // the cut may go through a character
	}
	if b = bytes.TrimSpace(b); v.IsText && !v.Cut && json.Valid(b) && (b[0] == '{' || b[0] == '[') {
		var compact bytes.Buffer
		_ = json.Compact(&compact, b) // it is valid
		if root, _, ok := parse(compact.String(), 0); ok {
			v.JSON = &root
		}
	}
	return v
}

// IsText reports whether a payload can be shown and edited as text.
func IsText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return r < ' ' && !unicode.IsSpace(r) && r != '\x1b' })
}

// Line returns the beginning of a payload as one line of about so many characters.
func Line(b []byte, length int) string {
	if b == nil {
		return "null"
	}
	head := b[:min(len(b), length)]
	for len(head) < len(b) && len(head) < length+utf8.UTFMax && !utf8.RuneStart(b[len(head)]) {
		head = b[:len(head)+1]
	}
	line := strings.Join(strings.Fields(string(head)), " ")
	if !IsText(head) {
		head = b[:min(len(b), length/3)]
		line = fmt.Sprintf("% x", head)
	}
	if len(head) < len(b) {
		line += "…"
	}
	return line
}

// A Node is a value in JSON.
type Node struct {
	Name     string // with its quotes, as stored; "" in an array and at the root
	Text     string // a string, number or literal as stored, or the opening bracket
	Close    string // the closing bracket, if it has children
	Children []Node
	Comma    bool // another value follows it
	Depth    int  // 0 at the root
}

// IsString reports whether the value is a string.
func (n Node) IsString() bool { return n.Text[0] == '"' }

// Folded reports whether the children should be hidden at first, so that the whole stays short.
func (n Node) Folded() bool { return n.Depth > 2 || n.Depth > 0 && len(n.Children) > 20 }

// parse reads the first value of valid JSON without white space. ok is false if it is too deep.
func parse(s string, depth int) (n Node, rest string, ok bool) {
	n.Depth = depth
	switch {
	case s[0] != '{' && s[0] != '[':
		n.Text, rest = scalar(s)
		return n, rest, true
	case s[1] == '}' || s[1] == ']':
		n.Text = s[:2]
		return n, s[2:], true
	case depth == deepest:
		return n, "", false
	}
	n.Text, rest = s[:1], s
	for more := true; more; {
		name := ""
		if rest = rest[1:]; n.Text == "{" {
			name, rest = scalar(rest)
			rest = rest[1:] // the colon
		}
		var child Node
		if child, rest, ok = parse(rest, depth+1); !ok {
			return n, "", false
		}
		more = rest[0] == ','
		child.Name, child.Comma = name, more
		n.Children = append(n.Children, child)
	}
	n.Close = rest[:1]
	return n, rest[1:], true
}

// scalar cuts off the string, number or literal with which s begins.
func scalar(s string) (text, rest string) {
	if s[0] != '"' {
		end := strings.IndexAny(s, ",]}")
		return s[:end], s[end:]
	}
	end := 1
	for ; s[end] != '"'; end++ {
		if s[end] == '\\' {
			end++
		}
	}
	return s[:end+1], s[end+1:]
}
