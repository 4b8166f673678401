package wait

import (
	"context"
	"sync"
	"time"
)

// Clock measures waits that a test can shorten. A nil Clock has the time of the machine.
type Clock struct {
	mu      sync.Mutex
	skipped time.Duration
	moved   chan struct{} // is closed by the next Advance
}

// clocks has the *Clock of each broker that package fanfoldtest runs, by address. It lets Advance reach all clients of
// that broker in the process, also those that the program under test makes itself.
var clocks sync.Map

// NewClock returns the clock for the clients of the broker at address. Call remove when that broker stops.
func NewClock(address string) (c *Clock, remove func()) {
	c = &Clock{moved: make(chan struct{})}
	clocks.Store(address, c)
	return c, func() { clocks.CompareAndDelete(address, c) }
}

// ClockOf returns the clock for the clients of the broker at address. Outside tests it is nil.
func ClockOf(address string) *Clock {
	found, _ := clocks.Load(address)
	c, _ := found.(*Clock)
	return c
}

// Advance moves the clock on.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped += d
	close(c.moved)
	c.moved = make(chan struct{})
}

// Skipped returns how far the clock is ahead of the machine's.
func (c *Clock) Skipped() time.Duration {
	skipped, _ := c.read()
	return skipped
}

func (c *Clock) read() (skipped time.Duration, moved <-chan struct{}) {
	if c == nil {
		return 0, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.skipped, c.moved
}

// Until waits until the clock shows t. It returns false if ctx ends first.
func (c *Clock) Until(ctx context.Context, t time.Time) bool {
	for {
		skipped, moved := c.read()
		left := time.Until(t.Add(-skipped))
		if left <= 0 || !OrWake(ctx, left, moved) {
			return ctx.Err() == nil
		}
	}
}
