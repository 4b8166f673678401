package sharehub

import (
	"slices"
	"time"
)

// now is the time by which locks and delays end. It is the machine's, unless Advance was
// called.
func (h *Hub) now() time.Time { return time.Now().Add(time.Duration(h.ahead.Load())) }

// Now returns the time by the hub's clock.
func (h *Hub) Now() time.Time { return h.now() }

// Wall is Now by the wall clock, which may be set forward or back.
func (h *Hub) Wall() time.Time { return h.now().Add(h.clockStep()).Round(0) }

// stalled returns for how long the process has stood still, up to a time by the hub's clock.
func (h *Hub) stalled(now time.Time) time.Duration {
	return h.cfg.Stalls.Total(now.Add(-time.Duration(h.ahead.Load())))
}

// Advance moves the hub's clock forward by d, so that tests need not wait for locks and delays. The
// delay of a record that is published afterwards starts at the new time.
func (h *Hub) Advance(d time.Duration) {
	// Record timestamps are whole milliseconds. Wait for the next one, so that every record is
	// clearly before or after the step.
	at := time.Now().Truncate(time.Millisecond).Add(time.Millisecond)
	time.Sleep(time.Until(at))
	h.mu.Lock()
	var all []advance
	if before := h.advances.Load(); before != nil {
		all = slices.Clone(*before)
	}
	all = append(all, advance{at, d})
	h.advances.Store(&all)
	h.mu.Unlock()
	h.ahead.Add(int64(d))
	h.tickAll()
}

// advance records a call of Advance, with the machine's time of the call.
type advance struct {
	at time.Time
	by time.Duration
}

// onClock converts a time of the machine's clock, such as a record's timestamp, to the hub's clock.
func (h *Hub) onClock(machine time.Time) time.Time {
	t := machine
	if all := h.advances.Load(); all != nil {
		for _, a := range *all {
			if !machine.Before(a.at) {
				t = t.Add(a.by)
			}
		}
	}
	return t
}

// StepClock moves the wall clock and not the monotonic one, as when a machine has slept or its
// clock was set. Tests use it.
func (h *Hub) StepClock(d time.Duration) {
	h.step.Add(int64(d))
	h.tickAll()
}

func (h *Hub) clockStep() time.Duration { return time.Duration(h.step.Load()) }

func (h *Hub) tickAll() {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	for _, p := range all {
		p.tick()
	}
}
