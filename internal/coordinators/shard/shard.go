package shard

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/stall"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// Machine is a state machine whose state is the records of one partition. The shard calls one
// method at a time.
type Machine interface {
	// Replay takes a committed record, in the order of the log. The bytes are valid only
	// during the call. An error says that the machine does not understand the record, and
	// must have changed nothing. The record is then logged and skipped. Control records
	// come too (batch.IsControl).
	Replay(batch *record.Header, r *record.Record) error

	// Activate says that this replica leads and that everything is replayed. From now on
	// there are steps and ticks, and no more Replay.
	Activate(now time.Time, out *machine.Effects)

	// Tick handles the deadlines that have passed.
	Tick(now time.Time, out *machine.Effects)

	// Deadline returns when Tick must be called at the latest. ok is false if nothing is
	// due.
	Deadline() (at time.Time, ok bool)

	// Delay moves all deadlines later by d, because the machine could not step for that long.
	Delay(d time.Duration)
}

// Replica is the partition's replica on this node. *partition.Partition implements it.
type Replica interface {
	ProduceIn(epoch int32, batch []byte, acks int16, tag int, sink partition.ProduceSink)
	Refusal() error
	Read(req partition.FetchRequest) partition.FetchResult
	Watch(w partition.Waiter, sinceHighWatermark int64)
	Unwatch(w partition.Waiter)
	DeleteRecords(offset int64, done func(lowWatermark int64, err error))

	Jumps() int64
	LeaderEpoch() int32
	HighWatermark() int64
	LogStartOffset() int64
	Serving() bool
}

// Transactional is a Replica in which transactions can end. It is needed for machines that
// commit markers.
type Transactional interface {
	EndTransaction(epoch int32, m record.Marker, version int8, tag int, sink partition.ProduceSink)
}

// Config describes a shard. All fields are required unless their comment says otherwise.
// The functions may be called while the shard's lock is held, so they must not block or
// call the shard.
type Config[M Machine] struct {
	Replica Replica

	// New makes a machine for an empty partition.
	New func() M

	// MaxBatchBytes is the topic's max.message.bytes.
	MaxBatchBytes int

	// Confirm checks that no other replica had taken over when Confirm was called, and calls done
	// soon. A process that was paused may not know yet that it has lost the leadership, and would
	// answer reads from a stale state. If Confirm is nil, reads are not checked.
	Confirm func(done func(leads bool))

	// Damaged is called if the replica's log is damaged. It may be nil.
	Damaged func()

	// Began is called when the machine begins to take requests. It may be nil.
	Began func()
	// Stalls has the time in which the process stood still. It may be nil.
	Stalls *stall.Clock

	// Call begins what the machine asked for with Effects.Call. It may be nil if the
	// machine never does that.
	Call func(call any)

	// Batches and Records count what is written.
	Batches, Records prometheus.Counter

	// Holds names the machine's contents in log messages, in the plural, such as "offsets".
	Holds  string
	Logger *slog.Logger
}

// Shard runs a machine over one replica. It is safe for concurrent use.
type Shard[M Machine] struct {
	cfg  Config[M]
	wake waker

	mu struct {
		sync.Mutex
		yields     bool     // yield is running, so nothing is proposed
		beforeNext []func() // see BeforeNext; reset keeps them

		machine  M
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

// New makes a shard. It does nothing until Run is called.
func New[M Machine](cfg Config[M]) *Shard[M] {
	s := &Shard[M]{cfg: cfg, wake: make(waker, 1)}
	s.reset()
	return s
}

// reset begins again with an empty machine. The caller holds mu, or nobody else has the
// shard yet.
func (s *Shard[M]) reset() {
	s.mu.machine = s.cfg.New()
	s.mu.next, s.mu.jumps = 0, s.cfg.Replica.Jumps()
	s.mu.leads, s.mu.active, s.mu.halted = false, false, time.Time{}
	s.mu.inFlight, s.mu.gathered = nil, nil
	s.mu.parked = map[machine.Token]struct{}{}
}

// Wake makes the shard look at its replica, which may have started or stopped leading.
func (s *Shard[M]) Wake() { s.wake.Advanced(0) }

// Run replays the log, proposes gathered records and calls the machine's Tick. When ctx ends, it
// refuses all waiting and future requests.
func (s *Shard[M]) Run(ctx context.Context) {
	s.cfg.Replica.Watch(s.wake, s.cfg.Replica.HighWatermark())
	defer s.cfg.Replica.Unwatch(s.wake)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	s.mu.Lock()
	s.mu.timer = timer
	s.mu.Unlock()
	s.Wake()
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
func (s *Shard[M]) turn(ctx context.Context) {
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
			s.arm(time.Now(), time.Now().Add(time.Second))
		}
		s.mu.Unlock()
	}
	s.tick()
}

// leads reports whether the machine steps. If the replica's leadership has changed
// meanwhile, it throws the machine away.
func (s *Shard[M]) leads() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.leads && !s.stillLeads() {
		s.abandon("the leadership has changed", kerr.NotCoordinator)
	}
	return s.mu.leads
}

// stillLeads reports whether the replica still leads in the machine's epoch. The caller
// holds mu.
func (s *Shard[M]) stillLeads() bool {
	return s.cfg.Replica.Serving() && s.cfg.Replica.LeaderEpoch() == s.mu.epoch
}

// Leads reports whether the shard takes requests.
func (s *Shard[M]) Leads() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leads && s.stillLeads()
}

// abandon throws the machine away, because its state may be wrong. The caller holds mu.
func (s *Shard[M]) abandon(why string, code *kerr.Error) {
	s.cfg.Logger.Info("the coordinator stops on this node", "cause", why)
	s.refuseAll(code)
}

// refuseAll replaces the machine by an empty one, and refuses all waiting requests. The caller
// holds mu.
func (s *Shard[M]) refuseAll(code *kerr.Error) {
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
	s.Wake()
}

// close refuses all waiting and future requests.
func (s *Shard[M]) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.closed = true
	s.refuseAll(kerr.NotCoordinator)
	s.yield()
}
