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

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// Kafka's requests know share groups, and no queues. The verbs of groups use them, and so do those of queues
// if a queuewire.Call gets no answer: with Apache Kafka, or if the group's name has more than 255 bytes.

// groupQueue is what a share group does on one topic, and what the user may do with the group.
type groupQueue struct {
	queuewire.Described
	access queuewire.GroupAccess
}

// LookAtGroups asks how share groups are in all partitions that they have begun with, by
// group and topic.
func LookAtGroups(ctx context.Context, c *Client, groups ...string) (map[Queue][]QueuePartition, error) {
	return queuePartitions(lookAtGroups(ctx, c, false, groups...))
}

func queuePartitions(found map[Queue]groupQueue, err error) (map[Queue][]QueuePartition, error) {
	all := map[Queue][]QueuePartition{}
	for q, told := range found {
		s, err := jobs.StateOf(&told.Described)
		if err != nil {
			return nil, err
		}
		all[q] = s.Partitions
	}
	return all, err
}

// lookAtGroups is LookAtGroups. With partial, a partition without a leader gets a Note, and does not
// hold up the others. That is for what people read, and not for decisions.
func lookAtGroups(ctx context.Context, c *Client, partial bool, groups ...string) (map[Queue]groupQueue, error) {
	all := map[Queue]groupQueue{}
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

func look(ctx context.Context, c *Client, req *kmsg.DescribeShareGroupOffsetsRequest) (map[Queue]groupQueue, error) {
	const doing = "look at share groups"
	resp, err := req.RequestWith(ctx, reading{c})
	if errors.Is(err, kerr.GroupAuthorizationFailed) && len(req.Groups) == 1 {
		return nil, GroupError(req.Groups[0].GroupID, err, "")
	}
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	found := map[Queue]groupQueue{}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if err := kerr.ErrorForCode(g.ErrorCode); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return nil, GroupError(g.GroupID, err, orEmpty(g.ErrorMessage))
		}
		for j := range g.Topics {
			t := &g.Topics[j]
			q := Queue{Topic: t.Topic, Group: g.GroupID}
			told := groupQueue{queuewire.Described{Queue: q}, queuewire.GroupAccessOf(&g.UnknownTags)}
			told.Paused, _ = queuewire.Paused(&g.UnknownTags) // addConfigs also sets it
			for k := range t.Partitions {
				p, err := queuePartitionOf(&t.Partitions[k])
				if err != nil {
					return nil, fmt.Errorf("%s: %s: %w", doing, q, err)
				}
				told.Partitions = append(told.Partitions, p)
			}
			slices.SortFunc(told.Partitions, func(x, y queuewire.Partition) int { return cmp.Compare(x.Partition, y.Partition) })
			if len(told.Partitions) > 0 {
				found[q] = told
			}
		}
	}
	return found, nil
}

func queuePartitionOf(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (queuewire.Partition, error) {
	out := queuewire.Partition{Partition: p.Partition, Start: p.StartOffset}
	if p.ErrorCode != 0 {
		out.Failure = &queuewire.Failure{Code: p.ErrorCode, Text: orEmpty(p.ErrorMessage)}
		return out, nil
	}
	v, ok, err := queuewire.ViewOf(&p.UnknownTags)
	if ok {
		out.View = queuewire.Encode(v)
	}
	return out, err
}

// missingQueue says what there is instead of a queue.
func missingQueue(ctx context.Context, c *Client, q Queue, groupHas map[Queue]groupQueue) error {
	if _, err := LookUpTopic(ctx, c, q.Topic); errors.Is(err, kerr.TopicAuthorizationFailed) {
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
	if err := addConfigs(ctx, c, found, configNames...); err != nil {
		return nil, err
	}
	deadTopics := map[string]bool{}
	for _, told := range found {
		deadTopics[jobs.ConfigList(told.Configs).OwnDeadTopic()] = true
	}
	for q, told := range found {
		told.State, told.DeadLetters = states[q.Group], deadTopics[q.Topic]
		s, err := jobs.StateOf(&told.Described)
		if err != nil {
			return nil, err
		}
		queues = append(queues, *s)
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

// queueOfGroup answers a queuewire.Describe with Kafka's requests.
func queueOfGroup(ctx context.Context, c *Client, d queuewire.Describe) (queuewire.Described, error) {
	if d.Runs != nil {
		g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
		g.GroupID = d.Group
		g.Topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: d.Topic, Partitions: []int32{d.Runs.Partition}}}
		queuewire.Look(&g.UnknownTags, d.Runs.From, d.Runs.Most)
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		req.Groups = append(req.Groups, g)
		found, err := look(ctx, c, req)
		return queuewire.Described{Queue: d.Queue, Partitions: found[d.Queue].Partitions}, err
	}
	found, err := lookAtGroups(ctx, c, d.Partial || !d.Counts, d.Group)
	if err == nil && len(found[d.Queue].Partitions) == 0 {
		err = missingQueue(ctx, c, d.Queue, found)
	}
	if err == nil && d.Configs {
		err = addConfigs(ctx, c, found, d.ConfigNames...)
	}
	return found[d.Queue].Described, err
}

// addConfigs adds the configs of their groups to queues. It does not ask for configs that the brokers would
// refuse, because that would be an event in their audit log.
func addConfigs(ctx context.Context, c *Client, queues map[Queue]groupQueue, names ...string) (err error) {
	allowed := map[string]bool{}
	for q, told := range queues {
		if !told.access.Lacks(kmsg.ACLOperationDescribeConfigs) {
			allowed[q.Group] = true
		}
	}
	var configs map[string]jobs.ConfigList
	var refused map[string]error
	if len(allowed) > 0 {
		configs, refused, err = visibleGroupConfigs(ctx, c, slices.Sorted(maps.Keys(allowed)), names...)
	}
	for q, told := range queues {
		told.Configs = configs[q.Group]
		told.ConfigsHidden = !allowed[q.Group] || refused[q.Group] != nil
		told.Paused = told.Paused || configs[q.Group].Value(setting.Paused) == "true"
		queues[q] = told
	}
	return err
}
