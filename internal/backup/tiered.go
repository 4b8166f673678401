package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/backup/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/internal/tier/manifest"
	"github.com/fanfold/fanfold/partition"
)

// A backup has its own copy of the objects that a tiered partition needs, byte for byte. So it survives the loss of the
// brokers' store, and brokers can delete there without asking which backups exist.

// blobOf returns the name in a backup of an object of tiered storage.
func (p *part) blobOf(r manifest.Ref) blob {
	return objectstore.NewBlob(dataDir+"/"+p.objectName(r.From), r.Hash, r.Size)
}

func (p *part) objectName(from int64) string {
	return fmt.Sprintf("%x-%d-%d", p.Topic, p.Partition, from)
}

// remoteRoots returns the roots of the records that the segments do not have.
func remoteRoots(s *partition.State) manifest.Refs { return s.Manifest.Essential("", s.LogStart).Roots }

// copyTiered copies the objects of a partition that the store lacks, and lists all of them.
func (c *copier) copyTiered(ctx context.Context, p *part) error {
	state, err := partition.ParseState(p.State)
	if err != nil {
		return err
	}
	roots := remoteRoots(state)
	c.progress.Total.Add(roots.Sum().Bytes)
	open := func(r manifest.Ref) (*manifest.Index, error) {
		p.Tiered = append(p.Tiered, p.blobOf(r))
		if c.stored[p.blobOf(r)] && !c.Full {
			if x, err := openIndex(ctx, c.store, p, r); !objectstore.IsLost(err) {
				return x, err
			}
		}
		data, err := c.copyRef(ctx, p, state.Manifest.Home, r)
		if err != nil {
			return nil, err
		}
		return r.DecodeIndex(data)
	}
	for o, err := range roots.Objects(state.LogStart, manifest.AnyTime, open) {
		if err == nil {
			p.Tiered = append(p.Tiered, p.blobOf(o.Ref))
			err = c.beginCopy(ctx, p, state.Manifest.Home, o.Ref)
		}
		if err != nil {
			return err
		}
		c.progress.Done.Add(o.Bytes)
	}
	return nil
}

func (c *copier) beginCopy(ctx context.Context, p *part, home string, r manifest.Ref) error {
	if c.stored[p.blobOf(r)] && !c.Full {
		return nil
	}
	if err := cmp.Or(c.lock.check(), c.memory.Acquire(ctx, backupwire.MaxReadBytes)); err != nil {
		return err
	}
	c.puts.Go(func() {
		defer c.memory.Release(backupwire.MaxReadBytes)
		if _, err := c.copyRef(ctx, p, home, r); err != nil {
			c.fail(fmt.Errorf("copy %s: %w", c.cut.nameOf(p), err))
		}
	})
	return nil
}

// copyRef gets the object from the partition's node, so that this program needs no key for the brokers' store.
func (c *copier) copyRef(ctx context.Context, p *part, home string, r manifest.Ref) ([]byte, error) {
	a, err := askNode(ctx, c.cut.client, p.node, backupwire.Call{Verb: backupwire.Download, Cut: c.cut.taken.ID, Of: p.PartitionID, Home: home, Object: r})
	if err != nil {
		return nil, err
	}
	if err := p.blobOf(r).Check(a.Batches); err != nil {
		return nil, passingError{err}
	}
	c.pace(ctx, r.Size)
	c.written.Add(r.Size)
	return a.Batches, c.store.Put(ctx, p.blobOf(r).Key, a.Batches)
}

func openIndex(ctx context.Context, store objectstore.Store, p *part, r manifest.Ref) (*manifest.Index, error) {
	data, err := p.blobOf(r).Read(ctx, store, nil)
	if err != nil {
		return nil, err
	}
	return r.DecodeIndex(data)
}

// source returns what reads the tiered objects of a partition from the backup.
func (b *Backup) source(p *part) tier.Source {
	return func(ctx context.Context, r manifest.Ref, use func([]byte) error) (err error) {
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		if *buf, err = p.blobOf(r).Read(ctx, b.store, *buf); err != nil {
			return err
		}
		return use(*buf)
	}
}

// checkTieredStore returns an error if the backup has tiered objects, and the store for them is missing or wrong.
func (b *Backup) checkTieredStore(ctx context.Context, store objectstore.Store) error {
	i := slices.IndexFunc(b.Parts, (*part).isTiered)
	if i < 0 {
		return nil
	}
	if store == nil {
		return fmt.Errorf("%s has records in tiered storage: name the new cluster's store with --remote-storage-url; it may be the original's, or file:///FOLDER", b.nameOf(b.Parts[i]))
	}
	_, err := store.List(ctx, locksDir) // some stores would create a misspelt bucket at the first write
	return err
}

func (p *part) isTiered() bool { return len(p.Tiered) > 0 }

// restoreTiered puts the objects of a partition into the new cluster's store, unless another of its nodes has done so.
func (b *Backup) restoreTiered(ctx context.Context, p *part, state *partition.State, clusterID string, to objectstore.Store, progress *Progress) error {
	if state.Manifest.Version == 0 {
		return nil
	}
	state.Manifest = state.Manifest.Essential(clusterID, state.LogStart)
	at := tier.Place{Cluster: clusterID, Topic: p.Topic, Partition: p.Partition}
	return at.Fill(ctx, to, state.Manifest.Roots, state.LogStart, b.source(p), func(bytes int64) { progress.Done.Add(bytes) })
}

// readTiered passes on the batches below the local start from an offset on, with the state that knows their transactions.
func (b *Backup) readTiered(ctx context.Context, p *part, state *partition.State, from int64, progress *Progress, use func(*partition.State, []byte) error) error {
	open := func(r manifest.Ref) (*manifest.Index, error) { return openIndex(ctx, b.store, p, r) }
	for o, err := range remoteRoots(state).Objects(from, manifest.AnyTime, open) {
		if err != nil || o.From >= state.LocalStart() {
			return err
		}
		err := b.source(p)(ctx, o.Ref, func(data []byte) error {
			batches, err := between(data, from, state.LocalStart())
			if err != nil {
				return err
			}
			return use(state.OfRun(o.Run), batches)
		})
		if err != nil {
			return err
		}
		progress.Done.Add(o.Bytes)
	}
	return nil
}
