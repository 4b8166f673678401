package sharehub

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/clock"
)

// now is the time by which locks and other timeouts end. It never jumps unless Advance is called, so it says
// nothing about the time of day.
func (h *Hub) now() time.Time {
	return h.created.Add(time.Since(h.created) + time.Duration(h.ahead.Load()))
}

// Wall returns the time by which delays end and jobs expire: the node's time, plus what Advance has added.
// In doubt it is the earliest possible time, so that no job runs early.
func (h *Hub) Wall() time.Time {
	s := h.cfg.Clock().State()
	return s.At(time.Now()).Add(time.Duration(h.ahead.Load()) - s.Doubt.Earlier)
}

// timestamp returns the time for a new record.
func (h *Hub) timestamp() time.Time { return h.cfg.Clock().Timestamp() }

// wallOffset returns what a share partition has to add to now to get Wall.
func (h *Hub) wallOffset(s *clock.State) time.Duration {
	return s.At(h.created).Sub(h.created) - s.Doubt.Earlier
}

// FollowClock has idle partitions notice the steps of the node's clock, until ctx ends.
func (h *Hub) FollowClock(ctx context.Context) {
	for {
		changed := h.cfg.Clock().State().Changed()
		h.tickAll()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// followClock applies a step of the node's clock together with the protection from expiry that may come with it.
// The caller holds mu.
func (p *Partition) followClock() {
	before := p.mu.clock
	p.mu.clock = p.hub.cfg.Clock().Latest()
	if p.mu.clock == before {
		return
	}
	if !p.mu.clock.SameExpiries(before) {
		p.mu.share.ReadExpiriesAgain()
	}
	p.mu.share.SetWallOffset(p.hub.wallOffset(p.mu.clock))
}

// stalled returns for how long the process has stood still, up to a time by the hub's clock.
func (h *Hub) stalled(now time.Time) time.Duration {
	return h.cfg.Stalls.Total(now.Add(-time.Duration(h.ahead.Load())))
}

// Advance moves the hub's clock forward by d, so that tests need not wait for locks and delays. The
// delay of a record that is published afterwards starts at the new time.
func (h *Hub) Advance(d time.Duration) {
	// Record timestamps are whole milliseconds. Wait for the next one, so that every record is
	// clearly before or after the step.
	at := h.timestamp().Truncate(time.Millisecond).Add(time.Millisecond)
	time.Sleep(at.Sub(h.timestamp()))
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

// advance records a call of Advance, with the node's time of the call.
type advance struct {
	at time.Time
	by time.Duration
}

// onClock converts a time of the node's clock, such as a record's timestamp, to the hub's clock.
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

func (h *Hub) tickAll() {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	for _, p := range all {
		p.tick()
	}
}
