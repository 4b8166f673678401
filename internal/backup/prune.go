package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fanfold/fanfold/internal/objectstore"
)

// PruneOptions say which backups stay: all but Remove if that is set, and otherwise those that either rule keeps.
type PruneOptions struct {
	Keep   int           // the newest complete ones, and as many incomplete ones after the first of these; at least one always stays
	Within time.Duration // those that are at most so much older than the latest date, or than now if that is earlier
	Remove []string      // ids
	DryRun bool
}

// Pruned is what a prune has done, or would do.
type Pruned struct {
	Removed []string `json:"removed"`
	Kept    []string `json:"kept"`
	Objects int      `json:"removed_objects"`
	Bytes   int64    `json:"freed_bytes"`
}

// Prune removes backups, and the objects that no other backup names. It removes nothing unless the newest complete backup
// that stays has all its objects.
func Prune(ctx context.Context, store objectstore.Store, opts PruneOptions, progress *Progress) (*Pruned, error) {
	if _, err := Find(ctx, store, "", &Progress{}); err != nil { // nothing is written to a misspelt place
		return nil, err
	}
	l, err := takeLock(ctx, store, pruning)
	if err != nil {
		return nil, err
	}
	defer l.release()
	if met, err := l.meets(ctx, creating); err != nil {
		return nil, err
	} else if met {
		return nil, fmt.Errorf("a backup is being written to %s: prune when it has ended, or %v after it was killed", store, lockLapses)
	}
	kept, removed, err := opts.choose(ctx, store, progress)
	if err != nil {
		return nil, err
	}
	unused, err := unusedBlobs(ctx, store, kept)
	if err != nil {
		return nil, err
	}
	p := &Pruned{Removed: []string{}, Objects: len(unused)}
	var summaries []blob
	for _, s := range removed {
		p.Removed, summaries = append(p.Removed, s.ID), append(summaries, blob{Key: s.key()})
	}
	for _, s := range kept {
		p.Kept = append(p.Kept, s.ID)
	}
	for _, b := range unused {
		p.Bytes += b.Bytes
	}
	if opts.DryRun {
		return p, nil
	}
	progress.Total.Store(p.Bytes)
	if err := l.deleteAll(ctx, summaries, progress); err != nil { // first, so that each listed backup is whole
		return nil, err
	}
	if err := l.deleteAll(ctx, unused, progress); err != nil {
		return nil, err
	}
	return p, nil
}

func (o *PruneOptions) choose(ctx context.Context, store objectstore.Store, progress *Progress) (kept, removed []*Summary, _ error) {
	all, err := List(ctx, store)
	if err != nil {
		return nil, nil, err
	}
	for _, id := range o.Remove {
		if !slices.ContainsFunc(all, func(s *Summary) bool { return s.ID == id }) {
			return nil, nil, noSuchBackup(store, id)
		}
	}
	progress.Warn(all...)
	byRules := o.keeps(all, time.Now())
	for _, s := range all {
		stays := byRules[s]
		if len(o.Remove) > 0 {
			stays = !slices.Contains(o.Remove, s.ID)
		}
		if stays {
			kept = append(kept, s)
		} else {
			removed = append(removed, s)
		}
	}
	if len(kept) == 0 {
		return nil, nil, fmt.Errorf("that would leave no backup in %s: create another one first", store)
	}
	if newestComplete(kept) == nil && newestComplete(all) != nil {
		return nil, nil, fmt.Errorf("that would leave only incomplete backups in %s: create a complete one first", store)
	}
	return kept, removed, nil
}

// keeps returns the backups that Keep or Within asks for.
func (o *PruneOptions) keeps(all []*Summary, now time.Time) map[*Summary]bool {
	stays := map[*Summary]bool{}
	keep := max(o.Keep, 1)
	var complete, incomplete int
	var latest time.Time
	for _, s := range slices.Backward(all) {
		stays[s] = complete < keep && (!s.Incomplete || incomplete < keep)
		switch {
		case s.Incomplete:
			incomplete++
		case s.Sequence > 0 || !s.isFromFuture(now): // otherwise its place is not known
			complete++
		}
		if s.Time.After(latest) {
			latest = s.Time
		}
	}
	reached := false // all that were made after a backup within the time are within it, whatever their dates
	for _, s := range all {
		within := o.Within > 0 && earlier(latest, now).Sub(s.Time) <= o.Within
		reached = reached || within && !s.isFromFuture(now)
		stays[s] = stays[s] || within || reached
	}
	return stays
}

// unusedBlobs returns the objects that none of the kept backups names.
func unusedBlobs(ctx context.Context, store objectstore.Store, kept []*Summary) (unused []blob, _ error) {
	stored, err := storedBlobs(ctx, store)
	if err != nil {
		return nil, err
	}
	damaged, err := findLost(ctx, store, kept[len(kept)-1].doubted, &Progress{})
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	relied := cmp.Or(newestComplete(kept), kept[len(kept)-1])
	for _, s := range kept {
		b, err := openList(ctx, store, s)
		if err != nil {
			return nil, fmt.Errorf("nothing was removed, because a backup that should stay cannot be read (--remove %s removes it): %w", s.ID, err)
		}
		used[s.contentsAt.Key] = true
		for _, o := range b.blobs {
			if s == relied && (!stored[o] || damaged[o] != nil) {
				return nil, fmt.Errorf("nothing was removed, because the object %[2]s of the newest complete backup, %[1]s, is missing, damaged or archived: create another backup first", s.ID, o.Key)
			}
			used[o.Key] = true
		}
	}
	for b := range stored {
		if !used[b.Key] && ownKey.MatchString(b.Key) {
			unused = append(unused, b)
		}
	}
	return unused, nil
}

// deleteAll removes objects as long as the lock holds.
func (l *lock) deleteAll(ctx context.Context, blobs []blob, progress *Progress) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(requestsAtOnce)
	for _, b := range blobs {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, lockLapses/4) // no retry may come after the lock has lapsed
			defer cancel()
			if err := l.check(); err != nil {
				return err
			}
			defer progress.Done.Add(b.Bytes)
			return l.store.Delete(ctx, b.Key)
		})
	}
	return group.Wait()
}
