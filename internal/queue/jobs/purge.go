package jobs

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// partitionsOf returns a queue's state in each partition. It waits for leader elections.
func partitionsOf(ctx context.Context, c Cluster, q Queue) ([]QueuePartition, error) {
	f, err := factsWithTopic(ctx, c, q, Want{Details: queuewire.Details{Counts: true}})
	if err != nil {
		return nil, err
	}
	s, err := StateOf(&f.Described)
	if err != nil {
		return nil, err
	}
	return s.Partitions, nil
}

// Purge discards a group's unlocked records in one span. If only is nil, it purges all partitions. Clients use that
// form when the group's name is too long for a call.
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
			if p, err = countSpanStates(ctx, c, q, s); err != nil {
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
		return purged, fmt.Errorf("%s has not started reading partition %d", q, only.Partition)
	}
	if asked.DryRun {
		return purged, nil
	}
	removed, err := discard(ctx, c, q, spans)
	if removed != queuewire.Uncounted {
		purged.Jobs = removed
	} else if only == nil {
		purged.Note = EstimatedPurge
	}
	return purged, err
}

// EstimatedPurge is the note for a purge whose jobs could only be counted before it.
const EstimatedPurge = "the count is from just before the purge, because a broker of an earlier release does not report what it removes"

// discard discards a group's unlocked records in the spans, and returns their number. After an error, the number covers
// only the spans that succeeded. Otherwise it may be queuewire.Uncounted.
func discard(ctx context.Context, c Cluster, q Queue, spans []Span) (removed int64, _ error) {
	if len(spans) == 0 {
		return 0, nil
	}
	results, err := c.Change(ctx, q, spans, queuewire.GiveUp)
	if err != nil {
		return 0, err
	}
	counted := true
	for _, r := range results {
		counted = counted && r.Discarded != queuewire.Uncounted
		removed += max(r.Discarded, 0)
	}
	if err := errors.Join(spanErrors(q, spans, results)...); err != nil || counted {
		return removed, err
	}
	return queuewire.Uncounted, nil
}

// PurgeBefore discards a group's unlocked records below ends, so jobs published after the user viewed the queue are
// kept. It returns the number of jobs removed, or queuewire.Uncounted.
func PurgeBefore(ctx context.Context, c Cluster, q Queue, ends Cursor) (removed int64, _ error) {
	partitions, err := partitionsOf(ctx, c, q)
	if err != nil {
		return 0, err
	}
	var spans []Span
	for _, p := range partitions {
		// Skip the partitions that the group has not started reading.
		if end := ends.At(p.Partition); end > 0 && (p.Start >= 0 || p.Note != "") {
			spans = append(spans, Span{Partition: p.Partition, First: 0, Last: end - 1})
		}
	}
	return discard(ctx, c, q, spans)
}

// countSpanStates counts the records of a span as a partition's are counted.
func countSpanStates(ctx context.Context, c Cluster, q Queue, s Span) (QueuePartition, error) {
	p := QueuePartition{Partition: s.Partition}
	counts := map[queuewire.State]int64{}
	for from := s.First; from <= s.Last; {
		most := int32(min(s.Last-from, queuewire.MostRuns-1) + 1)
		runs, err := c.Runs(ctx, q, queuewire.RunsOf{Partition: s.Partition, From: from, Most: most})
		if err != nil {
			return p, err
		}
		for _, run := range runs {
			counts[run.State] += max(0, min(run.Last, s.Last)-max(run.First, from)+1)
		}
		if len(runs) == 0 || runs[len(runs)-1].Last < from {
			break
		}
		from = runs[len(runs)-1].Last + 1
	}
	p.Ready, p.Delayed = new(counts[queuewire.Ready]), new(counts[queuewire.Delayed])
	p.Locked, p.Blocked = new(counts[queuewire.Locked]), new(counts[queuewire.Blocked])
	return p, nil
}
