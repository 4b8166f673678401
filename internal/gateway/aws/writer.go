package aws

import (
	"encoding/base64"
	"strconv"
	"unicode/utf8"
)

// Writer builds the result of an action, as JSON or as XML. Each Open needs its Close. Lists and maps
// without members are left out.
type Writer struct {
	b    []byte
	json bool
	open []level
}

// level is a structure, list or map that is open.
type level struct {
	end        string // in JSON its last byte; in XML the element to close, or ""
	outer      string // in XML, one more element to close
	item       string // in XML, the element of each member of a list or a map
	key, value string // in XML, the elements in a member of a map
	from, to   int    // where the opening of a list or a map is in b; to is 0 for a structure
}

func (w *Writer) reset(json bool) { *w = Writer{b: w.b[:0], json: json, open: w.open[:0]} }

func (w *Writer) top() *level { return &w.open[len(w.open)-1] }

func (w *Writer) comma() {
	if last := w.b[len(w.b)-1]; last != '{' && last != '[' {
		w.b = append(w.b, ',')
	}
}

// begin writes what comes before the value of a field.
func (w *Writer) begin(name string) {
	if w.json {
		w.comma()
		w.b = append(appendJSON(w.b, name), ':')
	} else {
		w.b = append(append(append(w.b, '<'), name...), '>')
	}
}

func (w *Writer) end(name string) {
	if !w.json && name != "" {
		w.b = append(append(append(w.b, "</"...), name...), '>')
	}
}

func writeText[T string | []byte](w *Writer, name string, text T) {
	if w.begin(name); w.json {
		w.b = appendJSON(w.b, text)
	} else {
		w.b = appendEscaped(w.b, text, &xmlEscapes)
	}
	w.end(name)
}

// Text writes a field. Characters that XML forbids become U+FFFD.
func (w *Writer) Text(name, text string) { writeText(w, name, text) }

// Bytes is Text for bytes.
func (w *Writer) Bytes(name string, text []byte) { writeText(w, name, text) }

// Binary writes a field in Base64.
func (w *Writer) Binary(name string, value []byte) {
	w.Bytes(name, base64.StdEncoding.AppendEncode(nil, value))
}

// Int writes a field with a number.
func (w *Writer) Int(name string, n int64) {
	w.begin(name)
	w.b = strconv.AppendInt(w.b, n, 10)
	w.end(name)
}

// Bool writes a field with true or false.
func (w *Writer) Bool(name string, yes bool) {
	w.begin(name)
	w.b = strconv.AppendBool(w.b, yes)
	w.end(name)
}

// Open begins a field with a structure.
func (w *Writer) Open(name string) {
	if w.begin(name); w.json {
		w.b, name = append(w.b, '{'), "}"
	}
	w.open = append(w.open, level{end: name})
}

// OpenList begins a list. In XML it has no element of its own: each member is one named xmlItem.
func (w *Writer) OpenList(jsonName, xmlItem string) { w.openMany(jsonName, "[]", level{item: xmlItem}) }

// OpenMap begins a map. In XML it is a list of structures with two fields, whose names are key and value.
func (w *Writer) OpenMap(jsonName, xmlItem, key, value string) {
	w.openMany(jsonName, "{}", level{item: xmlItem, key: key, value: value})
}

func (w *Writer) openMany(jsonName, brackets string, l level) {
	if l.from = len(w.b); w.json {
		w.begin(jsonName)
		w.b, l.end = append(w.b, brackets[0]), brackets[1:]
	}
	l.to = len(w.b)
	w.open = append(w.open, l)
}

// Item writes a member of a list of strings.
func (w *Writer) Item(text string) {
	if !w.json {
		w.Text(w.top().item, text)
		return
	}
	w.comma()
	w.b = appendJSON(w.b, text)
}

// OpenItem begins a member of a list of structures.
func (w *Writer) OpenItem() {
	if !w.json {
		w.Open(w.top().item)
		return
	}
	w.comma()
	w.b, w.open = append(w.b, '{'), append(w.open, level{end: "}"})
}

// Entry writes a member of a map of strings.
func (w *Writer) Entry(key, value string) {
	if w.json {
		w.Text(key, value)
		return
	}
	m := w.top()
	w.begin(m.item)
	w.Text(m.key, key)
	w.Text(m.value, value)
	w.end(m.item)
}

// OpenEntry begins a member of a map of structures.
func (w *Writer) OpenEntry(key string) {
	if w.json {
		w.Open(key)
		return
	}
	m := *w.top()
	w.begin(m.item)
	w.Text(m.key, key)
	w.Open(m.value)
	w.top().outer = m.item
}

// Close ends what was opened last.
func (w *Writer) Close() {
	switch l := w.top(); {
	case l.to == len(w.b):
		w.b = w.b[:l.from]
	case w.json:
		w.b = append(w.b, l.end...)
	default:
		w.end(l.end)
		w.end(l.outer)
	}
	w.open = w.open[:len(w.open)-1]
}

// escapes says which bytes do not simply stand for themselves, and what stands for those of ASCII.
type escapes struct {
	special [256]bool
	text    [utf8.RuneSelf]string
}

func newEscapes(of map[byte]string) (e escapes) {
	for c := range 256 {
		switch text, has := of[byte(c)]; {
		case c >= utf8.RuneSelf:
			e.special[c] = true
		case has:
			e.special[c], e.text[c] = true, text
		case !isTextRune(rune(c)):
			e.special[c], e.text[c] = true, string(utf8.RuneError)
		}
	}
	return e
}

var (
	jsonEscapes = newEscapes(map[byte]string{'"': `\"`, '\\': `\\`, '\n': `\n`, '\r': `\r`, '\t': `\t`})
	// A parser of XML would turn a carriage return into a line feed.
	xmlEscapes = newEscapes(map[byte]string{'"': "&quot;", '&': "&amp;", '<': "&lt;", '>': "&gt;", '\r': "&#xD;"})
)

func appendJSON[T string | []byte](b []byte, text T) []byte {
	return append(appendEscaped(append(b, '"'), text, &jsonEscapes), '"')
}

func appendEscaped[T string | []byte](b []byte, text T, e *escapes) []byte {
	done := 0
	for i := 0; i < len(text); i++ {
		c := text[i]
		if !e.special[c] {
			continue
		}
		instead := string(utf8.RuneError)
		if c < utf8.RuneSelf {
			instead = e.text[c]
		} else if r, n := utf8.DecodeRuneInString(string(text[i:min(i+utf8.UTFMax, len(text))])); n > 1 && isTextRune(r) {
			i += n - 1
			continue
		}
		b, done = append(append(b, text[done:i]...), instead...), i+1
	}
	return append(b, text[done:]...)
}
