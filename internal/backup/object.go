package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/protocol/record"
)

const dataDir = "data"

// blob names an object by its contents.
type blob struct {
	Key   string `json:"key"`
	Bytes int64  `json:"bytes"`
}

func newBlob(name string, data []byte) blob {
	return blob{Key: dataDir + "/" + name + "-" + hashOf(data), Bytes: int64(len(data))}
}

func hashOf(data []byte) string { return fmt.Sprintf("%016x", xxhash.Sum64(data)) }

// read returns the checked bytes. It uses buf if that has room.
func (b blob) read(ctx context.Context, store objectstore.Store, buf []byte) ([]byte, error) {
	if !ownKey.MatchString(b.Key) || b.Bytes < 0 || b.Bytes > record.MaxBytes {
		return nil, fmt.Errorf("the backup %w: it names an object %.100q of %d bytes", objectstore.ErrDamaged, b.Key, b.Bytes)
	}
	buf = slices.Grow(buf[:0], int(b.Bytes))[:b.Bytes]
	if err := store.Get(ctx, b.Key, buf); err != nil {
		return nil, err
	}
	if !strings.HasSuffix(b.Key, hashOf(buf)) {
		return nil, fmt.Errorf("object %s %w: its bytes have another hash", b.Key, objectstore.ErrDamaged)
	}
	return buf, nil
}

// object has all batches of a partition between two offsets.
type object struct {
	blob
	From int64 `json:"from"`
	End  int64 `json:"end"`
	// Last is the hash of the last batch's header, which has its offset, leader epoch, times and CRC.
	Last string `json:"last"`
}

// eachBatch calls visit for each batch in data, until it returns an error.
func eachBatch(data []byte, visit func(h *record.Header, batch []byte) error) (err error) {
	var h record.Header
	for len(data) > 0 {
		if h, err = record.ParseHeader(data); err != nil {
			return err
		}
		if h.Bytes() > len(data) {
			return fmt.Errorf("the batch at offset %d is cut short", h.BaseOffset)
		}
		if err := visit(&h, data[:h.Bytes()]); err != nil {
			return err
		}
		data = data[h.Bytes():]
	}
	return nil
}

// between returns the batches of data that have an offset from one up to, but not including, end.
func between(data []byte, from, end int64) ([]byte, error) {
	before, upTo := 0, 0
	err := eachBatch(data, func(h *record.Header, batch []byte) error {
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

// storedBlobs returns the objects that a store has.
func storedBlobs(ctx context.Context, store objectstore.Store) (map[blob]bool, error) {
	list, err := store.List(ctx, dataDir)
	stored := make(map[blob]bool, len(list))
	for _, info := range list {
		stored[blob{info.Key, info.Bytes}] = true
	}
	return stored, err
}
