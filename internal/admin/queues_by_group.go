package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Kafka's requests know share groups, and no queues. The verbs of groups use them, and so do those of queues
// if the brokers take no queuewire.Call.

// LookAtGroups asks how share groups are in all partitions that they have begun with, by
// group and topic.
func LookAtGroups(ctx context.Context, c *Client, groups ...string) (map[Queue][]QueuePartition, error) {
	return lookAtGroups(ctx, c, false, groups...)
}

// lookAtGroups is LookAtGroups. With partial, a partition without a leader gets a Note, and does not
// hold up the others. That is for what people read, and not for decisions.
func lookAtGroups(ctx context.Context, c *Client, partial bool, groups ...string) (map[Queue][]QueuePartition, error) {
	all := map[Queue][]QueuePartition{}
	for some := range slices.Chunk(groups, groupsAtOnce) {
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		for _, name := range some {
			g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
			g.GroupID = name
			queuewire.Look(&g.UnknownTags, 0, 0)
			if partial {
				queuewire.AcceptPartial(&g.UnknownTags)
			}
			req.Groups = append(req.Groups, g)
		}
		found, err := look(ctx, c, req)
		if err != nil {
			return nil, err
		}
		maps.Copy(all, found)
	}
	return all, nil
}

// groupsAtOnce is how many groups one request looks at. Each takes three tagged fields, and brokers refuse
// a request with more than 10,000 of them.
const groupsAtOnce = 2000

func look(ctx context.Context, c *Client, req *kmsg.DescribeShareGroupOffsetsRequest) (map[Queue][]QueuePartition, error) {
	const doing = "look at share groups"
	resp, err := req.RequestWith(ctx, reading{c})
	if errors.Is(err, kerr.GroupAuthorizationFailed) && len(req.Groups) == 1 {
		return nil, GroupError(req.Groups[0].GroupID, err, "")
	}
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	found := map[Queue][]QueuePartition{}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if err := kerr.ErrorForCode(g.ErrorCode); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return nil, GroupError(g.GroupID, err, orEmpty(g.ErrorMessage))
		}
		for j := range g.Topics {
			t := &g.Topics[j]
			q := Queue{Topic: t.Topic, Group: g.GroupID}
			for k := range t.Partitions {
				p, err := queuePartitionOf(&t.Partitions[k])
				if err != nil {
					return nil, fmt.Errorf("%s: %s: %w", doing, q, err)
				}
				if paused, told := queuewire.Paused(&g.UnknownTags); told {
					p.paused = &paused
				}
				p.access = queuewire.GroupAccessOf(&g.UnknownTags)
				found[q] = append(found[q], p)
			}
			slices.SortFunc(found[q], func(x, y QueuePartition) int { return cmp.Compare(x.Partition, y.Partition) })
		}
	}
	return found, nil
}

func queuePartitionOf(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (QueuePartition, error) {
	out := QueuePartition{Partition: p.Partition, Start: p.StartOffset}
	if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
		out.Note = ProtocolText(err, orEmpty(p.ErrorMessage))
		return out, nil
	}
	v, ok, err := queuewire.ViewOf(&p.UnknownTags)
	if !ok || err != nil {
		return out, err
	}
	out.setView(v)
	return out, nil
}

// missingQueue says what there is instead of a queue.
func missingQueue(ctx context.Context, c *Client, q Queue, groupHas map[Queue][]QueuePartition) error {
	if _, err := topicDetail(ctx, c, q.Topic); errors.Is(err, kerr.TopicAuthorizationFailed) {
		return err // brokers leave out what the user may not describe
	}
	others := slices.Collect(maps.Keys(groupHas))
	if len(others) == 0 {
		queues, _ := listQueues(ctx, c, groupsOf(q.Topic), setting.Paused) // to help: a failure helps nobody
		for i := range queues {
			if queues[i].Topic == q.Topic {
				others = append(others, Queue{Topic: queues[i].Topic, Group: queues[i].Group})
			}
		}
	}
	return noSuchQueue(q, others)
}

// listQueues asks only for the configs that are named, if some are.
func listQueues(ctx context.Context, c *Client, req *kmsg.ListGroupsRequest, configNames ...string) ([]QueueState, error) {
	groups, failures := listGroups(ctx, c, req, nil, []string{TypeShare})
	if len(failures) > 0 {
		return nil, failures
	}
	names, states := []string{}, map[string]string{}
	for _, g := range groups {
		if g.Type == TypeShare {
			names, states[g.Name] = append(names, g.Name), g.State
		}
	}
	queues := []QueueState{}
	if len(names) == 0 {
		return queues, nil
	}
	found, err := lookAtGroups(ctx, c, true, names...)
	if err != nil {
		return nil, err
	}
	configs, denied, err := configsOfQueues(ctx, c, found, configNames...)
	if err != nil {
		return nil, err
	}
	deadTopics := map[string]bool{}
	for _, list := range configs {
		deadTopics[list.ownDeadTopic()] = true
	}
	for q, partitions := range found {
		s := QueueState{configs: configs[q.Group], ofDead: deadTopics[q.Topic], Topic: q.Topic, Group: q.Group, State: states[q.Group], Partitions: partitions, Paused: configs[q.Group].value(setting.Paused) == "true"}
		if s.configsDenied = denied[q.Group]; s.configsDenied != nil && len(partitions) > 0 && partitions[0].paused != nil {
			s.Paused = *partitions[0].paused
		}
		s.sum()
		queues = append(queues, s)
	}
	slices.SortFunc(queues, func(x, y QueueState) int { return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Group, y.Group)) })
	return queues, nil
}

// pageOfGroups is PageOfQueues with Kafka's requests.
func pageOfGroups(ctx context.Context, c *Client, l queuewire.List) (_ []QueueState, more bool, _ error) {
	req := groupsOf()
	if l.Topic != "" {
		req = groupsOf(l.Topic)
	}
	queues, err := listQueues(ctx, c, req, l.ConfigNames...)
	queues = slices.DeleteFunc(queues, func(s QueueState) bool {
		follows := cmp.Or(cmp.Compare(s.Topic, l.After.Topic), cmp.Compare(s.Group, l.After.Group)) > 0
		return !follows || s.Topic != cmp.Or(l.Topic, s.Topic) || s.Group != cmp.Or(l.Group, s.Group)
	})
	if l.Most > 0 && len(queues) > l.Most {
		return queues[:l.Most], true, nil
	}
	return queues, false, err
}

// queueOfGroup is askQueue with Kafka's requests.
func queueOfGroup(ctx context.Context, c *Client, d queuewire.Describe) (*QueueState, error) {
	s := &QueueState{Topic: d.Topic, Group: d.Group}
	if d.Runs != nil {
		g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
		g.GroupID = d.Group
		g.Topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: d.Topic, Partitions: []int32{d.Runs.Partition}}}
		queuewire.Look(&g.UnknownTags, d.Runs.From, d.Runs.Most)
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		req.Groups = append(req.Groups, g)
		found, err := look(ctx, c, req)
		s.Partitions = found[d.Queue]
		return s, err
	}
	found, err := lookAtGroups(ctx, c, d.Partial || !d.Counts, d.Group)
	if err != nil {
		return nil, err
	}
	if s.Partitions = found[d.Queue]; len(s.Partitions) == 0 {
		return nil, missingQueue(ctx, c, d.Queue, found)
	}
	s.sum()
	if paused := s.Partitions[0].paused; paused != nil {
		s.Paused = *paused
	}
	if !d.Configs {
		return s, nil
	}
	configs, denied, err := configsOfQueues(ctx, c, found, d.ConfigNames...)
	s.configs, s.configsDenied = configs[d.Group], denied[d.Group]
	s.Paused = s.Paused || s.configs.value(setting.Paused) == "true"
	return s, err
}
