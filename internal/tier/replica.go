package tier

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
)

// Policy is what a topic's configs say about tiering.
type Policy struct {
	Copy                    bool  // segments are uploaded, and dropped by local retention
	Erase                   bool  // tiering was turned off, with the consent to delete
	Late                    bool  // only what can be dropped is uploaded, because most records are deleted before
	LocalMillis, LocalBytes int64 // −1: no limit
	DeleteDelay             time.Duration
}

// PolicyOf returns the Policy of a topic.
func PolicyOf(c *configs.TopicConfig) Policy {
	p := Policy{
		Copy: c.RemoteStorage && !c.RemoteLogCopyDisable && !c.CleanupCompact, Erase: !c.RemoteStorage && c.RemoteLogDeleteOnDisable,
		Late: c.DeleteFinished, DeleteDelay: units.Millis(c.FileDeleteDelayMillis),
	}
	p.LocalMillis, p.LocalBytes = c.LocalRetention()
	return p
}

// Owner is what a replica needs from its node.
type Owner interface {
	// Announce notes in the metadata that the topic has objects, so that they are deleted after it.
	Announce(ctx context.Context) error
	// Unfinished returns the first record that a queue may not have finished, or math.MaxInt64.
	Unfinished() int64
	// Doubt says that the replica's files are damaged.
	Doubt()
}

// ReplicaConfig names a replica.
type ReplicaConfig struct {
	Topic     [16]byte
	Partition int32
	Part      *partition.Partition
	Owner     Owner
	Logger    *slog.Logger
}

// Replica is the tiering of one replica. Without work it has no goroutine and no timer.
type Replica struct {
	*Service
	ReplicaConfig

	run          *run                         // that is begun; the round owns it
	missing      manifest.Ref                 // likewise; a lost root after which the log has gone on
	foundSince   time.Time                    // likewise; the loss of a store after which all roots were found
	foundTo      int64                        // likewise; how far that has got
	seenLosses   int64                        // likewise; of Service.lostIndexes
	reported     atomic.Pointer[manifest.Ref] // by ReportLost
	lastRound    trouble
	backlogSince atomic.Int64 // when this leader last had no backlog, in milliseconds; 0: it has none
	readsAhead   atomic.Bool
	aheadFrom    atomic.Int64

	mu struct {
		sync.Mutex
		policy    Policy
		interrupt context.CancelFunc // of the round; nil: none runs
		demands   map[int64]*demand  // by offset
	}
}

// NewReplica makes itself the partition's Remote.
func (s *Service) NewReplica(cfg ReplicaConfig, p Policy) *Replica {
	r := &Replica{Service: s, ReplicaConfig: cfg}
	r.mu.policy, r.mu.demands = p, map[int64]*demand{}
	cfg.Part.SetRemote(r)
	return r
}

func (r *Replica) placeOf(m *manifest.Manifest) Place { return Place{m.Home, r.Topic, r.Partition} }

// SetPolicy takes effect at once, also if a round waits for the store.
func (r *Replica) SetPolicy(p Policy) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p == r.mu.policy {
		return
	}
	r.mu.policy = p
	if r.mu.interrupt != nil {
		r.mu.interrupt()
	}
	r.beginRound()
}

// Tend begins a round of uploads, drops and deletions, unless one runs. Call it at intervals.
func (r *Replica) Tend() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.beginRound()
}

// beginRound is Tend for a caller that holds mu.
func (r *Replica) beginRound() {
	if r.mu.interrupt != nil || r.Part.Log() == nil || !r.mu.policy.Copy && !r.Part.Manifest().HasObjects() {
		return
	}
	ctx, cancel := context.WithCancel(r.ctx)
	r.mu.interrupt = cancel
	k := &round{Replica: r, Policy: r.mu.policy, epoch: r.Part.LeaderEpoch()}
	r.tasks.Go(func() {
		defer cancel()
		k.work(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.interrupt = nil
		if r.mu.policy != k.Policy {
			r.beginRound()
		}
	})
}

var errCompacted = errors.New("nothing is uploaded, because the brokers' log.cleanup.policy has become compact: give the topic cleanup.policy=delete")

// Status returns nil if the partition is not tiered. A follower tells only its problem. It reads no file, and does not ask the store.
func (r *Replica) Status() *tierwire.Status {
	m := r.Part.Manifest()
	if r.Part.Log() == nil || !r.Part.Config().Tiered && !m.HasObjects() {
		return nil
	}
	r.mu.Lock()
	policy, problem := r.mu.policy, r.lastRound.get()
	r.forgetFailures()
	for _, d := range r.mu.demands {
		problem = cmp.Or(problem, d.cause)
	}
	r.mu.Unlock()
	if c := r.Part.Config(); c.Tiered && c.Compact {
		problem = errCompacted
	}
	s := &tierwire.Status{}
	if problem = cmp.Or(r.unmarked.get(), problem, r.Problem()); problem != nil {
		s.Problem = problem.Error()
	}
	if !r.Part.Serving() {
		return s
	}
	p := r.plan(policy, m)
	s.LocalStart, s.UploadedEnd, s.StoredBytes = r.Part.LocalStartOffset(), p.from, m.Roots.After(r.Part.LogStartOffset()).Sum().Bytes
	s.UnfinishedBytes = p.unfinishedBytes
	if stable := r.Part.LastStableOffset(); len(p.due) > 0 {
		s.OpenTransaction = stable < min(p.due[0].EndOffset, r.Part.HighWatermark())
	}
	for _, due := range p.due {
		waiting := float64(due.EndOffset-max(due.BaseOffset, p.from)) / float64(due.EndOffset-due.BaseOffset)
		s.BacklogBytes += int64(waiting * float64(due.Bytes))
	}
	if since := r.backlogSince.Load(); since != 0 && len(p.due) > 0 {
		s.BacklogMillis = max(0, r.cfg.Clock.Now().UnixMilli()-since)
	}
	return s
}

// plan says what a leader should do with its segments.
type plan struct {
	from            int64             // the first offset to upload
	due             []log.SegmentInfo // for an upload, once their transactions have ended
	localStart      int64             // that local retention asks for, as far as that is allowed
	unfinishedBytes int64
}

// plan takes the active segment too if local retention has reached it. DropLocal seals it.
func (r *Replica) plan(policy Policy, m *manifest.Manifest) plan {
	p := plan{from: max(m.End(), m.LocalStart, r.Part.LogStartOffset())}
	if !policy.Copy {
		return p
	}
	start := r.Part.LocalStartOffset()
	segments := slices.DeleteFunc(r.Part.Log().Segments(), func(s log.SegmentInfo) bool { return s.EndOffset <= start })
	for i, s := range segments {
		if s.MaxTimestamp > r.cfg.Clock.Now().UnixMilli() { // one such record would keep all later ones on the disk
			segments[i].MaxTimestamp = s.Modified.UnixMilli()
		}
	}
	expired, unfinished := r.Part.RetainedBy(segments, policy.LocalMillis, policy.LocalBytes), r.Owner.Unfinished()
	for _, s := range segments {
		mayGo := s.EndOffset <= min(expired, unfinished)
		if s.EndOffset > p.from && s.EndOffset > s.BaseOffset && (mayGo || !s.Active && !policy.Late) {
			p.due = append(p.due, s)
		}
		if mayGo && s.EndOffset <= m.End() {
			p.localStart = s.EndOffset
		}
		if !mayGo && s.EndOffset <= expired {
			p.unfinishedBytes += s.Bytes
		}
	}
	return p
}
