package node

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

// The scrubber reads every log of the node once within log.scrub.days, one after the other,
// at the rate that this takes.
const (
	scrubMinRate  = 64 << 10 // bytes a second
	scrubPause    = time.Minute
	scrubIdleRest = time.Hour // before a log is read again if nothing was written to it
	scrubBurst    = 256 << 10 // bytes read before it waits
	secondsPerDay = 24 * 60 * 60
)

// runScrub checks logs until the node stops.
func (n *Node) runScrub(ctx context.Context) {
	for {
		if days := n.scrubDays(); days > 0 {
			rate := n.scrubRate(days)
			n.eachReplica(func(r *localReplica) {
				if r.scrubDue(time.Now()) {
					n.scrub(ctx, r, rate)
				}
			})
		}
		if !wait.For(ctx, scrubPause) {
			return
		}
	}
}

// scrubbed says when the scrubber last began to read a replica's log, and how long it was then.
type scrubbed struct {
	at   time.Time
	last uint64
}

// scrubDue reports whether to read a replica in this round, and notes that. Rounds over small logs
// are short, and would keep opening the files of idle partitions.
func (r *localReplica) scrubDue(now time.Time) bool {
	l := r.part.Log()
	if l == nil {
		return false
	}
	last, _ := l.Last()
	if last == r.scrubbed.last && now.Sub(r.scrubbed.at) < scrubIdleRest {
		return false
	}
	r.scrubbed = scrubbed{now, last}
	return true
}

func (n *Node) scrubDays() int64 {
	return int64(n.brokerSettings().ScrubDays)
}

// scrubRate returns the bytes a second that are needed to read everything within days.
func (n *Node) scrubRate(days int64) int64 {
	var total int64
	n.eachReplica(func(r *localReplica) { total += r.part.SizeBytes() })
	return scrubRateOf(total, days)
}

// scrubRateOf returns the bytes a second, rounded up, to read total bytes within days.
func scrubRateOf(total, days int64) int64 {
	seconds := days * secondsPerDay
	return max(scrubMinRate, (total+seconds-1)/seconds)
}

// scrub reads one log. Damage is logged and counted, and the replica is replaced if there
// are others. Readers' checksums and `fanfold log verify` tell the rest.
func (n *Node) scrub(ctx context.Context, r *localReplica, rate int64) {
	l := r.part.Log()
	if l == nil || ctx.Err() != nil {
		return
	}
	var since int64
	pace := func(ctx context.Context, bytes int) error {
		n.stats.scrubbed.Add(float64(bytes))
		if since += int64(bytes); since < scrubBurst {
			return ctx.Err()
		}
		rest := time.Duration(since) * time.Second / time.Duration(rate)
		since = 0
		if !wait.For(ctx, rest) {
			return ctx.Err()
		}
		return nil
	}
	err := l.Scrub(ctx, pace)
	var corrupt *log.CorruptionError
	switch {
	case err == nil:
		if n.Lost(r.topic, r.number) != nil { // an only replica is never rebuilt, but its damaged records can be deleted
			r.damaged.Store(nil)
		}
	case ctx.Err() != nil || errors.Is(err, log.ErrClosed):
	case errors.As(err, &corrupt), errno.Is(err, syscall.EIO) && r.group.Probe() == nil: // otherwise the whole disk is away
		n.foundDamage(r, err)
	default:
		n.opts.Logger.Warn("a log could not be scrubbed; it is read again later", "dir", r.dir, "error", err)
	}
}

// foundDamage notes that a replica's files are damaged.
func (n *Node) foundDamage(r *localReplica, err error) {
	n.stats.corruptions.Inc()
	r.damaged.Store(&err)
	n.suspects.add(r)
	n.opts.Logger.Error("stored data is damaged; see docs/operation/disks.md, \"Damaged files\"", "dir", r.dir, "error", err)
}

// If another node says that a log is damaged, it is read faster than by the scrubber. If
// nothing is found, it is not read again and again.
const (
	recheckInterval = time.Minute
	recheckRate     = 256 << 20 // bytes a second
)

// Doubt makes this node read the log of a replica, because part of it was damaged.
func (n *Node) Doubt(topic [16]byte, number int32) {
	n.damageReported(replication.GroupID{Topic: topic, Partition: number})
}

// damageReported reads a log from which another node got damaged data.
func (n *Node) damageReported(id replication.GroupID) {
	r := n.replica(id)
	if r == nil || r.group == nil || r.damaged.Load() != nil {
		return
	}
	now, last := n.Clock().Now().UnixNano(), r.reported.Load()
	if last != 0 && now-last < int64(recheckInterval) || !r.reported.CompareAndSwap(last, now) {
		return
	}
	n.forPeers.Go(func() { n.scrub(n.running, r, recheckRate) })
}
