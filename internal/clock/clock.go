package clock

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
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
	// Agreed reports whether the node's time was accepted in a comparison.
	Agreed bool
	// Corrected reports whether the node ignores its system clock.
	Corrected bool
	// Doubt is zero unless other nodes contradict this node's time, and no majority decides.
	Doubt Doubt
	// Jump is the unconfirmed jump forward that currently postpones deletions, or zero.
	Jump Jump

	created  time.Time     // as in Clock
	origin   time.Time     // of the node's time
	system   time.Time     // the origin of the system clock at the comparison
	skew     time.Duration // see Skew
	compared bool          // a comparison has had a result since the node started
	majority bool          // a majority of the nodes took part in the latest comparison
	alone    bool          // the cluster has no other node
	changed  chan struct{} // see Changed
}

// Doubt says how much earlier or later than the node's time the true time may be.
type Doubt struct{ Earlier, Later time.Duration }

// Range returns the difference between the latest and the earliest possible time.
func (d Doubt) Range() time.Duration { return d.Earlier + d.Later }

// Jump is a step of the node's time that no majority has confirmed.
type Jump struct {
	By time.Duration
	To time.Time // the node's time right after the step, as exact as a timestamp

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

// Timestamp returns the time for a record that cannot be refused, such as a dead letter. In doubt that is the latest
// possible time, because a record with an early timestamp would be deleted too soon.
func (c *Clock) Timestamp() time.Time {
	now := time.Now()
	s := c.stateAt(now)
	return s.At(now).Add(s.Doubt.Later)
}

// ErrUnknown is the error of CheckedTimestamp.
var ErrUnknown = errors.New("this node cannot confirm the time with the other nodes; see: fanfold cluster status")

// CheckedTimestamp returns the time for a new job. After a jump of the system clock it waits for the comparison,
// because the machine may have been suspended, and then the node's time is behind.
func (c *Clock) CheckedTimestamp(ctx context.Context) (time.Time, error) {
	began := time.Now()
	for now := began; ; now = time.Now() {
		s := c.stateAt(now)
		if s.compared && !c.hasJumped(s, now) && s.Doubt.Range() <= MaxTimestampError {
			return s.At(now).Add(s.Doubt.Later), nil
		}
		if now.Sub(began) >= respondWithin || !wait.For(ctx, retryPause) {
			return time.Time{}, ErrUnknown
		}
	}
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
func (c *Clock) MayDelete() bool {
	s := c.State()
	return s.IsKnown() && s.Jump.By == 0
}

// State returns the current state.
func (c *Clock) State() *State { return c.stateAt(time.Now()) }

// Latest is State without a look at the system clock, for hot paths. It is at least as new as any result of Now.
func (c *Clock) Latest() *State { return c.state.Load() }

// stateAt starts a comparison if the system clock has jumped. A single node needs nobody else for that, so the
// first request after a laptop wakes already sees the new time.
func (c *Clock) stateAt(now time.Time) *State {
	s := c.state.Load()
	if !c.hasJumped(s, now) && !s.Jump.isOver(now.Sub(c.created)) {
		return s
	}
	if s.alone {
		return c.apply(onlyThisNode)
	}
	c.CompareSoon()
	return s
}

// hasJumped reports whether the system clock has been set since the comparison that led to s.
func (c *Clock) hasJumped(s *State, now time.Time) bool {
	return c.originAt(now).Sub(s.system).Abs() >= resolution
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
// In doubt, the cluster's time is the earliest possible one, because that decides when jobs are due.
func (s *State) Skew() time.Duration { return s.skew + s.Doubt.Earlier }

// IsKnown reports whether the time is exact enough for schedules, expiry and retention: it was agreed, or compared with
// the clocks of a majority, and the doubt is no more than publishes tolerate. A minority proves nothing, because
// all its clocks may be wrong in the same way.
func (s *State) IsKnown() bool {
	return (s.Agreed || s.majority) && s.Doubt.Range() <= MaxTimestampError
}

// Expiry returns when something expires that was created at one time, and would normally expire at another.
// An unconfirmed jump does not count towards its age. While the time is unknown, nothing expires.
func (s *State) Expiry(created, normally time.Time) (at time.Time, expires bool) {
	if s.Jump.By > 0 && created.Before(s.Jump.To) {
		return normally.Add(s.Jump.By), s.IsKnown()
	}
	return normally, s.IsKnown()
}

// SameExpiries reports whether Expiry has the same results in both states.
func (s *State) SameExpiries(other *State) bool {
	return s.IsKnown() == other.IsKnown() && s.Jump == other.Jump
}

// DeletionsResume returns when the postponement after Jump ends.
func (s *State) DeletionsResume() time.Time { return s.origin.Add(s.Jump.ends) }

// Changed returns a channel that is closed when the node's time is stepped, or Doubt or Expiry changes.
func (s *State) Changed() <-chan struct{} { return s.changed }

func (j Jump) isOver(elapsed time.Duration) bool { return j.By > 0 && elapsed >= j.ends }
