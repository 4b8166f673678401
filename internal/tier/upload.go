package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// mostAborted ends a run early, so that its index stays small.
const mostAborted = 10_000

// run is an upload that was begun. After a failure the next round goes on with it.
type run struct {
	epoch     int32
	dir       uint64
	from, end int64    // it may end before end
	folds     bool     // it is only an index, of the roots with these offsets
	written   sync.Map // of manifest.Ref, by their first offset
}

// continues reports whether this leader has begun the manifest's upload, and still needs it.
func (k *round) continues(m *manifest.Manifest) bool {
	r := k.run
	if r == nil || r.epoch != k.epoch || r.dir != m.Uploading || !k.Copy {
		return false
	}
	if r.folds {
		return m.Foldable() != nil
	}
	return r.from >= k.Part.LogStartOffset()
}

// upload writes one run, and commits it.
func (k *round) upload(ctx context.Context, m *manifest.Manifest) error {
	if m.Uploading == 0 {
		if err := k.beginRun(ctx, m); err != nil {
			return err
		}
		m = k.Part.Manifest()
	}
	if !k.continues(m) {
		return nil
	}
	next, index := m.Next(), &manifest.Index{Refs: m.Foldable()}
	end := m.End()
	if k.run.folds {
		next.Roots = next.Roots[:len(m.Roots)-len(index.Refs)]
	} else {
		var err error
		if index, end, err = k.writeObjects(ctx, k.placeOf(m)); !k.continues(m) {
			return nil // records were deleted meanwhile
		} else if err != nil {
			return err
		}
	}
	data, root := index.Encode(), index.Refs.Sum()
	root.Dir, root.Size, root.Hash, root.From, root.End = k.run.dir, int64(len(data)), objectstore.Hash(data), k.run.from, end
	if err := k.uploads.use(ctx, 0, func([]byte) error { return k.store.Put(ctx, k.placeOf(m).Blob(root).Key, data) }); err != nil {
		return err
	}
	if err := k.checkRun(ctx, k.placeOf(m), root, index); err != nil {
		return err
	}
	next.Roots, next.Uploading = append(next.Roots, root), 0
	return k.commit(ctx, next)
}

// checkRun makes sure that the cluster's store has all that was written. A mount may have been away meanwhile.
func (k *round) checkRun(ctx context.Context, at Place, root manifest.Ref, index *manifest.Index) error {
	listed, err := k.store.List(ctx, at.dir(root.Dir))
	if err != nil {
		return err
	}
	for _, ref := range append(manifest.Refs{root}, index.Refs...) {
		if ref.Dir == root.Dir && !isListed(listed, at.Blob(ref)) {
			k.run.written.Clear()
			return fmt.Errorf("%s does not list the object %s, which was just written", k.store, at.Blob(ref).Key)
		}
	}
	_, err = k.checkMark(ctx)
	return err
}

// beginRun commits the directory of the next run, if one is due.
func (k *round) beginRun(ctx context.Context, m *manifest.Manifest) error {
	p := k.plan(k.Policy, m)
	if len(p.due) == 0 || p.due[0].Active && k.tookEnd {
		k.backlogSince.Store(0)
		return nil
	}
	k.backlogSince.CompareAndSwap(0, k.cfg.Clock.Now().UnixMilli())
	r := &run{epoch: k.epoch, dir: rand.Uint64() | 1, from: p.from, end: p.due[0].EndOffset}
	if roots := m.Foldable(); roots != nil {
		r.folds, r.from = true, roots[0].From
	} else if r.end > k.Part.LastStableOffset() {
		return nil
	} else {
		k.tookEnd = k.tookEnd || p.due[0].Active
	}
	if err := k.checkStore(ctx, m); err != nil {
		return err
	}
	if err := k.announce(ctx); err != nil {
		return err
	}
	next := m.Next()
	next.Home, next.Uploading, k.run = k.cfg.ClusterID, r.dir, r
	return k.commit(ctx, next)
}

// writeObjects uploads the batches of the run side by side. It returns their index, and the offset at which the run ends.
func (k *round) writeObjects(ctx context.Context, at Place) (_ *manifest.Index, end int64, _ error) {
	index, refs, count := &manifest.Index{}, make(manifest.Refs, manifest.Fanout), 0
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(uploadsAtOnce)
	for end = k.run.from; end < k.run.end && count < len(refs) && len(index.Aborted) < mostAborted; count++ {
		got := k.Part.ReadBelow(end, k.run.end, objectBytes)
		if errors.Is(got.Err, kerr.CorruptMessage) {
			k.Owner.Doubt()
		}
		if err := cmp.Or(got.Err, ctx.Err()); err != nil {
			got.Records.Release()
			return nil, 0, cmp.Or(writes.Wait(), err)
		}
		if got.Records.Len() == 0 { // the rest was freed or compacted
			end = k.run.end
			break
		}
		end, index.Aborted = got.Records.EndOffset(), append(index.Aborted, got.Aborted...)
		ref := &refs[count]
		writes.Go(func() (err error) {
			defer got.Records.Release()
			*ref, err = k.writeObject(ctx, at, got.Records)
			return err
		})
	}
	slices.SortFunc(index.Aborted, byMarker)
	index.Refs, index.Aborted = refs[:count], slices.Compact(index.Aborted)
	return index, end, writes.Wait()
}

func (k *round) writeObject(ctx context.Context, at Place, records log.Range) (ref manifest.Ref, _ error) {
	if earlier, ok := k.run.written.Load(records.FromOffset()); ok && earlier.(manifest.Ref).End == records.EndOffset() {
		return earlier.(manifest.Ref), nil
	}
	err := k.uploads.use(ctx, int64(records.Len()), func(data []byte) (err error) {
		if !k.leads() { // it may have waited long, and its successor deletes the directory
			return kerr.NotLeaderForPartition
		}
		if n, err := records.ReadAt(data, 0); n < len(data) {
			return err
		}
		if ref, err = k.describe(k.run.dir, records.FromOffset(), records.EndOffset(), data); err != nil {
			k.Owner.Doubt()
			return fmt.Errorf("the records from offset %d on are damaged on this node: %w", ref.From, err)
		}
		return k.store.Put(ctx, at.Blob(ref).Key, data)
	})
	if err == nil {
		k.run.written.Store(ref.From, ref)
	}
	return ref, err
}

// describe checks the batches once more, because their object will be the only copy.
func (k *round) describe(dir uint64, from, end int64, data []byte) (manifest.Ref, error) {
	ref := manifest.Ref{
		Dir: dir, Size: int64(len(data)), Bytes: int64(len(data)), Hash: objectstore.Hash(data),
		From: from, FirstTime: -1, MaxTime: -1,
	}
	err := log.EachBatch(data, func(h *record.Header, batch []byte) error {
		if h.BaseOffset < ref.End || h.NextOffset() <= ref.From || h.NextOffset() > end {
			return fmt.Errorf("a batch has the offset %d", h.BaseOffset)
		}
		if ref.FirstTime < 0 {
			ref.FirstTime = log.LargestTimestamp(h)
		}
		ref.End, ref.MaxTime = h.NextOffset(), max(ref.MaxTime, log.LargestTimestamp(h))
		return record.CheckCRC(batch)
	})
	ref.Newest = ref.MaxTime
	if ref.MaxTime < 0 {
		ref.Newest = k.cfg.Clock.Now().UnixMilli()
	}
	return ref, err
}
