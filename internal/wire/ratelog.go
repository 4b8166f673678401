package wire

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// RateLog logs what broken and hostile peers do. It writes at most one line in each
// interval, which says how many were left out.
type RateLog struct {
	to       *slog.Logger
	interval time.Duration

	mu struct {
		sync.Mutex
		last    time.Time
		omitted int
	}
}

// NewRateLog returns a RateLog that writes at most one line a second.
func NewRateLog(to *slog.Logger) *RateLog { return &RateLog{to: to, interval: time.Second} }

// Warn logs like slog, or counts the line as left out and returns false.
func (l *RateLog) Warn(text string, args ...any) bool {
	l.mu.Lock()
	now := time.Now()
	if !l.mu.last.IsZero() && now.Sub(l.mu.last) < l.interval {
		l.mu.omitted++
		l.mu.Unlock()
		return false
	}
	omitted := l.mu.omitted
	l.mu.last, l.mu.omitted = now, 0
	l.mu.Unlock()
	if ctx, h := context.Background(), l.to.Handler(); h.Enabled(ctx, slog.LevelWarn) {
		line := slog.NewRecord(now, slog.LevelWarn, text, 0) // a busy machine may write it later
		line.Add(args...)
		line.AddAttrs(slog.Int("omitted", omitted))
		_ = h.Handle(ctx, line) // as slog does
	}
	return true
}
