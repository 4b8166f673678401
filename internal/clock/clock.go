package clock

import (
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Clock is the time of one node. It is safe for concurrent use.
//
// Within this package a clock is represented by its origin: the time that it would have shown when the Clock was
// created. The origin of a steady clock is constant, so readings from different moments can be compared.
type Clock struct {
	system  func() time.Time // nil means time.Now
	log     *slog.Logger
	created time.Time     // the zero point of the monotonic clock
	wake    chan struct{} // makes Run compare at once
	state   atomic.Pointer[State]

	mu sync.Mutex // held while state is replaced
}

// State is the result of the latest comparison. It never changes.
type State struct {
	// Agreed reports whether any comparison has succeeded since the node started.
	Agreed bool
	// Corrected reports whether the node ignores its system clock.
	Corrected bool
	// Disputed reports whether the clocks of the running nodes differ, and no majority agrees.
	Disputed bool
	// Uncertainty is how much earlier the true time may be. Delays must allow for it. It is zero once the time is agreed.
	Uncertainty time.Duration
	// Jump is the unconfirmed jump forward that currently postpones deletions, or zero.
	Jump Jump

	created time.Time     // as in Clock
	origin  time.Time     // of the node's time
	system  time.Time     // the origin of the system clock at the comparison
	skew    time.Duration // see Skew
	alone   bool          // the cluster has no other node
	changed chan struct{} // see Changed
}

// Jump is a step of the node's time that no majority has confirmed.
type Jump struct {
	By time.Duration
	To time.Time // the node's time right after the step

	ends time.Duration // when deletions resume, counted from the creation of the Clock
}

// New returns a Clock that starts at the system clock's time, and is not agreed yet. system replaces the
// system clock, unless it is nil.
func New(system func() time.Time, log *slog.Logger) *Clock {
	c := &Clock{system: system, log: log, created: time.Now(), wake: make(chan struct{}, 1)}
	origin := c.systemOrigin()
	c.state.Store(&State{created: c.created, origin: origin, system: origin, changed: make(chan struct{})})
	return c
}

// Alone returns the Clock of a node that has no peers. It works without Run.
func Alone(log *slog.Logger) *Clock {
	c := New(nil, log)
	c.apply(onlyThisNode)
	return c
}

// Now returns the node's time. It has no monotonic reading, so do not compare it with time.Now.
func (c *Clock) Now() time.Time {
	now := time.Now()
	return c.stateAt(now).At(now)
}

// At converts a result of time.Now to the node's time. The zero time stays zero.
func (c *Clock) At(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return c.state.Load().At(t)
}

// MayDelete reports whether the time is certain enough to delete something because of its age. Call it after
// Now, so that a jump between the two calls is noticed.
func (c *Clock) MayDelete() bool { return c.State().ProtectsBefore() == 0 }

// State returns the current state.
func (c *Clock) State() *State { return c.stateAt(time.Now()) }

// Latest is State without a look at the system clock, for hot paths. It is at least as new as any result of Now.
func (c *Clock) Latest() *State { return c.state.Load() }

// stateAt starts a comparison if the system clock has jumped. A single node needs nobody else for that, so the
// first request after a laptop wakes already sees the new time.
func (c *Clock) stateAt(now time.Time) *State {
	s := c.state.Load()
	steady := c.originAt(now).Sub(s.system).Abs() < resolution
	if steady && !s.Jump.isOver(now.Sub(c.created)) {
		return s
	}
	if s.alone {
		return c.apply(onlyThisNode)
	}
	c.CompareSoon()
	return s
}

// originAt returns the origin of the system clock. now must be the current result of time.Now.
func (c *Clock) originAt(now time.Time) time.Time {
	shown := now
	if c.system != nil {
		shown = c.system()
	}
	return shown.Round(0).Add(-now.Sub(c.created))
}

// systemOrigin is an exact originAt. The thread can be descheduled between reading the system clock and the monotonic
// clock, so it takes the median of three readings.
func (c *Clock) systemOrigin() time.Time {
	var origins [3]time.Time
	for i := range origins {
		origins[i] = c.originAt(time.Now())
	}
	return median(origins[:])
}

// At converts a result of time.Now to the node's time.
func (s *State) At(t time.Time) time.Time { return s.origin.Add(t.Sub(s.created)) }

// Since returns how far the node's time has been stepped since an earlier state.
func (s *State) Since(earlier *State) time.Duration { return s.origin.Sub(earlier.origin) }

// Skew returns how far the system clock is ahead of the cluster's time. It is negative if the system clock is behind.
func (s *State) Skew() time.Duration { return s.skew }

// ProtectsBefore returns a time in Unix milliseconds. The age of anything older is uncertain, so it must not be deleted
// because of its age. The result is 0 if nothing is protected.
func (s *State) ProtectsBefore() int64 {
	switch {
	case !s.Agreed:
		return math.MaxInt64
	case s.Jump.By > 0:
		return s.Jump.To.UnixMilli()
	}
	return 0
}

// DeletionsResume returns when the postponement after Jump ends.
func (s *State) DeletionsResume() time.Time { return s.origin.Add(s.Jump.ends) }

// Changed returns a channel that is closed when the node's time is stepped, or Uncertainty or ProtectsBefore changes.
func (s *State) Changed() <-chan struct{} { return s.changed }

func (j Jump) isOver(elapsed time.Duration) bool { return j.By > 0 && elapsed >= j.ends }
