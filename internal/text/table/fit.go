package table

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	gap        = "  "   // between columns
	partIndent = "    " // before the second line of a row
	narrowest  = 12     // smallest width to which a column of text is narrowed
)

// A layout says which columns are shown, and how wide each is. If they are divided into
// parts, each part has a line of its own in each row.
type layout struct {
	parts  [][]int
	widths []int
}

// layout finds a layout that fits. If there is no room for all columns, it first leaves out
// columns of text that say nothing, then narrows the widest ones, and then puts the last
// ones on a line of their own.
func (t *Table) layout() layout {
	l := layout{widths: make([]int, len(t.columns))}
	var all, telling []int
	for i, c := range t.columns {
		l.widths[i] = Width(c.Heading)
		silent := !c.Right
		for _, row := range t.rows {
			l.widths[i] = max(l.widths[i], Width(row[i]))
			silent = silent && (row[i] == "" || row[i] == "-")
		}
		all = append(all, i)
		if !silent {
			telling = append(telling, i)
		}
	}
	room := t.Fit - Width(t.Indent)
	if t.Fit <= 0 || l.width(all) <= room {
		l.parts = [][]int{all}
		return l
	}
	if len(telling) == 0 {
		telling = all
	}
	// People copy the name in the first column, so it is narrowed last.
	narrowed := layout{parts: [][]int{telling}, widths: slices.Clone(l.widths)}
	if narrowed.narrow(t, telling, telling[1:], room) || narrowed.narrow(t, telling, telling[:1], room) {
		return narrowed
	}
	for i := range l.widths {
		l.widths[i] = min(l.widths[i], max(room-len(partIndent), Width(t.columns[i].Heading)))
	}
	l.part(telling, room)
	return l
}

// width returns the width of a line with these columns.
func (l *layout) width(columns []int) int {
	width := len(gap) * (len(columns) - 1)
	for _, c := range columns {
		width += l.widths[c]
	}
	return width
}

// narrow narrows the widest of some columns, if they have text. It reports whether all
// columns fit then.
func (l *layout) narrow(t *Table, columns, some []int, room int) bool {
	for l.width(columns) > room {
		widest := -1
		for _, c := range some {
			if !t.columns[c].Right && l.widths[c] > max(narrowest, Width(t.columns[c].Heading)) && (widest < 0 || l.widths[c] > l.widths[widest]) {
				widest = c
			}
		}
		if widest < 0 {
			return false
		}
		l.widths[widest]--
	}
	return true
}

// part gives each line as many columns as fit.
func (l *layout) part(columns []int, room int) {
	for len(columns) > 0 {
		n := 1
		for n < len(columns) && l.width(columns[:n+1]) <= room {
			n++
		}
		if l.parts == nil {
			room -= len(partIndent)
		}
		l.parts, columns = append(l.parts, columns[:n]), columns[n:]
	}
}

// Wrap divides a text into lines of at most width. It cuts at spaces. If there are none, it
// cuts after punctuation, or anywhere.
func Wrap(text string, width int) []string {
	var lines []string
	for width > 0 && Width(text) > width {
		end, space, mark := 0, 0, 0 // in bytes
		for at, next := 0, 0; at < len(text); at = next {
			r, size := utf8.DecodeRuneInString(text[at:])
			next = at + size
			if r == ' ' && at > 0 {
				space = at
			}
			if Width(text[:next]) > width && at > 0 {
				break
			}
			if end = next; strings.ContainsRune(",;:/.=-", r) {
				mark = next
			}
		}
		part := cmp.Or(space, mark, end)
		lines = append(lines, strings.TrimRight(text[:part], " "))
		text = strings.TrimLeft(text[part:], " ")
	}
	return append(lines, text)
}
