package simtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"
)

// Trace says what happened in a run: faults, and what the nodes log. Each event has a line,
// with the virtual time since the beginning.
type Trace struct {
	began time.Time

	mu  sync.Mutex
	out io.Writer
}

// NewTrace returns a Trace that writes to out. Its time begins now.
func NewTrace(out io.Writer) *Trace { return &Trace{began: time.Now(), out: out} }

// Add writes a line.
func (t *Trace) Add(format string, args ...any) {
	line := fmt.Appendf(nil, "%12.6f ", time.Since(t.began).Seconds())
	line = fmt.Appendf(line, format, args...)
	line = append(bytes.ReplaceAll(line, []byte("\n"), []byte(" ")), '\n')
	t.mu.Lock()
	defer t.mu.Unlock()
	_, _ = t.out.Write(line) // if writing fails, the trace is only shorter
}

// Handler returns the log handler for a node.
func (t *Trace) Handler(prefix string) slog.Handler { return &traceHandler{t: t, prefix: prefix} }

type traceHandler struct {
	t      *Trace
	prefix string
	attrs  string
}

func (h *traceHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }

func (h *traceHandler) Handle(_ context.Context, r slog.Record) error {
	text := r.Message + h.attrs
	r.Attrs(func(a slog.Attr) bool {
		text += fmt.Sprintf(" %s=%v", a.Key, a.Value)
		return true
	})
	h.t.Add("%s: %s %s", h.prefix, r.Level, text)
	return nil
}

func (h *traceHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	more := *h
	for _, a := range attrs {
		more.attrs += fmt.Sprintf(" %s=%v", a.Key, a.Value)
	}
	return &more
}

// WithGroup changes nothing, because the nodes do not use groups.
func (h *traceHandler) WithGroup(string) slog.Handler { return h }
