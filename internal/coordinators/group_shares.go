package coordinators

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
)

// The coordinator of a share group knows its members, and the topics of which it has a state.
// The states themselves are the queue's.

// Step has the coordinator of a group take a step. step returns the answer.
func (g *Groups) Step(ctx context.Context, id string, step func(m *GroupMachine, now time.Time, out *machine.Effects) any) (any, *kerr.Error) {
	return Await(ctx, func(t machine.Token) {
		g.Shards.Submit(id, shard.Request[*GroupMachine]{Token: t, Urgent: true, Step: func(m *GroupMachine, now time.Time, out *machine.Effects) {
			out.Answer(t, step(m, now, out))
		}})
	})
}

// Tell passes an event to this node's coordinator of a group, and waits until it is committed.
func (g *Groups) Tell(ctx context.Context, id string, e group.Event) *kerr.Error {
	_, err := g.Step(ctx, id, func(m *GroupMachine, now time.Time, out *machine.Effects) any {
		m.Apply(now, e, out)
		return nil
	})
	return err
}

// ShareTopics returns the topics of which a share group may have a state.
func (g *Groups) ShareTopics(ctx context.Context, group string) ([]stored.ShareTopicPartitions, *kerr.Error) {
	type found struct {
		topics []stored.ShareTopicPartitions
		err    *kerr.Error
	}
	answer, err := g.Step(ctx, group, func(m *GroupMachine, _ time.Time, _ *machine.Effects) any {
		topics, err := m.ShareTopics(group)
		return found{topics, err}
	})
	if err != nil {
		return nil, err
	}
	f := answer.(found)
	return f.topics, f.err
}

// ChangeableShare returns why the states of a group cannot be changed, or nil.
func (g *Groups) ChangeableShare(ctx context.Context, group string) *kerr.Error {
	answer, err := g.Step(ctx, group, func(m *GroupMachine, _ time.Time, _ *machine.Effects) any {
		return m.ChangeableShare(group)
	})
	if err != nil {
		return err
	}
	return answer.(*kerr.Error)
}

// TopicOf returns a topic in the form that group coordinators use.
func TopicOf(image *cluster.Image, t *cluster.Topic) group.Topic {
	return group.Topic{ID: t.ID, Name: t.Name, Racks: racksOf(image, t)}
}
