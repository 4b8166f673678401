package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A Filter selects records. It has terms, which spaces separate, and all of them must match:
//
//	timeout  "no such user"   text in key, value, headers or error, in upper or lower case
//	/ord-\d+/                 a regular expression, in the same places
//	key:ada  error:/5\d\d/    the same in one place: key, value, header or error
//	user.id=7                 a field of a key or value in JSON, or a header, has exactly this value
//	key=ada                   the key is exactly this
//
// It is no script language: the time that it takes grows only with the size of a record.
type Filter struct{ terms []term }

// A term is one condition of a Filter.
type term struct {
	place   string         // one of filterPlaces; "": all
	text    []byte         // in lower case
	pattern *regexp.Regexp // replaces text

	field, equals string // field is "" unless the term is field=value
}

var filterPlaces = []string{"key", "value", "header", "error"}

// filterBytes is the length of the longest filter.
const filterBytes = 1024

var (
	// filterTerm finds the next term. Spaces between quotes or slashes belong to it.
	filterTerm = regexp.MustCompile(`(?:(?:key|value|header|error):)?/(?:\\.|[^\\/])+/(?:\s|$)|(?:"[^"]*"|\S)+`)
	fieldTerm  = regexp.MustCompile(`(?s)^([\pL\pN_$@][\pL\pN_$@.-]*)=(.*)$`)
	// spacedEquals finds the first half of "field = value".
	spacedEquals = regexp.MustCompile(`^ += +`)
)

// ParseFilter reads a filter. An empty one matches every record.
func ParseFilter(text string) (*Filter, error) {
	if len(text) > filterBytes {
		return nil, fmt.Errorf("the filter has %d bytes, and can have %d", len(text), filterBytes)
	}
	f := &Filter{}
	for at := filterTerm.FindStringIndex(text); at != nil; at = filterTerm.FindStringIndex(text) {
		word, rest := strings.TrimSpace(text[at[0]:at[1]]), text[at[1]:]
		if equals := spacedEquals.FindString(rest); equals != "" {
			text = word + "=" + rest[len(equals):]
			continue
		}
		t, err := parseTerm(word)
		if err != nil {
			return nil, err
		}
		f.terms, text = append(f.terms, t), rest
	}
	return f, nil
}

func parseTerm(word string) (t term, err error) {
	if m := fieldTerm.FindStringSubmatch(word); m != nil {
		return term{field: m[1], equals: unquoted(m[2])}, nil
	}
	if place, rest, found := strings.Cut(word, ":"); found && rest != "" && slices.Contains(filterPlaces, place) {
		t.place, word = place, rest
	}
	if len(word) > 2 && word[0] == '/' && word[len(word)-1] == '/' {
		if t.pattern, err = regexp.Compile(word[1 : len(word)-1]); err != nil {
			return t, fmt.Errorf("the filter %s: %w; to search for it as text, put it in quotes", word, err)
		}
		return t, nil
	}
	t.text = bytes.ToLower([]byte(unquoted(word)))
	return t, nil
}

// unquoted removes the quotes around a text. Those in `"id":"7"` stay.
func unquoted(s string) string {
	if len(s) >= 2 && s[0] == '"' && strings.IndexByte(s[1:], '"') == len(s)-2 {
		return s[1 : len(s)-1]
	}
	return s
}

// Match reports whether a record passes the filter. reason is the error of a job, or "".
func (f *Filter) Match(r *kgo.Record, reason string) bool {
	for i := range f.terms {
		if !f.terms[i].match(r, reason) {
			return false
		}
	}
	return true
}

func (t *term) match(r *kgo.Record, reason string) bool {
	if t.field != "" {
		return t.matchField(r, reason)
	}
	in := func(place string, b []byte) bool {
		switch {
		case t.place != "" && t.place != place, len(b) == 0:
			return false
		case t.pattern != nil:
			return t.pattern.Match(b)
		}
		return bytes.Contains(bytes.ToLower(b), t.text)
	}
	return in("key", r.Key) || in("value", r.Value) || in("error", []byte(reason)) ||
		slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return in("header", []byte(h.Key)) || in("header", h.Value) })
}

func (t *term) matchField(r *kgo.Record, reason string) bool {
	if t.field == "key" && r.Key != nil && string(r.Key) == t.equals || t.field == "value" && r.Value != nil && string(r.Value) == t.equals {
		return true
	}
	return t.fieldIn(r.Value) || t.fieldIn(r.Key) || t.fieldIn([]byte(reason)) ||
		slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == t.field && string(h.Value) == t.equals })
}

// fieldIn looks for the field in JSON. In other text, such as a line of a log, it looks for the
// word field=value.
func (t *term) fieldIn(b []byte) bool {
	if !bytes.Contains(b, []byte(t.equals)) && bytes.IndexByte(b, '\\') < 0 {
		return false // most records end here, without being parsed
	}
	if b = bytes.TrimSpace(b); len(b) > 0 && (b[0] == '{' || b[0] == '[') && json.Valid(b) {
		in := json.NewDecoder(bytes.NewReader(b))
		in.UseNumber()
		return hasField(in, t.field, true, t.equals)
	}
	for word := range bytes.FieldsFuncSeq(b, func(r rune) bool { return strings.ContainsRune(" \t\r\n,;&?", r) }) {
		if string(word) == t.field+"="+t.equals {
			return true
		}
	}
	return false
}

// hasField reads the next value of valid JSON, and reports whether it has want at a path such as
// "user.id". Any element of an array counts. Numbers are compared as they are written, so none is
// rounded. If onPath is false, the value is only skipped.
func hasField(in *json.Decoder, path string, onPath bool, want string) bool {
	token, err := in.Token()
	if err != nil {
		return false
	}
	if _, nested := token.(json.Delim); !nested {
		if token == nil {
			token = "null"
		}
		return onPath && path == "" && fmt.Sprint(token) == want
	}
	for in.More() {
		rest, follows := path, onPath
		if token == json.Delim('{') {
			name, err := in.Token()
			if err != nil {
				return false
			}
			rest, follows = strings.CutPrefix(path+".", fmt.Sprint(name)+".")
			rest, follows = strings.TrimSuffix(rest, "."), follows && onPath && path != ""
		}
		if hasField(in, rest, follows, want) {
			return true
		}
	}
	_, _ = in.Token() // the closing bracket
	return false
}
