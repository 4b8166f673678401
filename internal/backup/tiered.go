package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/partition"
)

// A backup has its own copy of the objects that a tiered partition needs, byte for byte. So it survives the loss of the
// brokers' store, and brokers can delete there without asking which backups exist.

// tieredObject is such a copy.
type tieredObject struct {
	blob
	Of      tieredID `json:"of,omitzero"`       // zero in the formats before 3
	Partial bool     `json:"partial,omitempty"` // it is an index, and not all that it lists was copied
}

// tieredID names an object of tiered storage without the hash of its records. Dir is random, so no other partition has it.
type tieredID struct {
	Level int64  `json:"level"`
	Dir   uint64 `json:"dir"`
	From  int64  `json:"from"`
	End   int64  `json:"end"`
	Size  int64  `json:"size"` // an index from which a restore has left objects out has another
}

func idOf(r manifest.Ref) tieredID { return tieredID{r.Level, r.Dir, r.From, r.End, r.Size} }

// subtree returns an object of a list, with those below it.
func subtree(all []tieredObject, i int) []tieredObject {
	end := i + 1
	for end < len(all) && all[end].Of.Level < all[i].Of.Level && all[end].Of.From < all[i].Of.End {
		end++
	}
	return all[i:end]
}

func (p *part) indexTiered() {
	for _, o := range p.Tiered {
		if p.tiered == nil {
			p.tiered = map[tieredID]blob{}
		}
		o.Of.End = 0 // the end of a lost root may have been moved since
		p.tiered[o.Of] = o.blob
	}
}

// blobOf returns the backup's copy of an object, if it has one.
func (p *part) blobOf(r manifest.Ref) (_ blob, has bool) {
	if _, older := p.tiered[tieredID{}]; older {
		return p.plainBlob(r), true
	}
	r.End = 0
	b, has := p.tiered[idOf(r)]
	return b, has
}

func tieredGap(s *partition.State, r manifest.Ref, cause error) gap {
	return gap{max(r.From, s.LogStart), min(r.End, s.LocalStart()), cause.Error()}
}

// plainBlob returns the usual name of a copy that is not encrypted.
func (p *part) plainBlob(r manifest.Ref) blob {
	return objectstore.NewBlob(dataDir+"/"+p.objectName(r.From), r.Hash, r.Size)
}

func (p *part) objectName(from int64) string {
	return fmt.Sprintf("%x-%d-%d", p.Topic, p.Partition, from)
}

// remoteRoots returns the roots of the records that the segments do not have.
func remoteRoots(s *partition.State) manifest.Refs { return s.Manifest.Essential("", s.LogStart).Roots }

func (b *Backup) openIndex(ctx context.Context, p *part, r manifest.Ref) (x *manifest.Index, _ error) {
	err := b.source(p)(ctx, r, func(data []byte) (err error) {
		x, err = r.DecodeIndex(data)
		return err
	})
	return x, err
}

// source returns what reads the tiered objects of a partition from the backup.
func (b *Backup) source(p *part) tier.Source {
	return func(ctx context.Context, r manifest.Ref, use func([]byte) error) (err error) {
		if data := p.rewritten[r.Hash]; data != nil {
			return use(data)
		}
		stored, has := p.blobOf(r)
		if !has {
			return fmt.Errorf("the tiered object %w from backup %s", objectstore.ErrMissing, b.ID)
		}
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		if *buf, err = b.read(ctx, stored, *buf); err != nil {
			return err
		}
		if err := p.plainBlob(r).Check(*buf); err != nil {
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
	open := func(r manifest.Ref) (*manifest.Index, error) { return b.openIndex(ctx, p, r) }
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
		from = max(from, o.End) // records that were uploaded again are in two objects
		progress.Done.Add(o.Bytes)
	}
	return nil
}
