package admin

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// DeletedQueue is what `queue delete` tells.
type DeletedQueue struct {
	Group  string         `json:"group"`
	Result string         `json:"result"` // deleted, missing, or would be deleted
	Ready  *int64         `json:"ready"`  // jobs that nobody has finished: ready, locked and delayed ones
	Topics []DeletedTopic `json:"topics"` // that went too
	Kept   []string       `json:"kept_topics"`

	GroupStays bool `json:"group_stays,omitempty"` // for its other queues
	Needed     bool `json:"-"`                     // other queues use a topic that is kept

	// GetsDeadLetters is true if other queues still send dead letters to the queue's topic.
	GetsDeadLetters bool `json:"gets_dead_letters,omitempty"`
}

// DeletedQueueOf returns what to tell of a deletion.
func DeletedQueueOf(q Queue, deleted *queuewire.Deleted) *DeletedQueue {
	d := &DeletedQueue{Group: q.Group, Result: "deleted", Topics: []DeletedTopic{}, Kept: append([]string{}, deleted.Kept...)}
	d.GroupStays, d.Needed = deleted.GroupStays, deleted.Needed
	d.GetsDeadLetters = deleted.GetsDeadLetters
	if n := deleted.Counts; n != nil {
		d.Ready = new(n.Ready + n.Locked + n.Delayed + n.Blocked)
	}
	for _, t := range deleted.Topics {
		result := "deleted"
		if t.ID == ([16]byte{}) {
			result = "missing"
		}
		d.Topics = append(d.Topics, DeletedTopic{Name: t.Name, Result: result})
	}
	return d
}

// FateOfTopics returns what `--topics` stands for.
func FateOfTopics(deleted bool) queuewire.TopicFate {
	if deleted {
		return queuewire.DeleteTopics
	}
	return queuewire.KeepTopics
}

// QueueDeletion says how to delete a queue: with its topics, without an error if there is no such
// queue, or only to see what would go.
type QueueDeletion struct{ Topics, IfExists, DryRun bool }

// DeleteQueue deletes one queue, and its group if that has no other.
func DeleteQueue(ctx context.Context, c *Client, q Queue, how QueueDeletion) (*DeletedQueue, error) {
	deleted, err := deleteByID(ctx, c, queuewire.Delete{Queue: q, Topics: FateOfTopics(how.Topics), DryRun: how.DryRun})
	if how.IfExists && isMissing(err) {
		return &DeletedQueue{Group: q.Group, Result: "missing", Topics: []DeletedTopic{}, Kept: []string{}}, nil
	}
	if err != nil {
		return nil, err
	}
	d := DeletedQueueOf(q, deleted)
	if how.DryRun {
		d.Result = WouldDelete
	}
	if !how.DryRun || !how.Topics {
		return d, nil
	}
	var names []string
	for _, t := range d.Topics {
		names = append(names, t.Name)
	}
	affected, failures, err := PreviewDeleteTopics(ctx, c, names, true)
	d.Topics = append([]DeletedTopic{}, affected...)
	return d, failures.First(err)
}

// deleteByID learns the queue's id from a dry run. So a call that is delayed or repeated cannot delete a later
// queue of the same name.
func deleteByID(ctx context.Context, c *Client, d queuewire.Delete) (*queuewire.Deleted, error) {
	dry := d
	dry.DryRun = true
	planned, err := c.call(ctx, d.Queue, queuewire.Call{Delete: &dry})
	switch {
	case err != nil:
		return nil, err
	case planned == nil:
		return deleteWithKafkaRequests(ctx, c, d)
	case d.DryRun:
		return &planned.Deleted, nil
	}
	d.ID = planned.Deleted.ID
	switch a, repeated, err := c.send(ctx, queuewire.Call{Delete: &d}); {
	case err != nil:
		return nil, err
	case a == nil:
		return nil, withCode(kerr.BrokerNotAvailable, fmt.Errorf("delete %s: the broker has ignored the request; try again", d.Queue))
	case a.Failure == nil:
		return &a.Deleted, nil
	case repeated && isMissing(a.Failure): // the first answer was lost
		return &planned.Deleted, nil
	default:
		return nil, explainFailure(d.Queue, a.Failure)
	}
}
