package node

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

const (
	// cleanerBurst is how many bytes the cleaner reads and writes before it waits.
	cleanerBurst = 256 << 10

	// cleanerRetry is how long a log is left alone after its compaction failed.
	cleanerRetry = 5 * time.Minute

	// hastyRatio is the dirty share of a log above which it is compacted without a limit of
	// the rate. Such a log may be growing faster than the rate allows.
	hastyRatio = 0.75
)

// cleaner compacts the logs of this node, one at a time. It takes a log that has waited for
// longer than max.compaction.lag.ms first, and otherwise the dirtiest one. It runs on one
// goroutine.
type cleaner struct {
	node  *Node
	stats cleanerStats

	resting map[*localReplica]rest

	since int64 // bytes since it last waited

	memory atomic.Int64 // bytes that are used now to tell keys apart

	current atomic.Pointer[localReplica] // whose log is being compacted
}

// rest says how long a log is left alone, and whether that is because its compaction
// failed.
type rest struct {
	until  time.Time
	failed bool
}

func newCleaner(n *Node, reg prometheus.Registerer) *cleaner {
	return &cleaner{node: n, stats: newCleanerStats(reg), resting: map[*localReplica]rest{}}
}

// run compacts logs until the node stops.
func (c *cleaner) run(ctx context.Context) {
	for {
		c.emptyFreed(ctx)
		s := c.settings()
		for s.Enable && ctx.Err() == nil && c.cleanNext(ctx, s) {
			s = c.settings()
		}
		if !wait.For(ctx, units.Millis(s.BackoffMillis)) {
			return
		}
	}
}

// emptyFreed removes the records of freed segments from the disks. They are deleted already, so it does
// not ask whether compaction is enabled.
func (c *cleaner) emptyFreed(ctx context.Context) {
	c.node.eachReplica(func(r *localReplica) {
		if err := r.part.EmptyFreed(ctx); err != nil && !interrupted(ctx, err) {
			c.node.opts.Logger.Warn("deleted records could not be removed from the disk; it will be tried again", "dir", r.dir, "error", err)
		}
	})
}

// interrupted reports whether work on a log has ended because the replica is starting again or stopping.
func interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, log.ErrClosed) || errors.Is(err, replication.ErrStopped)
}

func (c *cleaner) settings() configs.CleanerSettings {
	return c.node.brokerSettings().Cleaner
}

// candidate is a log that should be compacted.
type candidate struct {
	*localReplica
	partition.Cleanable
}

// before reports whether a should be compacted first.
func (a candidate) before(b candidate) bool {
	if b.localReplica == nil || a.Due != b.Due {
		return b.localReplica == nil || a.Due
	}
	return a.Ratio() > b.Ratio()
}

// cleanNext makes a pass over the log that needs it most. It returns false if none needs
// it.
func (c *cleaner) cleanNext(ctx context.Context, s configs.CleanerSettings) bool {
	next := c.choose()
	if next.localReplica == nil {
		return false
	}
	c.current.Store(next.localReplica)
	defer c.current.Store(nil)
	if t := c.node.Image().TopicByID(next.topic); t != nil && !t.Internal {
		// A queue may have been created or rewound a moment ago.
		c.node.refreshRetainer()
		if next.Cleanable, _ = next.part.CleanableBelow(c.node.keepFrom(next.localReplica)); !next.Wanted {
			return true
		}
	}
	c.clean(ctx, next, s)
	return true
}

// choose checks all logs and returns the one to compact. It also seals segments to which
// nobody appends.
func (c *cleaner) choose() candidate {
	var next candidate
	now := time.Now()
	resting, failed, dirtiest := map[*localReplica]rest{}, 0, 0.0
	c.node.eachReplica(func(r *localReplica) {
		if _, ok := r.part.Cleanable(); !ok {
			return
		}
		if err := r.part.RollAged(); err != nil && !errors.Is(err, log.ErrClosed) {
			c.node.opts.Logger.Warn("a segment could not be sealed for compaction; it will be tried again", "dir", r.dir, "error", err)
		}
		it := candidate{localReplica: r}
		it.Cleanable, _ = r.part.CleanableBelow(c.node.keepFrom(r))
		dirtiest = max(dirtiest, it.Ratio())
		if still := c.resting[r]; now.Before(still.until) {
			resting[r] = still
			if still.failed {
				failed++
			}
			return
		}
		if it.Wanted && it.before(next) && c.mayCompact(r) {
			next = it
		}
	})
	c.resting = resting // without the logs that no longer exist
	c.stats.dirtiest.Set(dirtiest)
	c.stats.failed.Set(float64(failed))
	return next
}

// mayCompact reports false while the time is uncertain, because compaction goes by the age of records and tombstones.
// Internal topics are exempt: they grow quickly, and nothing reads their old records.
func (c *cleaner) mayCompact(r *localReplica) bool {
	t := c.node.Image().TopicByID(r.topic)
	return t != nil && t.Internal || c.node.Clock().MayDelete()
}

// clean makes a pass over one log. If that fails, it logs and counts the failure, and
// leaves the log alone for a while.
func (c *cleaner) clean(ctx context.Context, it candidate, s configs.CleanerSettings) {
	began, rate := time.Now(), s.MaxBytesPerSec
	if it.Ratio() > hastyRatio {
		rate = math.Inf(1)
	}
	stats, err := it.part.Compact(ctx, it.UpTo, log.CompactOptions{
		MapBytes: s.DedupeBytes, MapLoad: s.BufferLoadFactor, MapTaken: &c.memory, BufferBytes: int(s.BufferBytes) / 2,
		Pace: func(ctx context.Context, bytes int) error { return c.pace(ctx, bytes, rate) },
	})
	c.stats.observe(stats, time.Since(began))
	logger := c.node.opts.Logger.With("dir", it.dir)
	var corrupt *log.CorruptionError
	switch {
	case err == nil && stats.To > stats.From:
		logger.Debug("compacted", "from", stats.From, "to", stats.To, "records", stats.Records, "removed", stats.Removed,
			"segments", stats.Segments, "into", stats.Into, "undecoded", stats.Opaque)
		return
	case err == nil || interrupted(ctx, err):
		// Without an error, the snapshot did not cover it yet.
		c.resting[it.localReplica] = rest{until: time.Now().Add(units.Millis(s.BackoffMillis))}
		return
	case errors.As(err, &corrupt):
		c.node.foundDamage(it.localReplica, err)
	default:
		logger.Warn("compaction failed; it will be tried again", "error", err)
	}
	c.resting[it.localReplica] = rest{until: time.Now().Add(cleanerRetry), failed: true}
}

// Compacting reports whether this node's replica of a partition is being compacted. If not, the next
// pass will first refresh the Retainer.
func (n *Node) Compacting(topic [16]byte, partition int32) bool {
	r := n.cleaner.current.Load()
	return r != nil && r.topic == topic && r.number == partition
}

// CleanerMemory returns how many bytes compaction uses now to tell keys apart.
func (n *Node) CleanerMemory() int64 { return n.cleaner.memory.Load() }

// pace waits so that the node's cleaner reads and writes at most rate bytes a second.
func (c *cleaner) pace(ctx context.Context, bytes int, rate float64) error {
	c.stats.bytes.Add(float64(bytes))
	if c.since += int64(bytes); c.since < cleanerBurst {
		return ctx.Err()
	}
	seconds := float64(c.since) / rate
	c.since = 0
	if rest := time.Duration(min(seconds*float64(time.Second), math.MaxInt64/2)); rest > 0 && !wait.For(ctx, rest) {
		return ctx.Err()
	}
	return ctx.Err()
}
