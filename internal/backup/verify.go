package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

// readsAtOnce is how many objects Verify has in memory.
const readsAtOnce = 4

// Verified is a backup, and what keeps it from being restored.
type Verified struct {
	ID       string   `json:"id"`
	Problems []string `json:"problems"`
}

// Verify reads every byte of a backup, or of all if id is empty. It reads an object once, however many of them name it. The error says
// that the store could not be asked.
func Verify(ctx context.Context, store objectstore.Store, id string, progress *Progress) (all []Verified, _ error) {
	backups, err := List(ctx, store)
	if err != nil {
		return nil, err
	}
	backups = slices.DeleteFunc(backups, func(s *Summary) bool { return id != "" && s.ID != id })
	if len(backups) == 0 {
		return nil, noSuchBackup(store, id)
	}
	results := map[blob]error{}
	for _, s := range backups {
		v := Verified{ID: s.ID, Problems: []string{}}
		b, err := Open(ctx, store, s)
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

// verify reads the objects that have no result yet.
func (b *Backup) verify(ctx context.Context, v *Verified, results map[blob]error, progress *Progress) error {
	var unread []blob
	for _, o := range b.blobs {
		if _, known := results[o]; !known {
			unread, results[o] = append(unread, o), nil
			progress.Total.Add(o.Bytes)
		}
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	errs := wait.Each(unread, readsAtOnce, func(o blob) (err error) {
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		if *buf, err = readBlob(ctx, b.store, o, *buf); err != nil && !objectstore.IsLost(err) {
			fail(err)
		}
		progress.Done.Add(o.Bytes)
		return err
	})
	for i, o := range unread {
		results[o] = errs[i]
	}
	for p, o := range b.blobs {
		if err := results[o]; err != nil {
			v.Problems = append(v.Problems, fmt.Sprintf("backup %s, partition %s: %v", b.ID, b.nameOf(p), err))
		}
	}
	v.Problems = slices.Compact(v.Problems)
	return context.Cause(ctx)
}
