package aws

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"unicode/utf16"
	"unicode/utf8"
)

// jsonParser reads JSON into a tree. Unlike encoding/json it copies nothing, and it replaces no bytes
// that are not UTF-8, so an action can refuse them.
type jsonParser struct {
	*tree
	text []byte
	at   int
	why  string // set if the text is JSON, but beyond a limit
}

// parseJSON fills the tree from an object. It unescapes text in place.
func (t *tree) parseJSON(text []byte) error {
	p := jsonParser{tree: t, text: text}
	if p.peek() == 0 && p.at == len(text) || p.peek() == '{' && p.value(0, 0) && p.peek() == 0 && p.at == len(text) {
		return nil
	}
	if p.why != "" {
		return Serialization.Errorf("The request %s.", p.why)
	}
	return Serialization.Errorf("The request is not a JSON object: see byte %d.", p.at)
}

// peek skips white space, and returns the next byte or 0.
func (p *jsonParser) peek() byte {
	for ; p.at < len(p.text); p.at++ {
		if c := p.text[p.at]; c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c
		}
	}
	return 0
}

func (p *jsonParser) skip(c byte) bool {
	if p.peek() != c {
		return false
	}
	p.at++
	return true
}

func (p *jsonParser) value(into int32, depth int) (ok bool) {
	switch p.peek() {
	case '"':
		p.nodes[into].text, ok = p.string()
		return ok
	case '{':
		return p.members(into, depth, object, '}')
	case '[':
		return p.members(into, depth, array, ']')
	}
	rest := p.text[p.at:]
	word := rest[:max(0, bytes.IndexAny(rest, ",]} \t\r\n"))]
	if p.at += len(word); string(word) == "null" {
		p.nodes[into].kind = null
	}
	p.nodes[into].text = word
	return json.Valid(word)
}

func (p *jsonParser) members(into int32, depth int, kind nodeKind, end byte) (ok bool) {
	p.nodes[into].kind = kind
	if p.at++; p.skip(end) {
		return true
	}
	for {
		name := p.nodes[into].name // errors about the members of an array name the array
		if kind == object {
			if p.peek() != '"' {
				return false
			}
			if name, ok = p.string(); !ok || !p.skip(':') {
				return false
			}
		}
		member := p.add(into, name)
		if member == 0 || depth == maxDepth {
			p.why = "has too many parameters, or they are nested too deeply"
			return false
		}
		if !p.value(member, depth+1) {
			return false
		}
		if !p.skip(',') {
			return p.skip(end)
		}
	}
}

// string reads the string whose quote is next.
func (p *jsonParser) string() (_ []byte, ok bool) {
	p.at++
	out := p.text[p.at:p.at]
	for quote := -1; ; {
		if quote < p.at {
			n := bytes.IndexByte(p.text[p.at:], '"')
			if n < 0 {
				return nil, false
			}
			quote = p.at + n
		}
		part := p.text[p.at:quote]
		escape := bytes.IndexByte(part, '\\')
		switch {
		case escape < 0 && len(out) == 0:
			p.at = quote + 1
			return part, true
		case escape < 0:
			p.at = quote + 1
			return append(out, part...), true
		}
		p.at += escape
		if out, ok = p.escape(append(out, part[:escape]...)); !ok {
			return nil, false
		}
	}
}

var unescapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// escape appends what the next escape stands for, which is never longer than the escape.
func (p *jsonParser) escape(out []byte) (_ []byte, ok bool) {
	if c := unescapes[p.text[p.at+1]]; c != 0 {
		p.at += 2
		return append(out, c), true
	}
	r, ok := p.codeUnit()
	if !ok || !utf16.IsSurrogate(r) {
		return utf8.AppendRune(out, r), ok
	}
	low, _ := p.codeUnit()
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return append(out, 0xff), true // half a pair is no text
	}
	return utf8.AppendRune(out, r), true
}

// codeUnit reads \uXXXX, if that is next.
func (p *jsonParser) codeUnit() (rune, bool) {
	var unit [2]byte
	rest := p.text[p.at:]
	if len(rest) < 6 || rest[0] != '\\' || rest[1] != 'u' {
		return 0, false
	}
	if _, err := hex.Decode(unit[:], rest[2:6]); err != nil {
		return 0, false
	}
	p.at += 6
	return rune(unit[0])<<8 | rune(unit[1]), true
}
