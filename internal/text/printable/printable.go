// Package printable keeps users' text from acting on a terminal. Names, keys and reasons may have
// any characters, and some of them move the cursor, reverse the text after them, or cannot be seen.
//
// Such a character is written as an escape, as in \u202e. JSON has the same escapes, so a JSON
// text keeps its meaning. The package starts no goroutines.
package printable

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// needsEscape leaves out the two joiners, U+200C and U+200D, which Persian and emoji need.
func needsEscape(r rune) bool {
	switch r {
	case '\n', '\t':
		return false
	case '\u200b', '\u2060', '\ufeff': // spaces without width
		return true
	}
	return unicode.IsControl(r) || r >= utf8.RuneSelf && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// appendRune appends U+FFFD for a byte that is not UTF-8, because some terminals take it for a command.
func appendRune(out []byte, r rune) []byte {
	if needsEscape(r) {
		return fmt.Appendf(out, `\u%04x`, r)
	}
	return utf8.AppendRune(out, r)
}

// Line returns the text as a part of one line: line breaks and tabs become spaces. A Writer cannot
// do that, because it does not know whose they are.
func Line(text string) string {
	out := make([]byte, 0, len(text))
	for _, r := range text {
		if r == '\n' || r == '\r' || r == '\t' {
			r = ' '
		}
		out = appendRune(out, r)
	}
	return string(out)
}

// Lines is Line for a text that keeps its line breaks, except those at its end. A tab becomes four spaces, because
// stack traces are indented with tabs.
func Lines(text string) string {
	lines := strings.Split(strings.TrimRight(text, "\r\n"), "\n")
	for i, line := range lines {
		lines[i] = Line(strings.ReplaceAll(strings.TrimSuffix(line, "\r"), "\t", "    "))
	}
	return strings.Join(lines, "\n")
}

// pass makes a Writer pass the next byte unchanged. It is random, so that no user's text has it.
var pass = []byte("\x00" + rand.Text())

// Command returns a command for the terminal, such as a colour, in a form that a Writer does not
// escape. It must not be written anywhere else.
func Command(sequence string) string {
	return strings.NewReplacer("\x1b", string(pass)+"\x1b", "\r", string(pass)+"\r").Replace(sequence)
}

// Writer escapes all that is written to it, except line feeds, tabs and the results of Command.
// Several goroutines may use it.
type Writer struct {
	out io.Writer
	mu  struct {
		sync.Mutex
		begun []byte // a character or a command that the last Write has not completed
	}
}

// NewWriter returns a Writer that writes to out at once.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out} }

func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := p
	if len(w.mu.begun) > 0 {
		rest = append(w.mu.begun, p...)
	}
	out := make([]byte, 0, len(rest))
	for utf8.FullRune(rest) && !bytes.HasPrefix(pass, rest) {
		if command, ok := bytes.CutPrefix(rest, pass); ok {
			out = append(out, command[0])
			rest = command[1:]
			continue
		}
		r, size := utf8.DecodeRune(rest)
		out = appendRune(out, r)
		rest = rest[size:]
	}
	w.mu.begun = bytes.Clone(rest)
	if _, err := w.out.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}
