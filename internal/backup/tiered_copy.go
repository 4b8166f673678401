package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/partition"
)

// treeCopy copies the tiered objects of one partition.
type treeCopy struct {
	*copier
	p       *part
	state   *partition.State
	objects []*tieredObject // in the order of part.Tiered. One without a key was not copied
	copying sync.WaitGroup
}

// copyTiered copies the objects of a partition that the store lacks, and lists all of them.
func (c *copier) copyTiered(ctx context.Context, p *part) error {
	state, err := p.state()
	if err != nil {
		return err
	}
	t := &treeCopy{copier: c, p: p, state: state}
	roots := remoteRoots(state)
	c.progress.Total.Add(roots.Sum().Bytes)
	err = t.copyAll(ctx, roots)
	t.copying.Wait()
	for _, o := range t.objects {
		p.Tiered = append(p.Tiered, *o)
	}
	failed := func(o tieredObject) bool { return o.Key == "" }
	for i := range p.Tiered {
		o := &p.Tiered[i]
		o.Partial = o.Of.Level > 0 && (err != nil || slices.ContainsFunc(subtree(p.Tiered, i), failed))
	}
	p.Tiered = slices.DeleteFunc(p.Tiered, failed)
	return err
}

func (t *treeCopy) copyAll(ctx context.Context, refs manifest.Refs) error {
	for _, r := range refs.After(t.state.LogStart) {
		if t.reuse(r) {
			t.progress.Done.Add(r.Bytes)
			continue
		}
		o := &tieredObject{Of: idOf(r)}
		t.objects = append(t.objects, o)
		if plain := t.p.plainBlob(r); len(t.Recipients) == 0 && t.has(plain) { // of an older release, or of an interrupted run
			o.blob = plain
		}
		copyOne := t.copyIndex
		if r.Level == 0 {
			copyOne = t.beginCopy
		}
		if err := copyOne(ctx, r, o); err != nil {
			return err
		}
	}
	return nil
}

// reuse takes a whole tree from an earlier backup. That needs neither the brokers' store nor a secret key.
func (t *treeCopy) reuse(r manifest.Ref) bool {
	tree := slices.DeleteFunc(slices.Clone(t.earlierTrees[idOf(r)]), func(o tieredObject) bool { return o.Of.End <= t.state.LogStart })
	if len(tree) == 0 || slices.ContainsFunc(tree, func(o tieredObject) bool { return !t.has(o.blob) }) {
		return false
	}
	first := slices.IndexFunc(tree, func(o tieredObject) bool { return o.Of.Level == 0 })
	if first < 0 || tree[first].Of.From > max(r.From, t.state.LogStart) { // a restore has moved the log start back
		return false
	}
	for i := range tree {
		t.objects = append(t.objects, &tree[i])
	}
	return true
}

func (t *treeCopy) copyIndex(ctx context.Context, r manifest.Ref, o *tieredObject) (err error) {
	var data []byte
	if o.Key != "" {
		data, err = o.Read(ctx, t.store, nil)
	}
	if o.Key == "" || objectstore.IsLost(err) {
		data, err = t.copyRef(ctx, r, o)
	}
	if err != nil || o.Key == "" {
		return err
	}
	x, err := r.DecodeIndex(data)
	if err != nil {
		return err
	}
	return t.copyAll(ctx, x.Refs)
}

func (t *treeCopy) beginCopy(ctx context.Context, r manifest.Ref, o *tieredObject) error {
	defer t.progress.Done.Add(r.Bytes)
	if o.Key != "" {
		return nil
	}
	if err := cmp.Or(t.lock.check(), t.memory.Acquire(ctx, backupwire.MaxReadBytes)); err != nil {
		return err
	}
	t.copying.Go(func() {
		defer t.memory.Release(backupwire.MaxReadBytes)
		if _, err := t.copyRef(ctx, r, o); err != nil {
			t.fail(fmt.Errorf("copy %s: %w", t.cut.nameOf(t.p), err))
		}
	})
	return nil
}

// copyRef sets the blob of o, unless the object becomes a gap. It returns the object as the brokers have it.
func (t *treeCopy) copyRef(ctx context.Context, r manifest.Ref, o *tieredObject) ([]byte, error) {
	o.blob = blob{}
	data, err := t.download(ctx, r)
	if err != nil {
		return nil, t.leaveOut(t.p, tieredGap(t.state, r, err), err)
	}
	stored, err := t.Recipients.seal(data)
	if err != nil {
		return nil, err
	}
	b := t.nameBlob(t.p.objectName(r.From), stored)
	if err := t.put(ctx, b, stored); err != nil {
		return nil, err
	}
	o.blob = b
	return data, nil
}

// download asks the partition's node, so that this program needs no key for the brokers' store. It does not wait for
// a store that is down once for each object.
func (t *treeCopy) download(ctx context.Context, r manifest.Ref) ([]byte, error) {
	if failure, down := t.storeDown.Load(t.p.node); down {
		return nil, failure.(error)
	}
	call := backupwire.Call{Verb: backupwire.Download, Cut: t.cut.taken.ID, Of: t.p.PartitionID, Home: t.state.Manifest.Home, Object: r}
	a, err := askNode(ctx, t.cut.client, t.p.node, call)
	if errors.Is(err, kerr.KafkaStorageError) {
		t.storeDown.Store(t.p.node, err)
	}
	if err != nil {
		return nil, err
	}
	if err := t.p.plainBlob(r).Check(a.Batches); err != nil {
		return nil, passingError{err}
	}
	return a.Batches, nil
}
