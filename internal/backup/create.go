package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

// copyAttempts is how often a backup begins with a new cut because a node has failed. It keeps what it has copied.
const copyAttempts = 8

// attemptsBeforeGaps is how many of them may end at unreadable records before those are left out.
const attemptsBeforeGaps = 3

// CreateOptions say how a backup is made. The zero value adds what is new, as fast as it can.
type CreateOptions struct {
	Full           bool          // write all objects again, and trust none that the store has
	NewCluster     bool          // the store's newest backup may be of another cluster
	BytesPerSecond int64         // limits what is read from the nodes
	MaxPause       time.Duration // how long writers may wait for the cut
	AllowGaps      bool          // make an incomplete backup if some records cannot be had
	Recipients     Recipients
	Unencrypted    bool // there may be no Recipients although the newest backup has some
}

// Created is a backup that was just made.
type Created struct {
	*Summary
	HeldMillis int64 `json:"held_ms"` // how long writers have waited for the cut
	Loss
}

// creation is one call of Create.
type creation struct {
	CreateOptions
	client   *admin.Client
	store    objectstore.Store
	progress *Progress
	lock     *lock

	newest       *Summary                             // nil: the store has no backup
	earlier      map[backupwire.PartitionID][]segment // whose objects may serve again
	earlierTrees map[tieredID][]tieredObject          // likewise
	damaged      map[blob]error                       // those of them that must not
	checkedTo    string                               // see Summary

	added         int64
	unreadable    int         // attempts that have ended at such records
	noOverwriting atomic.Bool // the store has refused that
}

// Create writes a backup of the whole cluster. The client must take answers as large as a batch can be.
func Create(ctx context.Context, client *admin.Client, store objectstore.Store, opts CreateOptions, progress *Progress) (*Created, error) {
	if _, err := store.List(ctx, locksDir); err != nil { // some stores would create a misspelt bucket at the first write
		return nil, err
	}
	lock, err := takeLock(ctx, store, creating)
	if err != nil {
		return nil, err
	}
	defer lock.release()
	c := &creation{CreateOptions: opts, client: client, store: store, progress: progress, lock: lock, earlier: map[backupwire.PartitionID][]segment{}}
	c.earlierTrees = map[tieredID][]tieredObject{}
	if err := c.awaitPrune(ctx); err != nil {
		return nil, err
	}
	if err := c.readBase(ctx); err != nil {
		return nil, err
	}
	k, err := c.copyACut(ctx)
	if err != nil {
		return nil, err
	}
	s, err := c.finish(ctx, k)
	if err != nil {
		return nil, err
	}
	made := &Created{s, k.taken.Held.Milliseconds(), k.lossOf(k.Parts)}
	if s.Incomplete {
		return made, nil
	}
	if err := insist(ctx, client, backupwire.Call{Verb: backupwire.Done, Time: earlier(s.Time, time.Now())}, func(*backupwire.Answer) error { return nil }); err != nil {
		progress.note("the backup is complete, but the cluster could not record its time for the metric: %v", err)
	}
	return made, nil
}

func (c *creation) awaitPrune(ctx context.Context) error {
	for first := true; ; first = false {
		if met, err := c.lock.meets(ctx, pruning); !met {
			return err
		}
		if first {
			c.progress.note("waiting for a prune of %s to end; if that was killed, this takes %v", c.store, lockLapses)
		}
		wait.For(ctx, time.Second)
	}
}

// copyACut returns a cut whose batches are all in the store.
func (c *creation) copyACut(ctx context.Context) (*cut, error) {
	for attempt := 1; ; attempt++ {
		k, err := takeCut(ctx, c.client, c.MaxPause, c.AllowGaps)
		if err != nil {
			return nil, fmt.Errorf("take a snapshot of the cluster: %w", err)
		}
		if err = c.checkCluster(k.image.ClusterID()); err == nil {
			err = c.copy(ctx, k)
		}
		k.end()
		if !isPassing(err) || attempt == copyAttempts || ctx.Err() != nil {
			return k, err
		}
		c.progress.note("%v; taking a new snapshot", err)
		if isUnreadable(err) {
			c.unreadable++
		}
		for _, p := range k.Parts {
			c.buildOn(p, false)
		}
		wait.For(ctx, retryBackoff.Pause(attempt))
	}
}

// lastEnd returns the offset up to which segments have their objects.
func lastEnd(segments []segment) int64 {
	for _, s := range slices.Backward(segments) {
		if n := len(s.Objects); n > 0 {
			return s.Objects[n-1].End
		}
	}
	return 0
}

// checkCluster keeps an empty or wrong cluster from becoming the newest backup, after which a prune would remove the good ones.
func (c *creation) checkCluster(id string) error {
	if c.newest == nil || c.newest.ClusterID == id || c.NewCluster {
		return nil
	}
	return fmt.Errorf("%s has the backups of cluster %s, and this is cluster %s: choose another target, or add --new-cluster if it has taken the other one's place",
		c.store, c.newest.ClusterID, id)
}

// finish writes the contents, and then the summary.
func (c *creation) finish(ctx context.Context, k *cut) (*Summary, error) {
	data, err := k.contents.encode(c.Recipients)
	if err != nil {
		return nil, err
	}
	at := k.taken.Time.UTC().Truncate(time.Millisecond)
	s := &Summary{
		ID: fmt.Sprintf("%s-%04x", at.Format(idTime), uint16(k.taken.ID)), Time: at, ClusterID: k.image.ClusterID(),
		Topics: k.image.NumTopics(), Partitions: len(k.Parts), contentsAt: newBlob("contents", data),
		Bytes: int64(len(data)), AddedBytes: c.added + int64(len(data)),
		Incomplete: slices.ContainsFunc(k.Parts, (*part).hasGaps), Recipients: c.Recipients.names(), checkedTo: c.checkedTo,
	}
	if s.Incomplete && len(c.damaged) > 0 { // they may not be replaced, so the next backup must find them again
		s.checkedTo = c.newest.checkedTo
		const mostDoubted = 50
		s.doubted = slices.Collect(maps.Keys(c.damaged))[:min(len(c.damaged), mostDoubted)]
	}
	var last blob
	for _, b := range k.blobs {
		if b != last { // neighbouring segments may share one
			s.Bytes += b.Bytes
		}
		last = b
	}
	s.AddedBytes = min(s.AddedBytes, s.Bytes) // earlier attempts may have written more
	if err := c.store.Put(ctx, s.contentsAt.Key, data); err != nil {
		return nil, err
	}
	all, err := List(ctx, c.store)
	if err := cmp.Or(err, c.lock.check()); err != nil {
		return nil, err
	}
	s.follow(all)
	if err := c.store.Put(ctx, s.key(), s.encode()); err != nil {
		return nil, err
	}
	checkDates(append(all, s), time.Now())
	c.progress.Warn(s)
	return s, nil
}
