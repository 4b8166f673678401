package client

import (
	"testing"
	"time"
)

// Slow handlers get no messages ahead, which other workers could begin with, however short the
// time is after which one is counted.
func TestMessagesAhead(t *testing.T) {
	for _, c := range []struct {
		took        time.Duration
		least, most int
	}{{300 * time.Millisecond, 0, 0}, {time.Millisecond, 50, 100}} {
		m, now := &member{}, time.Unix(1_700_000_000, 0)
		for range 1000 {
			m.measure(now)
			m.done.Add(1)
			m.measure(now.Add(min(c.took/2, 2*time.Millisecond)))
			if m.flow.ahead > c.most {
				t.Fatalf("handlers that take %v get %d messages ahead", c.took, m.flow.ahead)
			}
			now = now.Add(c.took)
		}
		if m.flow.ahead < c.least {
			t.Errorf("handlers that take %v get only %d messages ahead", c.took, m.flow.ahead)
		}
	}
}
