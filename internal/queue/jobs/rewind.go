package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// RewoundPartition is one line of the output of `queue rewind`.
type RewoundPartition struct {
	Partition int32 `json:"partition"`
	// Before is the offset of the first unfinished record before the rewind.
	Before int64 `json:"before_offset"`
	After  int64 `json:"after_offset"`
	// The unfinished jobs below After are either kept or skipped.
	Kept    int64 `json:"kept_jobs"`
	Skipped int64 `json:"skipped_jobs"`
}

// Rewind restarts a queue's group at another position. The queue must have no workers.
type Rewind struct {
	Queue Queue
	To    queuewire.Position
	// SkipOlder discards the unfinished jobs before a time. Every other kind of position does that anyway.
	SkipOlder bool
	DryRun    bool
}

// Skips reports whether the unfinished jobs before the position are discarded.
func (r Rewind) Skips() bool { return r.SkipOlder || r.To.Kind != queuewire.AtTime }

// RewindPlan is what a Rewind does.
type RewindPlan struct {
	Partitions []RewoundPartition
	// Anew maps each partition whose state is reset to its new start offset.
	Anew map[int32]int64
	// Replayed lists the records to redeliver in the other partitions, whose unfinished jobs keep their state.
	Replayed []Span
}

// Why a rewind is refused.
var (
	ErrHasMembers = errors.New("the group has active members")
	ErrCannotKeep = errors.New("has unfinished jobs before that time, and these brokers cannot keep them")
)

// Plan finds out what the rewind changes in each partition.
func (r Rewind) Plan(ctx context.Context, c Cluster) (*RewindPlan, error) {
	q := r.Queue
	partitions, err := idleQueue(ctx, c, q)
	if err != nil {
		return nil, err
	}
	want := Want{Offsets: true}
	if r.To.Kind == queuewire.AtTime {
		want.Time = &r.To.N
	}
	log, err := LogOf(ctx, c, q.Topic, want)
	if err != nil {
		return nil, err
	}
	plan := &RewindPlan{Partitions: []RewoundPartition{}, Anew: map[int32]int64{}}
	for _, p := range partitions {
		if !log.Has(p.Partition) {
			return nil, fmt.Errorf("partition %d of topic %s did not report its offsets; try again", p.Partition, q.Topic)
		}
		if err := r.planPartition(ctx, c, plan, p, log.Partitions[p.Partition]); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

func (r Rewind) planPartition(ctx context.Context, c Cluster, plan *RewindPlan, p QueuePartition, log Extent) error {
	if log.Err != nil {
		return log.Err
	}
	m := RewoundPartition{Partition: p.Partition, Before: p.Start, After: min(max(log.offsetOf(r.To), log.Start), log.End)}
	older, err := unfinishedBelow(ctx, c, r.Queue, p, m.After, log.End)
	switch {
	case err != nil:
		return err
	case r.Skips() || p.Start < 0 || p.Start >= m.After && count(p.Delayed) == 0: // a reset would forget when jobs are due
		m.Skipped = older
		plan.Anew[p.Partition] = m.After
	case p.Untold():
		return fmt.Errorf("%s %w", r.Queue, ErrCannotKeep)
	default:
		m.Kept = older
		if m.After < log.End {
			plan.Replayed = append(plan.Replayed, Span{p.Partition, m.After, log.End - 1})
		}
	}
	plan.Partitions = append(plan.Partitions, m)
	return nil
}

// idleQueue returns the partitions of a queue, or an error if it has workers.
func idleQueue(ctx context.Context, c Cluster, q Queue) ([]QueuePartition, error) {
	f, err := factsWithTopic(ctx, c, q, Want{Details: queuewire.Details{Counts: true}, Members: true})
	if err != nil {
		return nil, err
	}
	if len(f.Coordinated.Members) > 0 {
		return nil, ErrHasMembers
	}
	s, err := StateOf(&f.Described)
	if err != nil {
		return nil, err
	}
	for _, p := range s.Partitions {
		if p.Note != "" { // it is not known which jobs it would lose
			return nil, fmt.Errorf("%s, partition %d: %s; nothing was changed", q, p.Partition, p.Note)
		}
		if err := withoutLeases(ctx, c, q, p); err != nil {
			return nil, err
		}
	}
	return s.Partitions, nil
}

// unfinishedBelow counts the unfinished jobs below an offset, in a partition that ends at end. If the brokers do not
// report their states, all records from the first unfinished one on count.
func unfinishedBelow(ctx context.Context, c Cluster, q Queue, p QueuePartition, offset, end int64) (n int64, err error) {
	switch {
	case p.Start < 0 || p.Start >= offset:
		return 0, nil
	case p.Untold():
		return offset - p.Start, nil
	case offset >= end:
		return *p.Ready + *p.Locked + *p.Delayed + *p.Blocked + *p.Dying, nil
	}
	err = EachRun(ctx, c, q, p.Partition, p.Start, func(run queuewire.Run) (keepGoing bool) {
		n += max(0, min(run.Last+1, offset)-run.First)
		return run.Last+1 < offset
	})
	return n, err
}

// withoutLeases returns an error if a job in the partition is locked by a worker that is not a group member.
func withoutLeases(ctx context.Context, c Cluster, q Queue, p QueuePartition) error {
	left := count(p.Locked)
	if left == 0 {
		return nil
	}
	var leased error
	err := EachRun(ctx, c, q, p.Partition, p.Start, func(run queuewire.Run) (keepGoing bool) {
		if run.State != queuewire.Locked {
			return true
		}
		if strings.HasPrefix(run.Member, queuewire.LeasePrefix) {
			leased = Explained(fmt.Sprintf("%s has workers over HTTP, SQS or AMQP: one has the job at offset %d of partition %d until %s; pause the queue, and wait until no job is locked",
				q, run.First, p.Partition, run.Until.UTC().Format(time.RFC3339)), kerr.NonEmptyGroup)
		}
		left -= run.Last - run.First + 1
		return left > 0 && leased == nil
	})
	return cmp.Or(err, leased)
}
