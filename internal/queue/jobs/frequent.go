package jobs

import (
	"context"
	"errors"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// CountErrors groups the last errors of a queue's dead jobs if s.Dead is set, and otherwise those of its retrying jobs.
// complete is false if the deadline has passed first.
func CountErrors(ctx context.Context, c Cluster, s Selection, deadline time.Time) (_ *ErrorGroups, complete bool, err error) {
	groups := &ErrorGroups{}
	if s.Dead {
		err = Each(ctx, c, s, deadline, func(j *Job) (keepGoing bool) {
			groups.Add(j.Failure, 1)
			return true
		})
	} else {
		err = countRetryErrors(ctx, c, s.Queue, deadline, groups)
	}
	if errors.Is(err, ErrTooMany) {
		return groups, false, nil
	}
	return groups, err == nil, err
}

// countRetryErrors reads no records, because these errors are in the queue's state.
func countRetryErrors(ctx context.Context, c Cluster, q Queue, deadline time.Time, groups *ErrorGroups) error {
	f, err := factsWithTopic(ctx, c, q, Want{Details: queuewire.Details{Counts: true, Partial: true}})
	if err != nil {
		return err
	}
	var failures []error
	for i := range f.Partitions {
		p := &f.Partitions[i]
		if p.Failure != nil {
			failures = append(failures, partitionError(p))
			continue
		}
		late := false
		of := queuewire.RunsOf{Partition: p.Partition, Listing: queuewire.OnlyFailed}
		err := eachListed(ctx, c, q, of, func(run queuewire.Run) (keepGoing bool) {
			if run.Retrying {
				groups.Add(run.Failure, run.Last-run.First+1)
			}
			late = time.Now().After(deadline)
			return !late
		})
		if err != nil {
			return err
		}
		if late {
			return ErrTooMany
		}
	}
	return errors.Join(failures...)
}
