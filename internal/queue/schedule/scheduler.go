package schedule

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/sorted"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication"
)

// Queues is what a Scheduler needs from the queue's service, which documents the methods.
type Queues interface {
	Image() *cluster.Image
	CurrentImage(ctx context.Context) (*cluster.Image, error)
	Changed() <-chan struct{}
	Stopped(image *cluster.Image, key string) error
	AdmitWork(key string, bytes int) (pause time.Duration, _ error)
	ChargeWork(key string, bytes int)
}

// Node changes the metadata.
type Node interface {
	Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error)
}

// Config is what a Scheduler is built on.
type Config struct {
	Host   *host.Host
	Peers  *peercall.Peers
	Hub    *sharehub.Hub // has the clock
	Queues Queues
	Node   Node
	// Unfinished returns the state of a job in a queue that has not finished it, or nil. If it can, it names a
	// queue in which no worker has the job.
	Unfinished func(ctx context.Context, k share.Key, offset int64) (*queuewire.JobState, error)
	// Open returns the queues that have begun to read a partition which this node leads.
	Open       func(ctx context.Context, k share.Key) ([]*sharehub.Partition, error)
	Registerer prometheus.Registerer // nil: metrics are not shown
}

// Scheduler fires the schedules whose partitions this node leads. All methods may be called from any goroutine.
type Scheduler struct {
	cfg      Config
	metrics  metrics
	wake     chan struct{}
	advanced atomic.Int64 // the sum of all calls of Advance

	mu struct {
		sync.Mutex
		image      *cluster.Image    // that entries agrees with
		entries    map[string]*entry // all schedules of the cluster
		partitions map[replication.GroupID]*target
		timers     *sorted.TreeField[*entry] // by when they are due
		firing     int
	}
}

// target is a partition that has schedules.
type target struct {
	epoch   int32 // in which this node leads it, or notLeading
	entries map[*entry]struct{}
	open    *openJobs // of this epoch; nil until a schedule needs it
}

const notLeading = -1

// entry says when to look at a schedule. Looking too early does no harm.
type entry struct {
	name      string
	target    *target // nil: the schedule is deleted
	dueMillis int64
	firing    bool
	again     bool // something has changed while it was firing
	waits     bool // for its owner's right or quota
	turn      turn // only for the goroutine that fires it
	failures  int
	problem   string
	logged    *holder // for which it was last said to wait
}

// New returns a Scheduler. It does not use the node before Start.
func New(cfg Config) *Scheduler {
	s := &Scheduler{cfg: cfg, wake: make(chan struct{}, 1), metrics: newMetrics(cfg.Registerer)}
	s.mu.entries, s.mu.partitions = map[string]*entry{}, map[replication.GroupID]*target{}
	s.mu.timers = sorted.NewTree(func(a, b *entry) bool {
		return a.dueMillis < b.dueMillis || a.dueMillis == b.dueMillis && a.name < b.name
	})
	return s
}

// Start fires schedules until the host stops.
func (s *Scheduler) Start() {
	s.cfg.Host.Go(s.run)
	s.cfg.Host.Go(s.runSweep)
}

// Advance moves the queues' clock for a test, and returns when the ticks in that time have fired. They are not missed.
func (s *Scheduler) Advance(d time.Duration) {
	s.advanced.Add(int64(d))
	s.cfg.Hub.Advance(d)
	s.follow()
	for {
		if _, firing := s.fireDue(); !firing || !s.cfg.Host.Sleep(time.Millisecond) {
			return
		}
	}
}

func (s *Scheduler) run() {
	changed, before := s.follow(), s.Now()
	for {
		now := s.Now()
		if before.Sub(now) > time.Second { // the clock was set back, which a schedule may have to report
			s.mu.Lock()
			s.lookAtAll()
			s.mu.Unlock()
		}
		before = now
		pause, _ := s.fireDue()
		select {
		case <-changed:
			changed = s.follow()
		case <-time.After(pause):
		case <-s.wake:
		case <-s.cfg.Host.Stopping():
			return
		}
	}
}

// follow takes in the changes of schedules and of leaders. It returns a channel that is closed at the next one.
func (s *Scheduler) follow() <-chan struct{} {
	changed := s.cfg.Queues.Changed()
	s.mu.Lock()
	defer s.mu.Unlock()
	before, image := s.mu.image, s.cfg.Queues.Image()
	s.mu.image = image
	for key := range image.DefinitionsChangedSince(before) {
		if name, ok := strings.CutPrefix(key, Prefix); ok {
			s.update(name)
		}
	}
	if before != nil && (before.Hold() != image.Hold() || len(slices.Collect(image.MirrorsChangedSince(before))) > 0) {
		s.lookAtAll()
	}
	for id, t := range s.mu.partitions {
		if _, epoch := s.leading(id); epoch != t.epoch {
			t.epoch, t.open = epoch, nil
			for e := range t.entries {
				s.lookAt(e, 0)
			}
		}
		if len(t.entries) == 0 {
			delete(s.mu.partitions, id)
		}
	}
	return changed
}

// update makes the entry of a schedule agree with its definition. The caller holds mu.
func (s *Scheduler) update(name string) {
	e := s.mu.entries[name]
	if e == nil {
		e = &entry{name: name}
		s.mu.entries[name] = e
	} else if e.target != nil {
		delete(e.target.entries, e)
		e.target = nil
	}
	if e.waits { // the change may have given it another owner
		e.waits = false
		s.report(e, nil)
	}
	if def, err := Find(s.mu.image, name); err == nil {
		id := def.partitionID()
		if s.mu.partitions[id] == nil {
			s.mu.partitions[id] = &target{epoch: notLeading, entries: map[*entry]struct{}{}}
		}
		e.target = s.mu.partitions[id]
		e.target.entries[e] = struct{}{}
	}
	s.lookAt(e, 0)
}

func (s *Scheduler) lookAtAll() {
	for _, e := range s.mu.entries {
		s.lookAt(e, 0)
	}
}

// lookAt sets the timer of an entry, if this node fires it. The caller holds mu.
func (s *Scheduler) lookAt(e *entry, dueMillis int64) {
	sorted.Tree(s.mu.timers).Delete(e)
	switch {
	case e.firing:
		e.again = true
	case e.target == nil:
		s.report(e, nil)
		delete(s.mu.entries, e.name)
	case e.target.epoch == notLeading:
		s.report(e, nil)
	default:
		e.dueMillis = dueMillis
		sorted.Tree(s.mu.timers).Set(e)
	}
}

// fireDue starts the schedules that are due. It returns how long to wait, and whether any is firing.
func (s *Scheduler) fireDue() (pause time.Duration, firing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for now := s.Now(); ; {
		e, ok := sorted.Tree(s.mu.timers).Min()
		if !ok {
			return time.Hour, s.mu.firing > 0
		}
		if pause := time.UnixMilli(e.dueMillis).Sub(now); pause > 0 {
			return min(pause, time.Second), s.mu.firing > 0 // a timer does not notice a step of the clock
		}
		sorted.Tree(s.mu.timers).Delete(e)
		e.firing, e.again = true, false
		s.mu.firing++
		waits := e.waits
		s.cfg.Host.Go(func() { s.fireEntry(e, waits) })
	}
}

var retryBackoff = wait.Backoff{First: 50 * time.Millisecond, Max: 5 * time.Second}

func (s *Scheduler) fireEntry(e *entry, waits bool) {
	var next time.Time
	var err error
	if waits { // an attempt costs a write of the metadata, for which the schedules of others would wait
		err = s.mayGoOn(e.name, &e.turn)
	}
	if err == nil {
		next, err = s.fire(s.cfg.Host.UntilStop(), e.name, &e.turn)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e.firing = false
	s.mu.firing--
	if s.cfg.Host.UntilStop().Err() != nil {
		return
	}
	s.report(e, err)
	held, waits := errors.AsType[*ownerError](err)
	e.waits = waits && !e.again
	switch {
	case e.again:
		s.lookAt(e, 0)
	case waits:
		s.lookAt(e, s.Now().Add(held.pause).UnixMilli())
	case err != nil:
		s.lookAt(e, s.Now().Add(retryBackoff.Pause(e.failures-1)).UnixMilli())
	case !next.IsZero():
		s.lookAt(e, next.UnixMilli())
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
