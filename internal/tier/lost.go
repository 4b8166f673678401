package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// checkStore asks this node's store for the cluster's mark and the newest root. So a node with another bucket, or with a
// folder that is not shared or not mounted, neither adds to the log there nor drops its files.
func (k *round) checkStore(ctx context.Context, m *manifest.Manifest) error {
	roots := m.Roots.After(k.Part.LogStartOffset())
	if len(roots) > 0 && roots[len(roots)-1] == k.seen {
		return nil
	}
	sure, err := k.checkMark(ctx)
	if err != nil {
		return err
	}
	if len(roots) == 0 {
		return k.Usable(ctx)
	}
	last := roots[len(roots)-1]
	_, err = k.placeOf(m).Blob(last).Read(ctx, k.store, nil) // not in a lane: readers must not hold up uploads
	if objectstore.IsLost(err) && sure && m.Home == k.cfg.ClusterID && k.leads() {
		err = k.passLost(ctx, m, last, err)
	}
	if err != nil {
		return k.explain(last, err)
	}
	k.seen = last
	return nil
}

// passLost returns nil if the log can go on after the newest root, which the cluster's own store has lost.
func (k *round) passLost(ctx context.Context, m *manifest.Manifest, root manifest.Ref, loss error) error {
	if root.From < m.LocalStart {
		if err := k.rewriteIndex(ctx, m, root); !objectstore.IsLost(err) {
			return err
		}
		left, err := k.store.List(ctx, k.placeOf(m).dir(root.Dir))
		if err != nil {
			return err
		}
		if len(left) == 0 && k.cfg.Clock.Now().Sub(k.cfg.Use().lostAt()) > lossLasts && k.cfg.Clock.MayDelete() {
			return fmt.Errorf("uploads wait, because this may be an old copy of the object store (if it is not, run `fanfold cluster declare-store-lost`): %w", loss)
		}
	}
	if root.End > m.LocalStart {
		k.lost = cmp.Or(k.lost, root)
		return loss
	}
	k.missing = root
	return nil
}

// forgetLost has the records of a lost root uploaded again, as far as the disks still have them.
func (k *round) forgetLost(ctx context.Context, m *manifest.Manifest) error {
	last := len(m.Roots) - 1
	if last < 0 || m.Roots[last] != k.lost {
		return nil
	}
	if err := k.claim(ctx); err != nil {
		return err
	}
	next := m.Next()
	if k.lost.From < m.LocalStart {
		next.Roots[last].End = m.LocalStart // it stays, so that readers do not skip its records in silence
	} else {
		next.Roots = next.Roots[:last]
		next.Garbage = append(next.Garbage, k.garbage(k.lost, k.DeleteDelay))
	}
	k.run = nil
	return k.commit(ctx, next)
}

// watchLosses checks the newest root after a reader or a backup has missed an index. It reports a root that could
// not be written again until that is put back, or its records are deleted.
func (k *round) watchLosses(ctx context.Context, m *manifest.Manifest) error {
	if losses := k.lostIndexes.Load(); losses != k.seenLosses && len(m.Roots) > 0 && m.Roots[len(m.Roots)-1] != k.missing {
		k.seenLosses = losses
		if err := k.checkStore(ctx, m); err != nil {
			return err
		}
	}
	if reported := k.reported.Swap(nil); reported != nil {
		k.missing = cmp.Or(k.missing, *reported)
	}
	start := k.Part.LogStartOffset()
	if k.missing.End > start {
		if err := k.find(ctx, m, k.missing); err != nil {
			return err
		}
	}
	k.missing = manifest.Ref{}
	if lostAt := k.cfg.Use().lostAt(); !lostAt.Equal(k.foundSince) { // all roots must be found once after a store was lost
		for _, root := range m.Essential("", start).Roots.After(k.foundTo) {
			if err := k.find(ctx, m, root); err != nil {
				return err
			}
			k.foundTo = root.End
		}
		k.foundSince = lostAt
		k.foundTo = 0
	}
	return nil
}

func (k *round) find(ctx context.Context, m *manifest.Manifest, ref manifest.Ref) error {
	if _, err := k.placeOf(m).Blob(ref).Read(ctx, k.store, nil); err != nil {
		return k.explain(ref, err)
	}
	return nil
}

// ReportLost makes an object that a backup has missed a problem of its replica.
func (s *Service) ReportLost(at Place, ref manifest.Ref) {
	s.cfg.EachReplica(func(r *Replica) {
		if m := r.Part.Manifest(); r.placeOf(m) == at && ref.End <= m.End() {
			r.reported.Store(&ref)
			r.Tend()
		}
	})
}

// rewriteIndex works the newest index out from the objects of its run. Its hash proves that the result is the same. The
// error is one of objectstore.IsLost if it is not.
func (k *round) rewriteIndex(ctx context.Context, m *manifest.Manifest, root manifest.Ref) error {
	at := k.placeOf(m)
	refs, err := k.listRun(ctx, at, root)
	if err != nil {
		return err
	}
	found := aborts{open: map[int64]int64{}, byMarker: map[int64]protocol.AbortedTransaction{}}
	for i, ref := range refs {
		err := k.Download(ctx, at, ref, func(data []byte) (err error) {
			refs[i], err = k.describe(root.Dir, ref.From, root.End, data)
			if err = errors.Join(err, log.EachBatch(data, found.note)); err != nil {
				return fmt.Errorf("the run %w: %w", objectstore.ErrDamaged, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	k.addOverlapping(ctx, m, root, &found)
	index := manifest.Index{Refs: refs, Aborted: slices.SortedFunc(maps.Values(found.byMarker), byMarker)}
	data := index.Encode()
	if err := at.Blob(root).Check(data); err != nil {
		return err
	}
	k.Logger.Warn("tiered storage has lost an index, which is written again", "object", at.Blob(root).Key)
	return k.store.Put(ctx, at.Blob(root).Key, data)
}

// listRun returns the objects beside an index, with what their keys say.
func (k *round) listRun(ctx context.Context, at Place, root manifest.Ref) (refs manifest.Refs, _ error) {
	listed, err := k.store.List(ctx, at.dir(root.Dir))
	for _, o := range listed {
		ref := manifest.Ref{Dir: root.Dir, Size: o.Bytes}
		if _, err := fmt.Sscanf(path.Base(o.Key), "%d-%x", &ref.From, &ref.Hash); err == nil && ref.Hash != root.Hash {
			refs = append(refs, ref)
		}
	}
	slices.SortFunc(refs, func(a, b manifest.Ref) int { return cmp.Compare(a.From, b.From) })
	return refs, err
}

// aborts finds the aborted transactions in the batches of a run.
type aborts struct {
	open     map[int64]int64 // the first offset, by producer
	byMarker map[int64]protocol.AbortedTransaction
}

func (a *aborts) note(h *record.Header, batch []byte) error {
	first, open := a.open[h.ProducerID]
	if !h.IsControl() {
		if h.IsTransactional() && !open {
			a.open[h.ProducerID] = h.BaseOffset
		}
		return nil
	}
	delete(a.open, h.ProducerID)
	if marker, ok := record.ParseMarker(h, batch[record.HeaderBytes:]); ok && open && !marker.Commit {
		a.byMarker[h.BaseOffset] = protocol.AbortedTransaction{ProducerID: h.ProducerID, FirstOffset: first, LastOffset: h.BaseOffset}
	}
	return nil
}

// addOverlapping adds the transactions that begin in the run before, or end on the disk. If it misses one, the hash shows that.
func (k *round) addOverlapping(ctx context.Context, m *manifest.Manifest, root manifest.Ref, found *aborts) {
	later := k.Part.ReadBelow(root.End, k.Part.LastStableOffset(), 1)
	later.Records.Release()
	others := slices.Clone(later.Aborted)
	for before, err := range m.Roots[:len(m.Roots)-1].Objects(root.From-1, manifest.AnyTime, k.opener(ctx, m)) {
		if err == nil {
			others = append(others, before.Run.Aborted...)
		}
	}
	for _, a := range others {
		if a.FirstOffset < root.End && a.LastOffset >= root.From {
			found.byMarker[a.LastOffset] = a
		}
	}
}

func byMarker(a, b protocol.AbortedTransaction) int { return cmp.Compare(a.LastOffset, b.LastOffset) }
