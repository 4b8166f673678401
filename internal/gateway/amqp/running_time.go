package amqp

import (
	"sync"
	"time"
)

// step is the most that one stall of the broker counts for a deadline of a client or of another node.
const step = 100 * time.Millisecond

// eachStep calls next after each step, until it returns false or stop is called.
func eachStep(next func() bool) (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer
	stopped := false
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(step, func() {
		mu.Lock()
		defer mu.Unlock()
		if !stopped && next() {
			timer.Reset(step)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		timer.Stop()
	}
}

// afterRunning is time.AfterFunc, but does not count the time in which the broker stands still.
func afterRunning(d time.Duration, f func()) (stop func()) {
	return eachStep(func() bool {
		d -= step
		if d <= 0 {
			f()
		}
		return d > 0
	})
}

// despiteStalls repeats a call that has failed while the broker stood still, which ends the call's time-outs.
func (g *Gateway) despiteStalls(call func() error) error {
	for clock := g.queues.Clock(); ; {
		before := clock.Total(time.Now())
		err := call()
		if err == nil || asError(err).Code != InternalError || clock.Total(time.Now())-before < time.Second {
			return err
		}
	}
}
