package objectstore

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// maxBlobBytes is more than the largest batch has.
const maxBlobBytes = 1 << 30

// Blob names an object whose key ends with the hash of its bytes. So it never gets other contents, and damage shows.
type Blob struct {
	Key   string `json:"key"`
	Bytes int64  `json:"bytes"`
}

// Hash returns the hash of a Blob's bytes.
func Hash(data []byte) uint64 { return xxhash.Sum64(data) }

// NewBlob returns the Blob whose key begins with name.
func NewBlob(name string, hash uint64, bytes int64) Blob {
	return Blob{Key: fmt.Sprintf("%s-%016x", name, hash), Bytes: bytes}
}

// Read returns the checked bytes. It uses buf if that has room.
func (b Blob) Read(ctx context.Context, store Store, buf []byte) ([]byte, error) {
	if b.Bytes < 0 || b.Bytes > maxBlobBytes {
		return nil, fmt.Errorf("the list that names object %s %w: no object has %d bytes", b.Key, ErrDamaged, b.Bytes)
	}
	buf = slices.Grow(buf[:0], int(b.Bytes))[:b.Bytes]
	if err := store.Get(ctx, b.Key, buf); err != nil {
		return nil, err
	}
	return buf, b.Check(buf)
}

// Check returns an error that wraps ErrDamaged if data is not the object.
func (b Blob) Check(data []byte) error {
	if !strings.HasSuffix(b.Key, fmt.Sprintf("%016x", Hash(data))) {
		return fmt.Errorf("object %s %w: its bytes have another hash", b.Key, ErrDamaged)
	}
	return nil
}
