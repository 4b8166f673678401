package shard

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// core is the part of a Shard that does not depend on the machine's type. It is not generic, because
// Go compiles all methods of a generic type again in each package that reaches the type.
type core struct {
	cfg  Config[Machine]
	wake waker

	mu struct {
		sync.Mutex
		yields     bool     // yield is running, so nothing is proposed
		beforeNext []func() // see BeforeNext; reset keeps them

		machine  Machine
		next     int64 // offset of the first record that has not been replayed
		jumps    int64 // Replica.Jumps when this machine was created
		leads    bool  // the replica leads in epoch, and all records are replayed
		active   bool  // the machine was activated
		closed   bool
		broken   bool // the log cannot be read
		epoch    int32
		out      machine.Effects            // of the current step
		inFlight []*batch                   // proposed batches
		gathered []*batch                   // batches to be proposed, in this order
		parked   map[machine.Token]struct{} // requests that the machine has not answered
		timer    *time.Timer
		armed    time.Time     // when timer runs out
		halted   time.Time     // since when the log refuses writes; zero: it accepts them
		stalled  time.Duration // the sum of the stalls that halt has seen
		clock    *clock.State  // the state of the clock that the times here and in the machine refer to

		pausedUntil time.Time // see steppingDownPause
	}
}

// waker wakes Run. It is the shard's watch on its replica.
type waker chan struct{}

// Advanced says that something was committed (partition.Waiter).
func (w waker) Advanced(int) {
	select {
	case w <- struct{}{}:
	default:
	}
}

func newCore(cfg Config[Machine]) *core {
	if cfg.Clock == nil {
		cfg.Clock = clock.Alone(cfg.Logger)
	}
	s := &core{cfg: cfg, wake: make(waker, 1)}
	s.mu.clock = cfg.Clock.State()
	s.reset()
	return s
}

// now returns the node's time. A machine uses one time for timestamps and timeouts, so if the clock was stepped,
// now moves all deadlines by the same amount. Otherwise a step would end every session. The caller holds mu.
func (s *core) now() time.Time {
	state := s.cfg.Clock.State()
	if step := state.Since(s.mu.clock); step != 0 {
		for _, t := range []*time.Time{&s.mu.armed, &s.mu.halted, &s.mu.pausedUntil} {
			if !t.IsZero() {
				*t = t.Add(step)
			}
		}
		if s.mu.active {
			s.mu.machine.Delay(step)
		}
	}
	s.mu.clock = state
	return state.At(time.Now())
}

// reset begins again with an empty machine. The caller holds mu, or nobody else has the
// shard yet.
func (s *core) reset() {
	s.mu.machine = s.cfg.New()
	s.mu.next, s.mu.jumps = 0, s.cfg.Replica.Jumps()
	s.mu.leads, s.mu.active, s.mu.halted = false, false, time.Time{}
	s.mu.inFlight, s.mu.gathered = nil, nil
	s.mu.parked = map[machine.Token]struct{}{}
}

// run is the shard's goroutine.
func (s *core) run(ctx context.Context) {
	s.cfg.Replica.Watch(s.wake, s.cfg.Replica.HighWatermark())
	defer s.cfg.Replica.Unwatch(s.wake)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	s.mu.Lock()
	s.mu.timer = timer
	s.mu.Unlock()
	s.wake.Advanced(0)
	for {
		select {
		case <-ctx.Done():
			s.close()
			return
		case <-s.wake:
		case <-timer.C:
		}
		s.turn(ctx)
	}
}

// turn is one iteration of Run: it handles the results of batches, replays new records, and ticks.
func (s *core) turn(ctx context.Context) {
	s.finish()
	if !s.leads() {
		err := s.follow(ctx)
		if damage := (*record.Error)(nil); errors.As(err, &damage) && s.cfg.Damaged != nil {
			s.cfg.Damaged()
		}
		s.mu.Lock()
		s.mu.broken = err != nil
		if err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn(s.cfg.Holds+" cannot be read; trying again", "offset", s.mu.next, "error", err)
			now := s.now()
			s.arm(now, now.Add(time.Second))
		}
		s.mu.Unlock()
	}
	s.tick()
}

// leads reports whether the machine steps. If the replica's leadership has changed
// meanwhile, it throws the machine away.
func (s *core) leads() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.leads && !s.stillLeads() {
		s.abandon("the leadership has changed", kerr.NotCoordinator)
	}
	return s.mu.leads
}

// stillLeads reports whether the replica still leads in the machine's epoch. The caller
// holds mu.
func (s *core) stillLeads() bool {
	return s.cfg.Replica.Serving() && s.cfg.Replica.LeaderEpoch() == s.mu.epoch
}

// abandon throws the machine away, because its state may be wrong. The caller holds mu.
func (s *core) abandon(why string, code *kerr.Error) {
	s.cfg.Logger.Info("the coordinator stops on this node", "cause", why)
	s.refuseAll(code)
}

// refuseAll replaces the machine by an empty one, and refuses all waiting requests. The caller
// holds mu.
func (s *core) refuseAll(code *kerr.Error) {
	batches := slices.Concat(s.mu.inFlight, s.mu.gathered)
	parked := s.mu.parked
	s.reset()
	for _, b := range batches {
		for _, a := range b.then.answers {
			a.Token.Refused(code)
		}
	}
	for t := range parked {
		t.Refused(code)
	}
	s.wake.Advanced(0)
}

// close refuses all waiting and future requests.
func (s *core) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.closed = true
	s.refuseAll(kerr.NotCoordinator)
	s.yield()
}
