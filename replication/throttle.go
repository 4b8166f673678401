package replication

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// throttleBurst says for how long an unused part of the rate can still be used.
const throttleBurst = 100 * time.Millisecond

// throttle is a rate in bytes a second that many share. Bytes are taken from it before they
// are sent, in the order of the calls.
type throttle struct {
	mu struct {
		sync.Mutex
		rate    int64         // bytes a second; 0: no limit
		free    time.Time     // when everything taken so far will have been sent
		changed chan struct{} // closed and replaced when the rate changes
	}
}

func newThrottle(rate int64) *throttle {
	t := &throttle{}
	t.mu.rate = max(rate, 0)
	t.mu.changed = make(chan struct{})
	return t
}

// set changes the rate. If it is a new one, everybody who waits goes on at once.
func (t *throttle) set(rate int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if max(rate, 0) == t.mu.rate {
		return
	}
	t.mu.rate, t.mu.free = max(rate, 0), time.Time{}
	close(t.mu.changed)
	t.mu.changed = make(chan struct{})
}

var errThrottled = errors.New("more is asked for than the rate allows: later")

// take waits until n bytes may be sent.
func (t *throttle) take(ctx context.Context, n int) error { return t.takeWithin(ctx, n, never) }

// takeWithin is like take if the wait is not longer than most. Otherwise it takes nothing
// and returns errThrottled.
func (t *throttle) takeWithin(ctx context.Context, n int, most time.Duration) error {
	t.mu.Lock()
	if t.mu.rate == 0 {
		t.mu.Unlock()
		return ctx.Err()
	}
	now := time.Now()
	if earliest := now.Add(-throttleBurst); t.mu.free.Before(earliest) {
		t.mu.free = earliest
	}
	pause := t.mu.free.Sub(now)
	if pause > most {
		t.mu.Unlock()
		return errThrottled
	}
	t.mu.free = t.mu.free.Add(time.Duration(float64(n) / float64(t.mu.rate) * float64(time.Second)))
	changed := t.mu.changed
	t.mu.Unlock()
	if !wait.OrWake(ctx, pause, changed) {
		return ctx.Err()
	}
	return nil
}
