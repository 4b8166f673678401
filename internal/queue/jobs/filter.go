package jobs

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/pattern"
)

// A Filter selects records. It has terms, which spaces separate, and all of them must match:
//
//	timeout  "no such user"   text in key, value, headers or error, in upper or lower case
//	/ord-\d+/                 a regular expression, in the same places
//	key:ada  error:/5\d\d/    the same in one place: key, value, header or error
//	user.id=7                 a field of a key or value in JSON, or a header, has exactly this value
//	task:send_email           the job calls exactly this task
//	key=ada                   the key is exactly this
//
// It is not a scripting language: the time that it takes grows only with the size of a record.
type Filter struct{ terms []term }

// A term is one condition of a Filter.
type term struct {
	// place is one of filterPlaces, or empty to search all of them.
	place string
	// text is the text to find, in lower case.
	text []byte
	// pattern is used instead of text if it is not nil.
	pattern *pattern.Pattern

	// field and equals are the two sides of a field=value term. For other terms, field is empty.
	field, equals string

	// task is the name in a task:NAME term. A record that calls no task is searched for the text of the whole term.
	task string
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
		return nil, fmt.Errorf("the filter has %d bytes, and the limit is %d", len(text), filterBytes)
	}
	f, limit := &Filter{}, pattern.NewLimit(pattern.MaxBytes)
	for at := filterTerm.FindStringIndex(text); at != nil; at = filterTerm.FindStringIndex(text) {
		word, rest := strings.TrimSpace(text[at[0]:at[1]]), text[at[1]:]
		if equals := spacedEquals.FindString(rest); equals != "" {
			text = word + "=" + rest[len(equals):]
			continue
		}
		t, err := parseTerm(word, limit)
		if err != nil {
			return nil, err
		}
		f.terms, text = append(f.terms, t), rest
	}
	return f, nil
}

func parseTerm(word string, limit *pattern.Limit) (t term, err error) {
	if m := fieldTerm.FindStringSubmatch(word); m != nil {
		return term{field: m[1], equals: unquoted(m[2])}, nil
	}
	if name, found := strings.CutPrefix(word, "task:"); found {
		t.task = unquoted(name)
	}
	if place, rest, found := strings.Cut(word, ":"); found && rest != "" && slices.Contains(filterPlaces, place) {
		t.place, word = place, rest
	}
	if len(word) > 2 && word[0] == '/' && word[len(word)-1] == '/' {
		if t.pattern, err = limit.Compile(word[1 : len(word)-1]); err != nil {
			return t, fmt.Errorf("the filter %.100s: %w; to search for it as text, put it in quotes", word, err)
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

// Match reports whether a record passes the filter. reason is the error of a job, or "". If ctx
// ends, the result means nothing.
func (f *Filter) Match(ctx context.Context, r *kgo.Record, reason string) bool {
	for i := range f.terms {
		if !f.terms[i].match(ctx, r, reason) {
			return false
		}
	}
	return true
}

// readsErrors reports whether a job's error can decide the result. f may be nil.
func (f *Filter) readsErrors() bool {
	return f != nil && slices.ContainsFunc(f.terms, func(t term) bool { return t.readsErrors() })
}

func (t *term) readsErrors() bool { return t.task == "" && (t.place == "" || t.place == "error") }

// couldMatch reports whether a record passes all terms except those that search an error for text.
func (f *Filter) couldMatch(ctx context.Context, r *kgo.Record, reason string) bool {
	for i := range f.terms {
		t := &f.terms[i]
		searchesError := t.field == "" && t.readsErrors()
		if !searchesError && !t.match(ctx, r, reason) {
			return false
		}
	}
	return true
}

func (t *term) match(ctx context.Context, r *kgo.Record, reason string) bool {
	if t.field != "" {
		return t.matchField(r, reason)
	}
	if t.task != "" && TaskOf(r) != "" {
		return TaskOf(r) == t.task
	}
	in := func(place string, b []byte) bool {
		return (t.place == "" || t.place == place) && len(b) > 0 && ctx.Err() == nil && t.textIn(ctx, b)
	}
	inHeader := func(h kgo.RecordHeader) bool {
		// The base64 of a history would match short texts by chance.
		return h.Key != queuewire.DeadHistory && (in("header", []byte(h.Key)) || in("header", h.Value))
	}
	return in("key", r.Key) || in("value", r.Value) || in("error", []byte(reason)) || slices.ContainsFunc(r.Headers, inHeader)
}

// maxEscapes is how many layers of JSON escaping a search removes. SNS nests JSON inside a JSON string.
const maxEscapes = 2

// textIn looks for the text or the pattern in b as it is stored, and then without the escapes of JSON.
func (t *term) textIn(ctx context.Context, b []byte) bool {
	for escapes := 0; ; escapes++ {
		if t.pattern != nil && t.pattern.MatchWithin(ctx, b) || t.pattern == nil && bytes.Contains(bytes.ToLower(b), t.text) {
			return true
		}
		if escapes == maxEscapes || bytes.IndexByte(b, '\\') < 0 || !beginsAsJSON(b) {
			return false
		}
		b = unescaped(b)
	}
}

func beginsAsJSON(b []byte) bool {
	b = bytes.TrimSpace(b)
	return len(b) > 0 && (b[0] == '{' || b[0] == '[')
}

// unescaped replaces the escapes of JSON by their characters. Other bytes are unchanged.
func unescaped(b []byte) []byte {
	out := make([]byte, 0, len(b))
	for {
		at := bytes.IndexByte(b, '\\')
		if at < 0 || at == len(b)-1 {
			return append(out, b...)
		}
		out, b = append(out, b[:at]...), b[at:]
		r, size := escapedUnit(b), 6
		if pair := utf16.DecodeRune(r, escapedUnit(b[min(6, len(b)):])); pair != utf8.RuneError {
			r, size = pair, 12
		} else if i := strings.IndexByte(`"\/bfnrt`, b[1]); i >= 0 {
			r, size = rune("\"\\/\b\f\n\r\t"[i]), 2
		} else if r < 0 {
			r, size = '\\', 1
		}
		out, b = utf8.AppendRune(out, r), b[size:]
	}
}

// escapedUnit returns the number of the \uXXXX that b begins with, or -1.
func escapedUnit(b []byte) rune {
	var unit [2]byte
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return -1
	} else if _, err := hex.Decode(unit[:], b[2:6]); err != nil {
		return -1
	}
	return rune(unit[0])<<8 | rune(unit[1])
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
	if b = bytes.TrimSpace(b); beginsAsJSON(b) && json.Valid(b) {
		return jsonHasField(b, t.field, t.equals)
	}
	for word := range bytes.FieldsFuncSeq(b, func(r rune) bool { return strings.ContainsRune(" \t\r\n,;&?", r) }) {
		if string(word) == t.field+"="+t.equals {
			return true
		}
	}
	return false
}

func jsonHasField(valid []byte, path, want string) bool {
	in := json.NewDecoder(bytes.NewReader(valid))
	in.UseNumber()
	return hasField(in, path, true, want)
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
		if text, ok := token.(string); ok && onPath && path != "" { // JSON in a string, as in an SNS message
			inner := []byte(text)
			return json.Valid(inner) && jsonHasField(inner, path, want)
		}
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
