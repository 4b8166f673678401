package jobs

import (
	"context"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// beginRetryNow checks that the change is possible, so that a dry run and an empty selection are refused too.
func beginRetryNow(ctx context.Context, c Cluster, q Queue) (Node, error) {
	n, inBroker := c.(Node)
	if !inBroker {
		return nil, invalid("retrying jobs now needs Fanfold 0.7 or later, a group name of at most 255 bytes, and at most 1,000 partitions")
	}
	_, err := n.RetryNow(ctx, q, 0, nil)
	return n, err
}

// retryNow ends the backoff of jobs. Their leaders check each job again, because it may have run and been snoozed since
// it was listed.
func (a *Action) retryNow(ctx context.Context, n Node, q Queue, jobs []Job, changed *queuewire.ChangedJobs) error {
	if a.DryRun {
		changed.Done += int64(len(jobs))
		return nil
	}
	offsets := map[int32][]int64{}
	for i := range jobs {
		name := jobs[i].Name
		offsets[name.Partition] = append(offsets[name.Partition], name.Offset)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.requestTimeout()) // so that the count is right
	defer cancel()
	for _, partition := range slices.Sorted(maps.Keys(offsets)) {
		retried, err := n.RetryNow(ctx, q, partition, offsets[partition])
		changed.Done += retried
		if err != nil {
			return err
		}
	}
	return nil
}
