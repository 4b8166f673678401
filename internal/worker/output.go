package worker

import (
	"io"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// tail keeps the end of what is written to it, as much as a job's history has room for.
type tail struct{ end []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.end = append(t.end, p[max(0, len(p)-queuewire.MaxStackBytes):]...)
	t.end = t.end[max(0, len(t.end)-queuewire.MaxStackBytes):]
	return len(p), nil
}

func (t *tail) String() string { return strings.ToValidUTF8(string(t.end), "") }

// prefixLines writes whole lines with a prefix. Without an end, a line is written once it is
// this long.
type prefixLines struct {
	out    io.Writer
	prefix string
	line   []byte
}

const maxPrefixedLine = 64 << 10

func (w *prefixLines) Write(p []byte) (int, error) {
	for _, c := range p {
		if c != '\n' {
			w.line = append(w.line, c)
		}
		if c == '\n' || len(w.line) >= maxPrefixedLine {
			w.flush()
		}
	}
	return len(p), nil
}

// flush writes what there is of a line. That nobody reads it does not fail the job.
func (w *prefixLines) flush() {
	_, _ = w.out.Write([]byte(w.prefix + string(w.line) + "\n"))
	w.line = w.line[:0]
}

func (w *prefixLines) close() {
	if len(w.line) > 0 {
		w.flush()
	}
}
