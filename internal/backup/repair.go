package backup

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier"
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
	id := k.image.ClusterID()
	if err := tier.CheckUsedBy(ctx, store, id, node.StoreUseOf(k.image, id).Mark); err != nil {
		return nil, err
	}
	r := &repair{from: b, cut: k, store: store, progress: progress}
	var parts []*part
	for _, p := range k.Parts {
		t := k.image.TopicByID(p.Topic)
		if p.hasGaps() && t.Configs["remote.storage.enable"] == "" { // it has no leader, and no objects either
			continue
		}
		if topic == "" || t.Name == topic {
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
	cut      *cut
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
		err := r.repairObject(ctx, p, at, ref)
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

// repairObject leaves the object in r.buf.
func (r *repair) repairObject(ctx context.Context, p *part, at tier.Place, ref manifest.Ref) (err error) {
	o := at.Blob(ref)
	saved := r.from.parts[p.PartitionID]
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
	if err := r.store.Put(ctx, o.Key, r.buf); err != nil {
		return err
	}
	r.PutBack++
	call := backupwire.Call{Verb: backupwire.Download, Cut: r.cut.taken.ID, Of: p.PartitionID, Home: at.Cluster, Object: ref}
	if _, err := askNode(ctx, r.cut.client, p.node, call); err != nil {
		return fmt.Errorf("the node cannot read %s, which was just put back; name the nodes' own store, and give a folder's files to their user: %w", o.Key, err)
	}
	return nil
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
