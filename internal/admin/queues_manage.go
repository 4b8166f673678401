package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// PurgedQueue is what `queue purge` tells.
type PurgedQueue struct {
	Topic  string `json:"topic"`
	Group  string `json:"group"`
	Result string `json:"result"`         // purged, or would be purged
	Jobs   int64  `json:"jobs"`           // that were removed, or would be
	Locked int64  `json:"locked"`         // by workers, and left to them
	Note   string `json:"note,omitempty"` // see queuewire.Purged
}

// PurgedQueueOf returns what to tell of a purge.
func PurgedQueueOf(p queuewire.Purge, purged queuewire.Purged) *PurgedQueue {
	told := &PurgedQueue{Topic: p.Topic, Group: p.Group, Result: "purged", Jobs: purged.Jobs, Locked: purged.Locked, Note: purged.Note}
	if p.DryRun {
		told.Result = "would be purged"
	}
	return told
}

// PurgeQueue has a group give up all records that no worker has, or those of one span.
func PurgeQueue(ctx context.Context, c *Client, q Queue, only *jobs.Span, dryRun bool) (*PurgedQueue, error) {
	asked := queuewire.Purge{Queue: q, DryRun: dryRun}
	if only == nil {
		switch a, err := c.call(ctx, q, queuewire.Call{Purge: &asked}); {
		case err != nil:
			return nil, err
		case a != nil:
			return PurgedQueueOf(asked, a.Purged), nil
		}
	}
	purged, err := jobs.Purge(ctx, c.Cluster(), asked, only)
	return PurgedQueueOf(asked, purged), withRemedy(q, err)
}

// Rewind is a jobs.Rewind that a client runs.
type Rewind jobs.Rewind

// Run returns what has changed in each partition, or would change.
func (r Rewind) Run(ctx context.Context, c *Client) ([]jobs.RewoundPartition, error) {
	plan, err := r.Plan(ctx, c)
	if err != nil {
		return nil, err
	}
	return r.Apply(ctx, c, plan)
}

// Plan is the first step of Run. It changes nothing.
func (r Rewind) Plan(ctx context.Context, c *Client) (*jobs.RewindPlan, error) {
	plan, err := jobs.Rewind(r).Plan(ctx, c.Cluster())
	switch {
	case errors.Is(err, jobs.ErrHasMembers):
		return nil, GroupError(r.Queue.Group, kerr.NonEmptyGroup, "")
	case errors.Is(err, jobs.ErrCannotKeep):
		return nil, hinted(err, "; to discard them, add --skip-older", "")
	case err != nil:
		return nil, withRemedy(r.Queue, err)
	}
	return plan, nil
}

// WouldRemove counts the jobs that would expire or overflow after a plan.
func (r Rewind) WouldRemove(ctx context.Context, c *Client, plan *jobs.RewindPlan) (*queuewire.Removals, error) {
	to := &queuewire.Rewinding{Queue: r.Queue, Anew: plan.Anew, Replayed: map[int32]int64{}}
	for _, s := range plan.Replayed {
		to.Replayed[s.Partition] = s.First
	}
	return WouldRemove(ctx, c, queuewire.Preview{Rewind: to})
}

// Apply is the second step of Run.
func (r Rewind) Apply(ctx context.Context, c *Client, plan *jobs.RewindPlan) ([]jobs.RewoundPartition, error) {
	if r.DryRun {
		return plan.Partitions, nil
	}
	if err := moveQueue(ctx, c, r.Queue, plan.Anew); errors.Is(err, kerr.NonEmptyGroup) {
		return nil, GroupError(r.Queue.Group, err, "")
	} else if err != nil {
		return nil, err
	}
	return plan.Partitions, jobs.ChangeSpans(ctx, c.Cluster(), r.Queue, plan.Replayed, queuewire.Replay)
}

// moveQueue has a group that has no members begin anew at these offsets of partitions.
func moveQueue(ctx context.Context, c *Client, q Queue, at map[int32]int64) error {
	if len(at) == 0 {
		return nil
	}
	t := kmsg.NewAlterShareGroupOffsetsRequestTopic()
	t.Topic = q.Topic
	for _, p := range slices.Sorted(maps.Keys(at)) {
		t.Partitions = append(t.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p, StartOffset: at[p]})
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = q.Group, append(req.Topics, t)
	doing := fmt.Sprintf("set where %s begins", q)
	resp, err := req.RequestWith(ctx, c.groups)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	var failures Failures
	for i := range resp.Topics {
		for _, p := range resp.Topics[i].Partitions {
			failures.add(answerError(fmt.Sprintf("%s, partition %d", q, p.Partition), p.ErrorCode, p.ErrorMessage))
		}
	}
	if len(failures) > 0 {
		return failures
	}
	return nil
}
