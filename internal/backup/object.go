package backup

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

const dataDir = "data"

type blob = objectstore.Blob

func newBlob(name string, data []byte) blob {
	return objectstore.NewBlob(dataDir+"/"+name, objectstore.Hash(data), int64(len(data)))
}

func hashOf(data []byte) string { return fmt.Sprintf("%016x", objectstore.Hash(data)) }

// readBlob is [objectstore.Blob.Read] for an object that a backup names.
func readBlob(ctx context.Context, store objectstore.Store, b blob, buf []byte) ([]byte, error) {
	if !ownKey.MatchString(b.Key) {
		return nil, fmt.Errorf("the backup %w: it names an object %.100q of %d bytes", objectstore.ErrDamaged, b.Key, b.Bytes)
	}
	return b.Read(ctx, store, buf)
}

// read returns the checked and decrypted bytes of an object. It uses buf if that has room.
func (b *Backup) read(ctx context.Context, o blob, buf []byte) ([]byte, error) {
	data, err := readBlob(ctx, b.store, o, buf)
	if err != nil {
		return nil, err
	}
	if data, err = b.keys.open(data); err != nil {
		return nil, fmt.Errorf("decrypt object %s: %w", o.Key, err)
	}
	return data, nil
}

// object has all batches of a partition between two offsets.
type object struct {
	blob
	From int64 `json:"from"`
	End  int64 `json:"end"`
	// Last is the hash of the last batch's header, which has its offset, leader epoch, times and CRC.
	Last string `json:"last"`
}

// between returns the batches of data that have an offset from one up to, but not including, end.
func between(data []byte, from, end int64) ([]byte, error) {
	before, upTo := 0, 0
	err := log.EachBatch(data, func(h *record.Header, batch []byte) error {
		if h.BaseOffset < end {
			upTo += len(batch)
			if h.NextOffset() <= from {
				before = upTo
			}
		}
		return nil
	})
	return data[before:upTo], err
}

// storedBlobs returns the objects that a store has, and whether each can be read.
func storedBlobs(ctx context.Context, store objectstore.Store) (map[blob]bool, error) {
	list, err := store.List(ctx, dataDir)
	stored := make(map[blob]bool, len(list))
	for _, info := range list {
		stored[blob{Key: info.Key, Bytes: info.Bytes}] = !info.Archived
	}
	return stored, err
}
