package aws

import (
	"bytes"
	"encoding/hex"
)

// parseQuery adds the pairs of a form or of a URL's query. The dots in a name lead down the tree. It
// unescapes text in place.
func (t *tree) parseQuery(text []byte) error {
	for pairs := 0; len(text) > 0; pairs++ {
		var pair []byte
		if pair, text, _ = bytes.Cut(text, []byte("&")); len(pair) == 0 {
			continue
		}
		name, value, _ := bytes.Cut(pair, []byte("="))
		name, nameOK := unescapeQuery(name)
		value, valueOK := unescapeQuery(value)
		if !nameOK || !valueOK {
			return MalformedQueryString.Errorf("The query string has a %% without two hexadecimal digits.")
		}
		at, depth := int32(0), 0
		for part := range bytes.SplitSeq(name, []byte(".")) {
			t.nodes[at].kind = object
			if at, depth = t.child(at, part), depth+1; at == 0 || depth > maxDepth || pairs > maxNodes {
				return MalformedQueryString.Errorf("The request has too many parameters, or their names have too many parts.")
			}
		}
		t.nodes[at].text = value
	}
	return nil
}

// child finds or adds the child with a name. It returns 0 if the tree is full.
func (t *tree) child(parent int32, name []byte) int32 {
	if last := t.nodes[parent].last; last != 0 && bytes.Equal(t.nodes[last].name, name) {
		return last
	}
	for at := t.nodes[parent].first; at != 0; at = t.nodes[at].next {
		if bytes.Equal(t.nodes[at].name, name) {
			return at
		}
	}
	return t.add(parent, name)
}

func unescapeQuery(text []byte) (_ []byte, ok bool) {
	if bytes.IndexByte(text, '%') < 0 && bytes.IndexByte(text, '+') < 0 {
		return text, true
	}
	n := 0
	for i := 0; i < len(text); i, n = i+1, n+1 {
		switch c := text[i]; c {
		case '+':
			text[n] = ' '
		case '%':
			if i += 2; i >= len(text) {
				return nil, false
			}
			if _, err := hex.Decode(text[n:n+1], text[i-1:i+1]); err != nil {
				return nil, false
			}
		default:
			text[n] = c
		}
	}
	return text[:n], true
}
