package jobs

import (
	"context"
	"fmt"
	"math"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// partitionsOf returns how a queue is in each partition. It waits for elections.
func partitionsOf(ctx context.Context, c Cluster, q Queue) ([]QueuePartition, error) {
	f, err := working(ctx, c, q, Want{Details: queuewire.Details{Counts: true}})
	if err != nil {
		return nil, err
	}
	s, err := StateOf(&f.Described)
	if err != nil {
		return nil, err
	}
	return s.Partitions, nil
}

// Purge has a group give up the records of one span that no worker has. Without a span it does that in all
// partitions, which a client needs for a group whose name is too long for a call.
func Purge(ctx context.Context, c Cluster, asked queuewire.Purge, only *Span) (purged queuewire.Purged, _ error) {
	q := asked.Queue
	partitions, err := partitionsOf(ctx, c, q)
	if err != nil {
		return purged, err
	}
	var spans []Span
	for _, p := range partitions {
		if only != nil && p.Partition != only.Partition {
			continue
		}
		s := Span{p.Partition, 0, math.MaxInt64}
		if only != nil {
			s = *only
			if p, err = waiting(ctx, c, q, s); err != nil {
				return purged, err
			}
		}
		spans = append(spans, s)
		if p.Ready != nil {
			purged.Jobs += *p.Ready + *p.Delayed + *p.Blocked
			purged.Locked += *p.Locked
		}
	}
	if len(spans) == 0 {
		return purged, fmt.Errorf("%s has not begun with partition %d", q, only.Partition)
	}
	if asked.DryRun {
		return purged, nil
	}
	return purged, ChangeSpans(ctx, c, q, spans, queuewire.GiveUp)
}

// PurgeBefore has a group give up the records below ends that no worker has. So jobs stay that were
// published after somebody has looked at the queue.
func PurgeBefore(ctx context.Context, c Cluster, q Queue, ends Cursor) error {
	partitions, err := partitionsOf(ctx, c, q)
	if err != nil {
		return err
	}
	var spans []Span
	for _, p := range partitions {
		if end := ends.At(p.Partition); end > 0 && (p.Start >= 0 || p.Note != "") { // or it has not begun
			spans = append(spans, Span{Partition: p.Partition, First: 0, Last: end - 1})
		}
	}
	return ChangeSpans(ctx, c, q, spans, queuewire.GiveUp)
}

// waiting counts the records of a span as a partition's are counted.
func waiting(ctx context.Context, c Cluster, q Queue, s Span) (QueuePartition, error) {
	p := QueuePartition{Partition: s.Partition}
	runs, err := c.Runs(ctx, q, queuewire.RunsOf{Partition: s.Partition, From: s.First, Most: 1})
	if err != nil {
		return p, err
	}
	counts := map[queuewire.State]int64{}
	for _, run := range runs {
		if run.First <= s.First && s.Last <= run.Last {
			counts[run.State] = s.Last - s.First + 1
		}
	}
	p.Ready, p.Delayed = new(counts[queuewire.Ready]), new(counts[queuewire.Delayed])
	p.Locked, p.Blocked = new(counts[queuewire.Locked]), new(counts[queuewire.Blocked])
	return p, nil
}
