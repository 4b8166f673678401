package backup

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/internal/tier/manifest"
)

// Repaired says what RepairStore has found.
type Repaired struct {
	Checked int `json:"checked_objects"`
	PutBack int `json:"put_back_objects"`
	Loss        // what neither the store nor the backup has
}

// RepairStore reads all tiered objects that the running cluster needs, or those of one topic, and puts back the
// ones that its store has lost. A cut tells which these are, so nothing comes back that was deleted since the backup.
func (b *Backup) RepairStore(ctx context.Context, c *admin.Client, store objectstore.Store, topic string, progress *Progress) (*Repaired, error) {
	k, err := takeCut(ctx, c, 0, true)
	if err != nil {
		return nil, fmt.Errorf("ask the cluster for its objects: %w", err)
	}
	ctx, stop := k.kept(ctx) // so that retention deletes no object meanwhile
	defer k.end()
	defer stop()
	if topic != "" && k.image.Topic(topic) == nil {
		return nil, fmt.Errorf("the cluster has no topic %q", topic)
	}
	if err := tier.CheckUsedBy(ctx, store, k.image.ClusterID()); err != nil {
		return nil, err
	}
	r := &repair{from: b, store: store, progress: progress}
	var parts []*part
	for _, p := range k.Parts {
		if topic == "" || k.image.TopicByID(p.Topic).Name == topic {
			parts = append(parts, p)
			if err := r.repairPart(ctx, p); err != nil {
				return nil, fmt.Errorf("%s: %w", k.nameOf(p), err)
			}
		}
	}
	r.Missing = k.lossOf(parts).Missing
	return &r.Repaired, nil
}

// repair is one call of RepairStore.
type repair struct {
	Repaired
	from     *Backup
	store    objectstore.Store
	progress *Progress
	buf      []byte
}

func (r *repair) repairPart(ctx context.Context, p *part) error {
	state, err := p.state()
	if err != nil {
		return err
	}
	at := tier.Place{Cluster: state.Manifest.Home, Topic: p.Topic, Partition: p.Partition}
	mend := func(ref manifest.Ref) (*manifest.Index, error) {
		err := r.repairObject(ctx, at.Blob(ref), r.from.parts[p.PartitionID], ref)
		switch {
		case objectstore.IsLost(err):
			p.Gaps = append(p.Gaps, tieredGap(state, ref, err))
			return &manifest.Index{}, nil
		case err != nil || ref.Level == 0:
			return nil, err
		}
		return ref.DecodeIndex(r.buf)
	}
	roots := remoteRoots(state)
	r.progress.Total.Add(roots.Sum().Bytes)
	for o, err := range roots.Objects(state.LogStart, manifest.AnyTime, mend) {
		if err == nil {
			_, err = mend(o.Ref)
		}
		if err != nil {
			return err
		}
		r.progress.Done.Add(o.Bytes)
	}
	p.joinGaps()
	return nil
}

// repairObject leaves the object in r.buf. saved is its partition in the backup, or nil.
func (r *repair) repairObject(ctx context.Context, o blob, saved *part, ref manifest.Ref) (err error) {
	r.Checked++
	if r.buf, err = o.Read(ctx, r.store, r.buf); !objectstore.IsLost(err) || saved == nil {
		return err
	}
	r.buf = r.buf[:0]
	err = r.from.source(saved)(ctx, ref, func(data []byte) error {
		r.buf = append(r.buf, data...)
		return nil
	})
	if objectstore.IsLost(err) && ref.Level == 0 && r.readLocal(ctx, saved, ref) == nil && o.Check(r.buf) == nil {
		err = nil
	}
	if err != nil {
		return err
	}
	r.PutBack++
	return r.store.Put(ctx, o.Key, r.buf)
}

// readLocal is for records that were still on the disks at the time of the backup. Their batches are the same.
func (r *repair) readLocal(ctx context.Context, saved *part, ref manifest.Ref) error {
	for _, s := range saved.Segments {
		s.EndOffset = min(s.EndOffset, ref.End)
		err := r.from.readSegment(ctx, &s, ref.From, &Progress{}, func(batches []byte) error {
			r.buf = append(r.buf, batches...)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
