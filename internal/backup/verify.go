package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

// readsAtOnce is how many objects Verify has in memory.
const readsAtOnce = 4

// Verified is a backup, and what keeps it from being restored.
type Verified struct {
	ID         string   `json:"id"`
	Problems   []string `json:"problems"`
	Incomplete bool     `json:"incomplete,omitempty"` // it was made so, which is no Problem
	WrongKey   string   `json:"wrong_key,omitempty"`  // why none of the keys opens it
	Loss                // of an incomplete one, unless its key is missing
}

// Verify reads every byte of a backup, or of all if id is empty. It reads an object once, however many of them name it. The error says
// that the store could not be asked. Without keys it only checks the hashes of an encrypted backup.
func Verify(ctx context.Context, store objectstore.Store, id string, keys Identities, progress *Progress) (all []Verified, _ error) {
	backups, err := List(ctx, store)
	if err != nil {
		return nil, err
	}
	backups = slices.DeleteFunc(backups, func(s *Summary) bool { return id != "" && s.ID != id })
	if len(backups) == 0 {
		return nil, noSuchBackup(store, id)
	}
	progress.Warn(backups...)
	results := map[blob]error{}
	for _, s := range backups {
		v := Verified{ID: s.ID, Problems: []string{}, Incomplete: s.Incomplete}
		b, err := v.open(ctx, store, s, keys)
		if err == nil {
			err = b.verify(ctx, &v, results, progress)
		} else if s.Problem != "" || objectstore.IsLost(err) {
			v.Problems, err = append(v.Problems, err.Error()), nil
		}
		if err != nil {
			return nil, err
		}
		all = append(all, v)
	}
	return all, nil
}

// open reads only the list of objects if no key fits.
func (v *Verified) open(ctx context.Context, store objectstore.Store, s *Summary, keys Identities) (*Backup, error) {
	if len(s.Recipients) > 0 && len(keys) == 0 {
		return openList(ctx, store, s)
	}
	b, err := Open(ctx, store, s, keys)
	if errors.Is(err, errWrongKey) {
		v.WrongKey = err.Error()
		return openList(ctx, store, s)
	}
	if err == nil {
		v.Loss = b.lossOf(b.Parts)
	}
	return b, err
}

// verify reads the objects that have no result yet.
func (b *Backup) verify(ctx context.Context, v *Verified, results map[blob]error, progress *Progress) error {
	var unread []blob
	for _, o := range b.blobs {
		if _, known := results[o]; !known {
			unread, results[o] = append(unread, o), nil
		}
	}
	lost, err := findLost(ctx, b.store, unread, progress)
	maps.Copy(results, lost)
	for p, o := range b.blobs {
		if err := results[o]; err != nil {
			v.Problems = append(v.Problems, fmt.Sprintf("backup %s, partition %s: %v", b.ID, b.nameOf(p), err))
		}
	}
	v.Problems = slices.Compact(v.Problems)
	return err
}

// findLost reads objects, and returns why some are lost. The error says that the store could not be asked.
func findLost(ctx context.Context, store objectstore.Store, all []blob, progress *Progress) (map[blob]error, error) {
	for _, o := range all {
		progress.Total.Add(o.Bytes)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	errs := wait.Each(all, readsAtOnce, func(o blob) (err error) {
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		if *buf, err = readBlob(ctx, store, o, *buf); err != nil && !objectstore.IsLost(err) {
			fail(err)
		}
		progress.Done.Add(o.Bytes)
		return err
	})
	lost := map[blob]error{}
	for i, err := range errs {
		if objectstore.IsLost(err) {
			lost[all[i]] = err
		}
	}
	return lost, context.Cause(ctx)
}
