package shard

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
)

// Request is a call of one of the machine's methods, in Step or in Read.
type Request[M Machine] struct {
	// Token is answered by the machine or refused by the shard. If it is nil, nobody waits.
	Token machine.Token

	// Step changes the machine. It is called only while the log takes records.
	Step func(m M, now time.Time, out *machine.Effects)

	// Read, if not nil, is called instead of Step. It must not change or commit anything,
	// so it also works while the log takes no records.
	Read func(m M, out *machine.Effects)

	// Unconfirmed lets Read answer from a state that may be stale. Otherwise the answer waits for
	// Config.Confirm, and the request is refused if another replica leads.
	Unconfirmed bool

	// Urgent makes the shard accept Step even above MaxGatheredBytes, where other requests are
	// refused.
	Urgent bool

	// Halted is the error with which Step is refused while the log refuses writes. nil means
	// COORDINATOR_NOT_AVAILABLE.
	Halted *kerr.Error
}

// Submit passes a request to the machine, or refuses it. The token may be called before
// Submit returns.
func (s *Shard[M]) Submit(r Request[M]) {
	c := s.core
	if r.Read != nil && r.Token != nil && !r.Unconfirmed && c.cfg.Confirm != nil {
		r = confirm(c, r)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	err := c.notLeading()
	if err == nil && r.Read == nil {
		err = c.noStep(now, r.Urgent, r.Halted)
	}
	if err != nil {
		if r.Token != nil {
			r.Token.Refused(err)
		}
		return
	}
	c.park(r.Token)
	m := c.mu.machine.(M)
	c.carryOut(now, func(out *machine.Effects) {
		if r.Read != nil {
			r.Read(m, out)
		} else {
			r.Step(m, now, out)
		}
	})
}

// noStep returns why a shard that leads takes no step now, or nil. urgent and halted are those of the
// Request. The caller holds mu.
func (s *core) noStep(now time.Time, urgent bool, halted *kerr.Error) *kerr.Error {
	if err := s.halt(now); err != nil {
		return cmp.Or(halted, refusalOf(err))
	}
	if !urgent && s.gatheredBytes() > MaxGatheredBytes {
		return kerr.CoordinatorLoadInProgress
	}
	return nil
}

// notLeading returns why the shard takes no requests, or nil. The caller holds mu.
func (s *core) notLeading() *kerr.Error {
	serving := s.cfg.Replica.Serving()
	switch {
	case s.mu.closed, s.mu.broken && serving:
		return kerr.CoordinatorNotAvailable
	case !s.mu.leads && serving:
		return kerr.CoordinatorLoadInProgress
	case !s.mu.leads:
		return kerr.NotCoordinator
	case !s.stillLeads():
		s.abandon("the leadership has changed", kerr.NotCoordinator)
		return kerr.NotCoordinator
	}
	return nil
}

// park remembers a request until it is answered. The caller holds mu.
func (s *core) park(t machine.Token) {
	if t != nil {
		s.mu.parked[t] = struct{}{}
	}
}

// lead makes the machine take requests. The caller holds mu.
func (s *core) lead(epoch int32) {
	s.mu.leads, s.mu.epoch = true, epoch
	s.cfg.Logger.Debug("coordinator begins", "epoch", epoch, "offset", s.mu.next)
	_ = s.halt(s.now())
	if s.cfg.Began != nil {
		s.cfg.Began()
	}
}

// haltedPause is how long to wait before asking again whether a log takes records.
const haltedPause = time.Second

// halt returns why the machine must not step now, or nil. While the log refuses writes, a step
// would only fail and discard the machine. The machine's deadlines are postponed by that time.
// Otherwise it would expire members whose heartbeats it had refused. Reads still work. When the log
// accepts writes, halt activates or resumes the machine. A stall of the process counts like such a halt.
// The caller holds mu.
func (s *core) halt(now time.Time) error {
	if err := s.cfg.Replica.Refusal(); err != nil {
		if s.mu.halted.IsZero() {
			s.mu.halted = now
			s.cfg.Logger.Warn(s.cfg.Holds+" cannot change for now", "error", err)
		}
		s.arm(now, now.Add(haltedPause))
		return err
	}
	halted := s.mu.halted
	if s.cfg.Stalls != nil {
		before := s.mu.stalled
		if s.mu.stalled = max(before, s.cfg.Stalls.Total(time.Now())); s.mu.stalled > before && halted.IsZero() {
			halted = now.Add(before - s.mu.stalled)
		}
	}
	s.mu.halted = time.Time{}
	if !s.mu.active {
		s.mu.active = true
		s.step(now, Machine.Activate)
	} else if !halted.IsZero() {
		s.mu.machine.Delay(now.Sub(halted))
		s.step(now, Machine.Tick)
	}
	return nil
}

// tick calls the machine's Tick if its deadline has passed.
func (s *core) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.leads {
		return
	}
	now := s.now()
	if s.halt(now) != nil {
		return
	}
	if at, ok := s.mu.machine.Deadline(); ok && !at.After(now) {
		s.step(now, Machine.Tick)
		return
	}
	s.rearm(now)
}

// step runs f as one step of the machine. The caller holds mu.
func (s *core) step(now time.Time, f func(m Machine, now time.Time, out *machine.Effects)) {
	s.carryOut(now, func(out *machine.Effects) { f(s.mu.machine, now, out) })
}

// carryOut calls f, and carries out the effects that f has collected in out. The caller holds mu.
func (s *core) carryOut(now time.Time, f func(out *machine.Effects)) {
	out := &s.mu.out
	out.Reset()
	out.Offset, out.Epoch = s.end(), s.mu.epoch
	f(out)
	if len(out.Records) > 0 {
		s.gather(out.Records)
	}
	s.await(out)
	for _, n := range out.Notes {
		s.cfg.Logger.Info(n.Text, n.Args...)
	}
	if len(s.mu.inFlight) == 0 && !s.mu.yields {
		s.propose()
	}
	s.rearm(now)
}

// rearm sets the timer to the machine's deadline. The caller holds mu.
func (s *core) rearm(now time.Time) {
	if at, ok := s.mu.machine.Deadline(); ok && (s.mu.armed.IsZero() || at.Before(s.mu.armed) || !s.mu.armed.After(now)) {
		s.arm(now, at)
	}
}

func (s *core) arm(now, at time.Time) {
	s.mu.armed = at
	if s.mu.timer != nil {
		s.mu.timer.Reset(max(at.Sub(now), 0))
	}
}
