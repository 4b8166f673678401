package queue

import "time"

// now is the time by which locks and delays end. It is the machine's, unless Advance was
// called.
func (h *Hub) now() time.Time { return time.Now().Add(time.Duration(h.ahead.Load())) }

// Advance makes locks and delays end so much earlier. Tests use it, so that they need not
// wait.
func (h *Hub) Advance(d time.Duration) {
	h.ahead.Add(int64(d))
	h.tickAll()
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
