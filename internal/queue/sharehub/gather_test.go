package sharehub

import (
	"testing"
	"time"
)

func TestWriteWaitsForTheWorkersThatWereJustAnswered(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name              string
		write             time.Duration
		answered, waiting int
		after             time.Duration
		callers           int
		want              time.Duration
	}{
		{"one worker", ms, 1, 0, 0, 0, 0},
		{"some are back", ms, 8, 8, ms / 2, 15, 3 * ms / 2},
		{"all are back", ms, 8, 8, ms / 2, 16, 0},
		{"the time is over", ms, 8, 8, 2 * ms, 9, 0},
		{"a slow disk", time.Second, 8, 8, 0, 8, maxGatherWait},
	} {
		now := time.Now()
		g := gathering{began: now.Add(-c.write)}
		g.written(now, c.answered, c.waiting)
		if got := g.left(now.Add(c.after), c.callers); got != c.want {
			t.Errorf("%s: the write waits %s, want %s", c.name, got, c.want)
		}
	}
}

func TestFewWritesWaitForSlowWorkers(t *testing.T) {
	var g gathering
	now := time.Now()
	waits := 0
	for range 200 {
		g.began = now
		now = now.Add(time.Millisecond)
		g.written(now, 8, 1)
		for !g.until.IsZero() {
			if left := g.left(now, 1); left > 0 {
				waits++
				now = now.Add(left)
			}
		}
	}
	if waits != 20 {
		t.Errorf("%d of 200 writes have waited, want a tenth", waits)
	}
}
