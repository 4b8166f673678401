package admin

import (
	"cmp"
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/wait"
)

// QueueIndex is all queues without their counts.
type QueueIndex []QueueState

// IndexQueues is for lists that count only the queues which they show.
func IndexQueues(ctx context.Context, c *Client) (QueueIndex, error) {
	return FindQueues(ctx, c, queuewire.List{Details: queuewire.Details{Configs: true, ConfigNames: []string{setting.DeadLetters, setting.DeadLettersTo}}})
}

// countedTogether is how many queues Count asks for at a time.
const countedTogether = 128

// Count adds the counts of some queues and of their dead letters.
func (x QueueIndex) Count(ctx context.Context, c *Client, some []jobs.QueueSummary) error {
	wanted := map[Queue]bool{}
	for _, s := range some {
		wanted[s.Key()], wanted[Queue{Topic: s.DeadTopic, Group: s.DeadTopic}] = true, true
	}
	var states []*QueueState
	for i := range x {
		if wanted[x[i].Key()] {
			states = append(states, &x[i])
		}
	}
	return cmp.Or(wait.Each(states, countedTogether, func(s *QueueState) error {
		counted, err := askQueue(ctx, c, queuewire.Describe{Queue: s.Key(), Details: listedDetails})
		if err == nil {
			*s = *counted
		} else if isMissing(err) { // it was deleted meanwhile
			err = nil
		}
		return err
	})...)
}
