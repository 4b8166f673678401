package tier

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

// Place is where a store has the objects of a partition.
type Place struct {
	Cluster   string
	Topic     [16]byte
	Partition int32
}

func clusterDir(id string) string { return "tiered/" + url.PathEscape(id) }

func (p Place) topicDir() string { return fmt.Sprintf("%s/%x", clusterDir(p.Cluster), p.Topic) }

func (p Place) dir(id uint64) string {
	return fmt.Sprintf("%s/%d-%016x", p.topicDir(), p.Partition, id)
}

// Blob names an object at the place.
func (p Place) Blob(r manifest.Ref) objectstore.Blob {
	return objectstore.NewBlob(fmt.Sprintf("%s/%d", p.dir(r.Dir), r.From), r.Hash, r.Size)
}

// Source passes the checked bytes of an object to use. They are valid during that call.
type Source func(ctx context.Context, r manifest.Ref, use func([]byte) error) error

// Fill copies objects to the place, with those below them from an offset on. It leaves out what is there already, so a
// repeated call goes on where the last one ended. done is told the bytes of the batches.
func (p Place) Fill(ctx context.Context, store objectstore.Store, roots manifest.Refs, from int64, source Source, done func(bytes int64)) error {
	for _, root := range roots.After(from) {
		if err := p.fillTree(ctx, store, root, from, source, done); err != nil {
			return err
		}
	}
	return nil
}

// fillTree writes an index last. It looks below one that is there too, because the store may have lost or archived objects since.
func (p Place) fillTree(ctx context.Context, store objectstore.Store, root manifest.Ref, from int64, source Source, done func(int64)) error {
	encoded, err := p.Blob(root).Read(ctx, store, nil)
	there := err == nil
	if objectstore.IsLost(err) {
		err = source(ctx, root, func(data []byte) error {
			encoded = slices.Clone(data)
			return nil
		})
	}
	if err != nil {
		return err
	}
	index, err := root.DecodeIndex(encoded)
	switch {
	case err != nil:
	case root.Level > 1:
		err = p.Fill(ctx, store, index.Refs, from, source, done)
	default:
		err = p.fillRun(ctx, store, root.Dir, index.Refs.After(from), source, done)
	}
	if err != nil || there {
		return err
	}
	return store.Put(ctx, p.Blob(root).Key, encoded)
}

func (p Place) fillRun(ctx context.Context, store objectstore.Store, dir uint64, refs manifest.Refs, source Source, done func(int64)) error {
	listed, err := store.List(ctx, p.dir(dir))
	if err != nil {
		return err
	}
	return cmp.Or(wait.Each(refs, uploadsAtOnce, func(r manifest.Ref) error {
		defer done(r.Bytes)
		if isListed(listed, p.Blob(r)) {
			return nil
		}
		return source(ctx, r, func(data []byte) error { return store.Put(ctx, p.Blob(r).Key, data) })
	})...)
}

// isListed reports whether a listing has an object that can be read.
func isListed(listed []objectstore.Info, b objectstore.Blob) bool {
	return slices.ContainsFunc(listed, func(o objectstore.Info) bool { return o.Key == b.Key && o.Bytes == b.Bytes && !o.Archived })
}
