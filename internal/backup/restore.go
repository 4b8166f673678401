package backup

import (
	"context"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// Restored is a data directory that was made of a backup.
type Restored struct {
	NodeID    int32  `json:"node"`
	ClusterID string `json:"cluster_id"`
	Replicas  int    `json:"replicas"`
	Bytes     int64  `json:"bytes"`
	Secured   bool   `json:"secured"` // it has users or ACLs
	// MarkedSecure is whether the directory was marked so that --secure=new secures it.
	MarkedSecure bool `json:"marked_secure"`
	// SecureAssumed is set if it was marked only because of its users or ACLs.
	SecureAssumed bool `json:"-"`
	// Reduced is how many topics have fewer replicas than in the original, because there are fewer nodes.
	Reduced int  `json:"topics_with_fewer_replicas"`
	Loss    Loss `json:"-"` // of the whole cluster
}

// Restore makes the data directory of one node. It changes nothing in the backup.
func (b *Backup) Restore(ctx context.Context, cfg node.RestoreConfig, progress *Progress) (*Restored, error) {
	if !slices.ContainsFunc(b.Parts, (*part).isTiered) { // all nodes must get the same metadata, whether they name a store or not
		cfg.Store = nil
	}
	hasUsers := b.image.NumACLs()+b.image.NumUsers() > 0
	cfg.Secure = hasUsers // if the backup has not recorded the fact, refusing clients is the safer mistake
	if b.Secure != nil {
		cfg.Secure = *b.Secure
	}
	plan, err := node.PlanRestore(cfg, b.image, b.ID)
	if err != nil {
		return nil, err
	}
	if err := b.checkTieredStore(ctx, cfg.Store); err != nil {
		return nil, err
	}
	r := &Restored{NodeID: cfg.NodeID, ClusterID: plan.Image.ClusterID(), Secured: hasUsers, MarkedSecure: cfg.Secure}
	r.SecureAssumed = cfg.Secure && b.Secure == nil
	if r.Loss, err = b.salvage(ctx, b.Parts, progress); err != nil {
		return nil, err
	}
	for id := range plan.Replicas {
		r.Replicas++
		r.Bytes += b.parts[backupwire.PartitionID(id)].bytes()
	}
	for t := range plan.Image.Topics() {
		if !t.Internal && mostReplicas(t) < mostReplicas(b.image.Topic(t.Name)) {
			r.Reduced++
		}
	}
	progress.Total.Add(r.Bytes)
	return r, plan.Write(ctx, func(ctx context.Context, id replication.GroupID, to *log.Builder) (*partition.State, uint64, error) {
		p := b.parts[backupwire.PartitionID(id)]
		state, err := p.state()
		if err == nil {
			err = b.restoreTiered(ctx, p, state, r.ClusterID, cfg.Store, progress)
		}
		filler := &holeFiller{Builder: to, state: state, gaps: p.Gaps, timestamp: b.Time.UnixMilli(), open: map[int64]record.Header{}}
		for i := 0; i < len(p.Segments) && err == nil; i++ {
			err = b.build(ctx, &p.Segments[i], state.LocalStart(), filler, progress)
		}
		return state, p.Term, err
	})
}

// mostReplicas returns a topic's number of replicas. Its partitions may differ, for example after a recovery.
func mostReplicas(t *cluster.Topic) int {
	most := 0
	for _, p := range t.Partitions {
		most = max(most, len(p.Wanted()))
	}
	return most
}

// bytes returns how much is read to restore a partition.
func (p *part) bytes() (n int64) {
	for _, b := range p.Tiered {
		n += b.Bytes
	}
	for _, s := range p.Segments {
		for _, o := range s.Objects {
			n += o.Bytes
		}
	}
	return n
}

// build writes one segment. The one with the log start begins at the batch that has it, unless it may have holes.
func (b *Backup) build(ctx context.Context, s *segment, logStart int64, to *holeFiller, progress *Progress) error {
	begun := s.Compacted || s.BaseOffset >= logStart
	if begun {
		if err := to.Begin(log.PinnedSegment(s.Segment)); err != nil {
			return err
		}
	}
	to.next = max(s.BaseOffset, logStart)
	err := b.readSegment(ctx, s, logStart, progress, func(batches []byte) error {
		if !begun {
			h, err := record.ParseHeader(batches)
			if err != nil {
				return err
			}
			if err := to.Begin(log.PinnedSegment{BaseOffset: min(h.BaseOffset, logStart)}); err != nil {
				return err
			}
			begun = true
		}
		return to.add(batches)
	})
	if err != nil {
		return err
	}
	return to.fillTo(s.EndOffset)
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// readSegment passes on the batches of a segment from an offset on, in pieces. They are valid during the call of use.
func (b *Backup) readSegment(ctx context.Context, s *segment, from int64, progress *Progress, use func(batches []byte) error) (err error) {
	buf := buffers.Get().(*[]byte)
	defer buffers.Put(buf)
	from = max(from, s.BaseOffset)
	for _, o := range s.Objects {
		if min(o.End, s.EndOffset) > from {
			if *buf, err = b.read(ctx, o.blob, *buf); err != nil {
				return err
			}
			batches, err := between(*buf, from, s.EndOffset)
			if err == nil {
				err = use(batches)
			}
			if err != nil {
				return err
			}
			from = o.End
		}
		progress.Done.Add(o.Bytes)
	}
	return nil
}
