package wire

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRateLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text bytes.Buffer
		l := NewRateLog(slog.New(slog.NewTextHandler(&text, nil)))
		for range 5 {
			l.Warn("bad input", "cause", "garbage")
		}
		time.Sleep(time.Second)
		l.Warn("bad input", "cause", "garbage")
		lines := strings.Split(strings.TrimSpace(text.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], "cause=garbage omitted=0") || !strings.Contains(lines[1], "omitted=4") {
			t.Errorf("logged %q; want two lines, the second of which leaves out 4", lines)
		}
	})
}

// slow is a text that takes a while to write.
type slow struct{}

func (slow) LogValue() slog.Value {
	time.Sleep(600 * time.Millisecond)
	return slog.StringValue("garbage")
}

// A line has the time at which something happened, and not that at which it was written. Otherwise
// lines would seem to come faster than they may.
func TestRateLogOfABusyMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text bytes.Buffer
		l := NewRateLog(slog.New(slog.NewTextHandler(&text, nil)))
		began := time.Now()
		l.Warn("bad input", "cause", slow{})
		time.Sleep(400 * time.Millisecond)
		l.Warn("bad input", "cause", "more")
		for i, line := range strings.Split(strings.TrimSpace(text.String()), "\n") {
			if want := "time=" + began.Add(time.Duration(i)*time.Second).Format("2006-01-02T15:04:05.000"); !strings.HasPrefix(line, want) {
				t.Errorf("line %d is %q, want %s", i, line, want)
			}
		}
	})
}
