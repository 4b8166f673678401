package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// Commands of this package in the log's journal. The numbers are on disk: they
// never change their meaning. Those below 16 are replication's own.
const (
	// KindLeaderStart opens a leader's term: it serves from here on. The
	// payload is the leader's replica identity.
	KindLeaderStart log.Kind = 16

	// KindLogStart moves the log start up. The payload is the offset, int64. Retention
	// and DeleteRecords go through the log, because otherwise deleted records would come
	// back after a failover.
	KindLogStart log.Kind = 18

	// kindFree deletes records after the log start (free.go). The payload is a list of spans.
	kindFree log.Kind = 19
	// kindManifest replaces the list of the objects in tiered storage (remote.go).
	kindManifest log.Kind = 20
)

// Proposer is the replica's Raft group as a partition needs it.
type Proposer interface {
	// Propose queues an entry that was checked in term. Its outcome comes back with
	// request: as Stored and Apply, or as Dropped. Entries take the order of the calls in
	// the log. A *protocol.Error is what a producer is told.
	Propose(kind log.Kind, data []byte, term uint64, request any) error

	// Refusal returns why Propose would take no batch now, or nil if it would.
	Refusal() error

	// DropBefore allows the removal of files that hold only records below offset.
	DropBefore(offset int64)

	// Settle gives up the entries of sealed segments that end at or below
	// offset, as far as a snapshot covers them, so that they may be compacted.
	Settle(ctx context.Context, offset int64) error

	// CheckLog says that the log may have failed in something that the group did not ask
	// for. The group then takes the replica offline, and opens it again.
	CheckLog()
}

// Config is the part of a topic's configuration that its partitions need. It is replaced
// as a whole, and never changed.
type Config struct {
	MaxMessageBytes          int
	LogAppendTime            bool  // message.timestamp.type
	TimestampBeforeMaxMillis int64 // MaxInt64: not checked
	TimestampAfterMaxMillis  int64 // MaxInt64: not checked
	Recompress               bool  // compression.type is not producer
	Codec                    record.Codec
	CodecLevel               int
	MinInsyncReplicas        int
	RetentionMillis          int64 // −1: no limit
	RetentionBytes           int64 // −1: no limit
	Compact                  bool  // cleanup.policy holds compact
	KeepRecords              bool  // it does not hold delete
	Tiered                   bool  // remote.storage.enable
	MinCleanableDirtyRatio   float64
	MinCompactionLagMillis   int64
	MaxCompactionLagMillis   int64
	DeleteRetentionMillis    int64
	ProducerExpiration       time.Duration
	MaxProducers             int // kept in memory

	// MaxAborted is how many aborted transactions the log may have. Each takes 32 bytes of
	// memory, because readers have to be told. A partition with more takes no new transaction
	// until retention or compaction removes some. Zero means 4,194,304.
	MaxAborted int

	MaxDecompressedBytes int // of one batch
}

// Partition is one replica. It is safe for concurrent use.
type Partition struct {
	identity string // of the replica: tells its own leader-start from others'
	now      func() time.Time
	changed  func()
	remote   Remote      // nil: there is none
	mirror   func() bool // see SetMirror; may be nil
	config   atomic.Pointer[Config]
	group    atomic.Pointer[Proposer]

	log      atomic.Pointer[log.Log]
	offline  atomic.Pointer[error]
	epoch    atomic.Int32 // of the newest leader-start; −1: none yet
	hw       atomic.Int64
	logStart atomic.Int64
	replicas atomic.Int32
	inSync   atomic.Int32
	writing  atomic.Uint64 // term in which this replica leads and serves; 0: none
	caughtUp atomic.Bool   // it served once: the high watermark is what it was, or more
	jumps    atomic.Int64
	freed    atomic.Pointer[spans] // as of the applied entries; it changes under mu
	manifest atomic.Pointer[manifest.Manifest]

	transactional atomic.Bool  // there was a transaction; never false again
	unstable      atomic.Int64 // first offset of the earliest open transaction, MaxInt64: none is open

	watch struct {
		sync.Mutex
		waiters []watch
	}

	// mu is taken before the group's own mutex.
	mu struct {
		sync.Mutex
		applied   uint64
		hw        int64              // as of applied; shown by Applied
		logStart  int64              // as of applied; behind what is shown while a log is applied again
		manifest  *manifest.Manifest // likewise
		producers producerTable
		epochs    []epochStart

		// proposedEnd is the offset after all batches that this leader has proposed. A proposal is dropped only with its
		// term, so they all get the offsets that this count gives them, or none.
		proposedEnd int64

		admissions []Admission
		freeing    spans // what this leader has proposed to free last

		transactions  transactions
		verifications map[producerEpoch]*Verification // that are under way
	}

	// Between Apply and Applied, on the goroutine that calls them.
	run struct {
		hw     int64
		bytes  int
		stored []*pending
		done   []*pending
		moved  []*pendingStart
		wake   []watch
		again  bool  // entries are applied again that were applied before a failure
		stable int64 // last stable offset when fetches were last woken
		held   int   // bytes behind it
	}
}

// New makes a partition. It serves nothing before Bind and the first Attach.
//
// identity is the replica's. now is the clock; nil means time.Now. changed is called when
// the replica begins or ceases to serve, and must not block; nil means nothing is called.
func New(identity string, cfg Config, now func() time.Time, changed func()) *Partition {
	if now == nil {
		now = time.Now
	}
	if changed == nil {
		changed = func() {}
	}
	p := &Partition{identity: identity, now: now, changed: changed}
	p.config.Store(&cfg)
	p.replicas.Store(1)
	p.inSync.Store(1)
	p.epoch.Store(-1)
	p.freed.Store(new(spans))
	p.manifest.Store(neverTiered)
	p.mu.manifest = neverTiered
	p.unstable.Store(math.MaxInt64)
	p.mu.producers.init()
	p.mu.verifications = map[producerEpoch]*Verification{}
	return p
}

// Bind sets the group that takes proposals.
func (p *Partition) Bind(g Proposer) { p.group.Store(&g) }

// SetConfig replaces the configuration for what comes from now on.
func (p *Partition) SetConfig(cfg Config) { p.config.Store(&cfg) }

// SetReplicas says how many replicas the partition has. min.insync.replicas never asks
// for more than that.
func (p *Partition) SetReplicas(n int) { p.replicas.Store(int32(n)) }

// MinInSync returns how many replicas must be in sync for a write with acks=all. That is min.insync.replicas, or
// the number of replicas if that is lower, as in Kafka. It is not for use outside this module.
func (p *Partition) MinInSync() int {
	return min(p.config.Load().MinInsyncReplicas, int(p.replicas.Load()))
}

// SetInSync says how many replicas are in sync, this one included. It matters while this
// replica leads.
func (p *Partition) SetInSync(n int) { p.inSync.Store(int32(n)) }

// Config is the configuration in force.
func (p *Partition) Config() Config { return *p.config.Load() }

// LeaderEpoch is the newest leader epoch, −1 before the first.
func (p *Partition) LeaderEpoch() int32 { return p.epoch.Load() }

// HighWatermark is the offset below which records are committed.
func (p *Partition) HighWatermark() int64 { return p.hw.Load() }

// LogStartOffset is the first offset that may be read.
func (p *Partition) LogStartOffset() int64 { return p.logStart.Load() }

// Jumps counts the snapshots that brought entries which were not applied here. Some of
// them may have been compacted, so a reader of applied entries may miss tombstones.
func (p *Partition) Jumps() int64 { return p.jumps.Load() }

// EndOffset is the offset that the next record gets.
func (p *Partition) EndOffset() int64 {
	if l := p.log.Load(); l != nil {
		return l.EndOffset()
	}
	return p.hw.Load()
}

// SizeBytes is the size of the segment files.
func (p *Partition) SizeBytes() int64 {
	if l := p.log.Load(); l != nil {
		return l.Size()
	}
	return 0
}

// Log is the log that is read from, or nil before the first Attach.
func (p *Partition) Log() *log.Log { return p.log.Load() }

// Serving tells whether this replica leads and takes writes.
func (p *Partition) Serving() bool { return p.writing.Load() != 0 }

// Offline is why the replica takes no writes, or nil.
func (p *Partition) Offline() error {
	if err := p.offline.Load(); err != nil {
		return *err
	}
	return nil
}

// checkEpoch compares a client's idea of the leader epoch with ours (KIP-320).
func (p *Partition) checkEpoch(current int32) error {
	epoch := p.epoch.Load()
	switch {
	case current < 0 || current == epoch:
		return nil
	case current < epoch:
		return protocol.Errorf(kerr.FencedLeaderEpoch, "leader epoch %d is over: it is %d now", current, epoch)
	default:
		return protocol.Errorf(kerr.UnknownLeaderEpoch, "leader epoch %d is not known here: it is %d", current, epoch)
	}
}

// writable returns the term to propose in, or why nothing can be proposed.
func (p *Partition) writable() (uint64, error) {
	if term := p.writing.Load(); term != 0 && p.group.Load() != nil {
		return term, nil
	}
	if err := p.Offline(); err != nil {
		return 0, protocol.Errorf(kerr.KafkaStorageError, "replica is offline: %v", err)
	}
	return 0, protocol.Errorf(kerr.NotLeaderForPartition, "replica does not lead the partition now")
}

// writableIn is writable for a proposal that is valid in one leader epoch only, unless that is
// AnyEpoch.
func (p *Partition) writableIn(epoch int32) (uint64, error) {
	term, err := p.writable()
	if err == nil && epoch != AnyEpoch && term != uint64(epoch) {
		return 0, protocol.Errorf(kerr.NotLeaderForPartition, "epoch %d is over, this replica leads in %d", epoch, term)
	}
	return term, err
}

// storageError returns the error for a client whose read failed.
func storageError(err error) error {
	var corrupt *log.CorruptionError
	if errors.As(err, &corrupt) {
		return protocol.Errorf(kerr.CorruptMessage, "%v", err)
	}
	return protocol.Errorf(kerr.KafkaStorageError, "%v", err)
}

// clampInt is n as an int32's worth of bytes.
func clampInt(n int) int { return min(n, math.MaxInt32) }

func (p *Partition) String() string { return fmt.Sprintf("partition %s", p.identity) }
