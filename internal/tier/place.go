package tier

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier/manifest"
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

// fillTree writes an index last. So if the store has it, it has all below it.
func (p Place) fillTree(ctx context.Context, store objectstore.Store, root manifest.Ref, from int64, source Source, done func(int64)) error {
	_, err := p.Blob(root).Read(ctx, store, nil)
	if !objectstore.IsLost(err) {
		done(root.Bytes)
		return err
	}
	var encoded []byte
	var index *manifest.Index
	err = source(ctx, root, func(data []byte) (err error) {
		encoded = slices.Clone(data)
		index, err = root.DecodeIndex(data)
		return err
	})
	switch {
	case err != nil:
		return err
	case root.Level > 1:
		err = p.Fill(ctx, store, index.Refs, from, source, done)
	default:
		err = cmp.Or(wait.Each(index.Refs.After(from), uploadsAtOnce, func(r manifest.Ref) error {
			defer done(r.Bytes)
			return source(ctx, r, func(data []byte) error { return store.Put(ctx, p.Blob(r).Key, data) })
		})...)
	}
	if err != nil {
		return err
	}
	return store.Put(ctx, p.Blob(root).Key, encoded)
}
