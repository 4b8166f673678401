package payload

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func (n Node) joined() string {
	text := n.Text
	if n.Name != "" {
		text = n.Name + ":" + text
	}
	for _, child := range n.Children {
		text += child.joined()
	}
	if text += n.Close; n.Comma {
		text += ","
	}
	return text
}

// The tree has the stored text: no digit, escape or key is changed or moved.
func FuzzViewOf(f *testing.F) {
	for _, seed := range []string{`{"z": 9007199254740993, "a": [1.50, {}, [], "\u00e9\"<,"], "z": null}`, "[[1]]", "7", "", "\xff", strings.Repeat("[", 99) + strings.Repeat("]", 99)} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		Line(b, 6)
		if tree := ViewOf(b).JSON; tree != nil {
			var want bytes.Buffer
			if err := json.Compact(&want, bytes.TrimSpace(b)); err != nil || tree.joined() != want.String() {
				t.Errorf("%q became %q (%v)", b, tree.joined(), err)
			}
		}
	})
}

func TestViewOf(t *testing.T) {
	if v := ViewOf([]byte(`{"a":1}`)); v.JSON == nil || v.Text != `{"a":1}` {
		t.Errorf("JSON: %+v", v)
	}
	if v := ViewOf([]byte{0, 1}); v.IsText || !strings.HasPrefix(v.Hex, "00000000  00 01") {
		t.Errorf("binary: %+v", v)
	}
	if v := ViewOf([]byte(`["` + strings.Repeat("€", LargeBytes) + `"]`)); !v.Cut || v.JSON != nil || v.Text != `["`+strings.Repeat("€", 340) {
		t.Errorf("large: cut %v, %d bytes of text", v.Cut, len(v.Text))
	}
}

func TestLine(t *testing.T) {
	for in, want := range map[string]string{"a\n  b": "a b", "abcde€f": "abcde€…", "\x00\xff\x01": "00 ff…", "": ""} {
		if got := Line([]byte(in), 6); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}
