package sharehub

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// Store keeps the state of share partitions.
type Store interface {
	// Load returns what is stored, and begins a session with a new number. known is false
	// if nothing is stored. Later saves of earlier leaders and sessions are refused.
	Load(ctx context.Context, k share.Key, epoch int32, session uint64) (s *share.Stored, known bool, err error)
	// Save stores changes, after those of earlier calls, and tries until ctx ends. done is
	// called once, perhaps during the call, and does not block. After an error nothing more
	// can be saved in this epoch.
	Save(ctx context.Context, s share.Save, done func(error))
	// Postpone reports whether the store is busy, so that a Save would have to wait. If so, it
	// calls ready once, when the caller should save. ready must not block.
	Postpone(k share.Key, ready func()) bool
}

// Config is what a Hub needs. A field is required unless its comment says that it may be nil.
type Config struct {
	// Replicated reports whether a write of the Store goes to several nodes. nil means no.
	Replicated func() bool

	// Pages keeps large states. If it is nil, they stay in memory.
	Pages *spill.Store
	// TopicName returns the name of a topic, for the log. It may be nil.
	TopicName func(id [16]byte) string
	// QueueDeleted reports whether a queue or its topic is gone. If it is nil, none is.
	QueueDeleted func(Queue) bool
	// Doubt reports that this node's replica of a partition is damaged. It must not block, and may be nil.
	Doubt func(topic [16]byte, partition int32)
	// Partitions returns how many partitions a topic has. If it is nil, each has one.
	Partitions func(topic [16]byte) int
	Store      Store
	// DeadLetters stores the records that groups give up, if their configs ask for that.
	DeadLetters DeadLetters
	// StoreResults makes one attempt to store the results of a partition's jobs. It may be nil if no worker reports any.
	StoreResults func(ctx context.Context, k share.Key, records []results.Record) error
	// Limiter may be nil if no group has limits or deduplication.
	Limiter Limiter
	// Rules returns the current configs of a share partition's queue.
	Rules func(share.Key) share.Config
	// Begin returns the offset at which a group begins if it has no state of a partition, or
	// ErrReset if it does not begin. member says that a member of the group has asked.
	Begin func(ctx context.Context, k share.Key, l Log, member bool) (int64, error)
	// TransactionOpen finds out whether a transaction that acknowledges records is still open, and
	// tries until ctx ends. If it returns false, all share partitions have been told the
	// transaction's outcome.
	TransactionOpen func(ctx context.Context, k share.Key, t share.Transaction) (bool, error)
	// CheckRetention returns why a topic would not keep a record for a delay. It may be nil.
	CheckRetention func(topic [16]byte, delay time.Duration) error
	// Deletable returns the segments that a topic would delete if the group had finished their records. It may be nil.
	Deletable func(share.Key) []log.SegmentInfo
	// KeptLocal returns how many bytes of a tiered partition stay on the disks because the group has not finished an offset. It may be nil.
	KeptLocal func(k share.Key, start int64) int64
	// Stalls has the time that does not count against locks. It may be nil.
	Stalls *pauseclock.Clock
	// Clock returns the node's clock. nil means the system clock.
	Clock func() *clock.Clock
	// MaxPartitions is how many share partitions a node may have.
	MaxPartitions int
	Logger        *slog.Logger
}

// Hub owns the share partitions of a node. It is safe for concurrent use.
type Hub struct {
	cfg     Config
	created time.Time // see now
	ctx     context.Context
	cancel  context.CancelFunc
	wg      wait.Group

	stopping        atomic.Bool  // see Stop
	memory          atomic.Int64 // bytes that all partitions take
	told            atomic.Int64 // the value of memory at the last signal on changed
	ahead           atomic.Int64 // by how much Advance has moved the clock, in nanoseconds
	histories       historyBudget
	advances        atomic.Pointer[[]advance]
	changed         chan struct{} // see Changed
	deadLetterSlots chan struct{} // a semaphore that limits how many partitions write dead letters at a time
	inspections     chan struct{} // has an entry for each call of inspect that reads
	largeBatch      sync.Mutex    // see largeBatchBytes; it is taken under a partition's mu, and its holder only computes

	mu struct {
		sync.Mutex
		partitions map[share.Key]*Partition
		byGroup    map[string][]share.Key // the keys of partitions
		counters   map[Queue]*counters
		retired    share.Counters // the sum of those that were removed
		retiredAt  time.Time      // when retireCounters last ran
		closed     bool
	}
}

// New makes a Hub. Close it at the end.
func New(cfg Config) *Hub {
	if cfg.Clock == nil {
		alone := clock.Alone(slog.Default())
		cfg.Clock = func() *clock.Clock { return alone }
	}
	h := &Hub{cfg: cfg, created: time.Now(), deadLetterSlots: make(chan struct{}, mostDeadLetterWriters), inspections: make(chan struct{}, mostInspections), changed: make(chan struct{}, 1)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.mu.partitions = map[share.Key]*Partition{}
	h.mu.byGroup = map[string][]share.Key{}
	h.mu.counters = map[Queue]*counters{}
	return h
}

func (h *Hub) topicName(k share.Key) string {
	if h.cfg.TopicName == nil {
		return ""
	}
	return h.cfg.TopicName(k.Topic)
}

// Memory returns about how many bytes all share partitions take, without those of their pages.
func (h *Hub) Memory() int64 { return h.memory.Load() }

// Changed returns a channel that gets a signal when Memory has changed by muchMemory or more.
func (h *Hub) Changed() <-chan struct{} { return h.changed }

// muchMemory is the smallest change of Memory, in bytes, that Changed signals.
const muchMemory = 6 << 20

// addMemory adds to the total of Memory. more may be negative.
func (h *Hub) addMemory(more int64) {
	if more == 0 {
		return
	}
	n, told := h.memory.Add(more), h.told.Load()
	if n-told < muchMemory && told-n < muchMemory {
		return
	}
	h.told.Store(n)
	select {
	case h.changed <- struct{}{}:
	default: // a signal is pending already
	}
}

var errClosed = protocol.Errorf(kerr.NotLeaderForPartition, "the broker is stopping")

// Close throws all partitions away.
func (h *Hub) Close() {
	h.mu.Lock()
	h.mu.closed = true
	all := h.all()
	h.mu.Unlock()
	h.cancel()
	for _, p := range all {
		p.mu.Lock()
		p.discard(errClosed)
		p.unlock()
	}
	h.wg.Wait()
}

// all returns all partitions. The caller holds mu.
func (h *Hub) all() []*Partition {
	all := make([]*Partition, 0, len(h.mu.partitions))
	for _, p := range h.mu.partitions {
		all = append(all, p)
	}
	return all
}

// Partition returns a share partition. The node must lead the log l. If the partition does
// not exist yet, it is created, and its state is loaded.
func (h *Hub) Partition(k share.Key, l Log) (*Partition, error) { return h.partition(k, l, false) }

// Existing is like Partition, for a caller that is no member of the group. It cannot bring a deleted
// queue back: see Config.Begin.
func (h *Hub) Existing(k share.Key, l Log) (*Partition, error) { return h.partition(k, l, true) }

func (h *Hub) partition(k share.Key, l Log, existing bool) (*Partition, error) {
	epoch := l.LeaderEpoch()
	if !l.Serving() {
		return nil, protocol.Errorf(kerr.NotLeaderForPartition, "this node does not lead the partition")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.mu.partitions[k]; p != nil && p.epoch == epoch {
		return p, nil
	}
	if h.mu.closed {
		return nil, errClosed
	}
	if len(h.mu.partitions) >= h.cfg.MaxPartitions {
		return nil, protocol.Errorf(kerr.PolicyViolation, "this node has %d share partitions, and may not have more", len(h.mu.partitions))
	}
	p := &Partition{hub: h, key: k, log: l, epoch: epoch, existing: existing, session: rand.Uint64() | 1, loaded: make(chan struct{}), saved: make(chan error, 1)}
	p.ctx, p.cancel = context.WithCancel(h.ctx)
	p.counters = h.countersOf(k)
	if h.mu.partitions[k] == nil {
		h.mu.byGroup[k.Group] = append(h.mu.byGroup[k.Group], k)
	}
	h.mu.partitions[k] = p
	h.wg.Go(p.load)
	return p, nil
}

// Len returns how many share partitions there are.
func (h *Hub) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.mu.partitions)
}

// Lookups returns the sum of share.Partition.Lookups over all partitions.
func (h *Hub) Lookups() (sum int64) {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	for _, p := range all {
		p.withShare(func(s *share.Partition) { sum += s.Lookups() })
	}
	return sum
}

// Find returns a share partition if it exists, or else nil.
func (h *Hub) Find(k share.Key) *Partition {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.partitions[k]
}

// ErrReset is why a share partition is discarded after its queue was rewound or deleted.
var ErrReset = protocol.Errorf(kerr.LeaderNotAvailable, "an administrator has changed the state of the group in the partition")

// Reset throws a share partition away, because its state was changed in the store. The next
// request loads it again.
func (h *Hub) Reset(k share.Key) {
	if p := h.Find(k); p != nil {
		p.mu.Lock()
		p.discard(ErrReset)
		p.unlock()
	}
}

// forget removes p, which is no longer used.
func (h *Hub) forget(p *Partition) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.partitions[p.key] != p {
		return
	}
	delete(h.mu.partitions, p.key)
	p.counters.used = h.now()
	if rest := slices.DeleteFunc(h.mu.byGroup[p.key.Group], func(k share.Key) bool { return k == p.key }); len(rest) > 0 {
		h.mu.byGroup[p.key.Group] = rest
	} else {
		delete(h.mu.byGroup, p.key.Group)
	}
}

// Reconfigure tells all partitions that configs of groups have changed.
func (h *Hub) Reconfigure() {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	h.reconfigure(all)
}

// ReconfigureGroup is Reconfigure for the partitions of one group.
func (h *Hub) ReconfigureGroup(group string) { h.reconfigure(h.ofGroup(group)) }

// ofGroup returns the partitions of a group.
func (h *Hub) ofGroup(group string) []*Partition {
	h.mu.Lock()
	defer h.mu.Unlock()
	its := make([]*Partition, 0, len(h.mu.byGroup[group]))
	for _, k := range h.mu.byGroup[group] {
		its = append(its, h.mu.partitions[k])
	}
	return its
}

func (h *Hub) reconfigure(all []*Partition) {
	for _, p := range all {
		p.mu.Lock()
		if p.mu.share != nil {
			p.configure(h.cfg.Rules(p.key))
		}
		p.unlock()
	}
}
