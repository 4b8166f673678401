package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
)

// mostGarbage keeps the manifest small while deletions fail. Further expired objects stay among the roots.
const mostGarbage = 2 * manifest.Fanout

// round does all that is due for a replica. Only one runs at a time.
type round struct {
	*Replica
	Policy
	epoch   int32
	seen    manifest.Ref // the root that this round has found in the store
	lost    manifest.Ref // the first one that it has not found
	tookEnd bool         // it has uploaded from the active segment, which it would otherwise follow without end
}

// work repeats its steps while any of them gets on. A step that fails does not hold up the others.
func (k *round) work(ctx context.Context) {
	if !k.leads() {
		k.backlogSince.Store(0)
		k.report(ctx, k.dropLocal(ctx, k.Part.Manifest()))
		return
	}
	if err := k.adopt(ctx, k.Part.Manifest()); err != nil {
		k.report(ctx, err)
		return
	}
	steps := []func(context.Context, *manifest.Manifest) error{k.erase, k.retire, k.upload, k.raiseLocalStart, k.forgetLost, k.dropLocal, k.unfold, k.collect, k.watchLosses}
	for before := int64(-1); before < k.Part.Manifest().Version && k.leads() && ctx.Err() == nil; {
		before = k.Part.Manifest().Version
		var first error
		for _, step := range steps {
			first = cmp.Or(first, step(ctx, k.Part.Manifest()))
		}
		k.report(ctx, first)
	}
}

// report notes a result, unless the round was interrupted or has lost the lead.
func (k *round) report(ctx context.Context, err error) {
	if ctx.Err() == nil && !errors.Is(err, kerr.NotLeaderForPartition) {
		k.lastRound.set(k.Logger, err)
	}
}

func (k *round) leads() bool { return k.Part.Serving() && k.Part.LeaderEpoch() == k.epoch }

func (k *round) commit(ctx context.Context, next *manifest.Manifest) error {
	return k.Part.ReplaceManifest(ctx, k.epoch, next)
}

func (k *round) garbage(ref manifest.Ref, after time.Duration) manifest.Garbage {
	return manifest.Garbage{Ref: ref, Due: k.cfg.Clock.Now().Add(after).UnixMilli()}
}

// announce comes before anything is written.
func (k *round) announce(ctx context.Context) error {
	if err := k.claim(ctx); err != nil {
		return err
	}
	return k.Owner.Announce(ctx)
}

// adopt gives the copy of a cluster objects of its own. Until then it only reads the original's.
func (k *round) adopt(ctx context.Context, m *manifest.Manifest) error {
	if m.Version == 0 || m.Home == k.cfg.ClusterID {
		return nil
	}
	if err := k.announce(ctx); err != nil {
		return err
	}
	start := k.Part.LogStartOffset()
	next := m.Essential(k.cfg.ClusterID, start)
	original := func(ctx context.Context, ref manifest.Ref, use func([]byte) error) error {
		return k.Download(ctx, k.placeOf(m), ref, use)
	}
	if err := k.placeOf(next).Fill(ctx, k.store, next.Roots, start, original, func(int64) {}); err != nil {
		return fmt.Errorf("copy the objects of the original cluster; if that has deleted them, delete these records here too: %w", err)
	}
	return k.commit(ctx, next)
}

// erase deletes the records that are only in the store, but no unfinished job.
func (k *round) erase(ctx context.Context, m *manifest.Manifest) error {
	to := min(m.LocalStart, k.Owner.Unfinished())
	if !k.Erase || to <= k.Part.LogStartOffset() {
		return nil
	}
	result := make(chan error, 1)
	k.Part.DeleteRecords(to, func(_ int64, err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// retire makes garbage of the roots that no read needs any more, and of an upload that nobody will finish.
func (k *round) retire(ctx context.Context, m *manifest.Manifest) error {
	start, next := k.Part.LogStartOffset(), m.Next()
	erased := k.Erase && m.LocalStart <= start
	for len(next.Roots) > 0 && (erased || next.Roots[0].End <= start && len(next.Garbage) < mostGarbage) {
		next.Garbage, next.Roots = append(next.Garbage, k.garbage(next.Roots[0], k.DeleteDelay)), next.Roots[1:]
	}
	if m.Uploading != 0 && !k.continues(m) {
		next.Garbage, next.Uploading = append(next.Garbage, k.garbage(manifest.Ref{Dir: m.Uploading}, LateWrite)), 0
	}
	if len(next.Garbage) == len(m.Garbage) {
		return nil
	}
	return k.commit(ctx, next)
}

func (k *round) raiseLocalStart(ctx context.Context, m *manifest.Manifest) error {
	start := k.plan(k.Policy, m).localStart
	if start <= m.LocalStart {
		return nil
	}
	if err := k.checkStore(ctx, m); err != nil {
		return err
	}
	next := m.Next()
	next.LocalStart = start
	return k.commit(ctx, next)
}

func (k *round) dropLocal(ctx context.Context, m *manifest.Manifest) error {
	first := k.Part.Log().Segments()[0]
	if first.EndOffset > m.LocalStart || first.EndOffset == first.BaseOffset {
		return nil
	}
	err := k.checkStore(ctx, m)
	if err == nil {
		k.Part.DropLocal(m)
	}
	return err
}

// unfold replaces the first root by what its index lists, so that retention can go run by run without asking the store.
func (k *round) unfold(ctx context.Context, m *manifest.Manifest) error {
	if len(m.Roots) == 0 || m.Roots[0].Level == 1 || m.Roots[0].End <= k.Part.LogStartOffset() {
		return nil
	}
	x, err := k.downloadIndex(ctx, k.placeOf(m), m.Roots[0])
	if err != nil {
		return err
	}
	next := m.Next()
	next.Roots = slices.Concat(x.Refs, m.Roots[1:])
	next.Garbage = append(next.Garbage, k.garbage(manifest.Ref{Dir: m.Roots[0].Dir}, k.DeleteDelay))
	return k.commit(ctx, next)
}

// collect deletes the garbage that is due, unless a backup is reading the partition. Of the trees it takes one apart,
// the lowest first, so that the list stays short.
func (k *round) collect(ctx context.Context, m *manifest.Manifest) error {
	if k.Part.Log().Pinned() || !m.HasObjects() {
		return nil
	}
	if err := k.claim(ctx); err != nil { // also without garbage, so that a second owner learns it at once
		return err
	}
	next, tree := m.Next(), -1
	next.Garbage = nil
	for _, g := range m.Garbage {
		due := g.Due <= k.cfg.Clock.Now().UnixMilli() && k.cfg.Clock.MayDelete()
		if due && g.Level <= 1 {
			if err := k.store.DeleteAll(ctx, k.placeOf(m).dir(g.Dir)); err != nil {
				return err
			}
			continue
		}
		if due && (tree < 0 || g.Level < next.Garbage[tree].Level) {
			tree = len(next.Garbage)
		}
		next.Garbage = append(next.Garbage, g)
	}
	if tree < 0 && len(next.Garbage) == len(m.Garbage) {
		return nil
	}
	if tree >= 0 {
		if err := k.takeApart(ctx, next, tree); err != nil {
			return err
		}
	}
	return k.commit(ctx, next)
}

// takeApart adds what an index among the garbage lists. If the index is lost, those objects go with their topic.
func (k *round) takeApart(ctx context.Context, next *manifest.Manifest, i int) error {
	tree := next.Garbage[i].Ref
	next.Garbage[i].Ref = manifest.Ref{Dir: tree.Dir}
	x, err := k.downloadIndex(ctx, k.placeOf(next), tree)
	if objectstore.IsLost(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, ref := range x.Refs {
		next.Garbage = append(next.Garbage, manifest.Garbage{Ref: ref})
	}
	return nil
}
