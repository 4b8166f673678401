package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// committer commits offsets for a group without members, and reads them back. The offsets
// always rise. It repeats a commit until it knows the result. If it gives up, it goes on
// with another group.
type committer struct {
	w      *workload
	client *Client
	rng    *rand.Rand

	group  uint32
	node   int32           // the coordinator; 0: not known
	offset map[place]int64 // the last committed ones
}

// run commits until ctx ends.
func (c *committer) run(ctx context.Context, think time.Duration) {
	defer c.client.Close()
	c.client.abort = true // a request that timed out must not be carried out later
	c.renew()
	for ctx.Err() == nil {
		switch pick := c.rng.IntN(90); {
		case pick == 0:
			c.delete(ctx)
		case pick <= 30:
			c.ask(ctx)
		default:
			c.commit(ctx)
		}
		wait.For(ctx, time.Duration(c.rng.ExpFloat64()*float64(think)))
	}
}

// renew begins another group.
func (c *committer) renew() {
	c.group, c.node, c.offset = c.w.newGroup(), 0, map[place]int64{}
}

func (c *committer) name() string { return fmt.Sprint("group-", c.group) }

// coordinator returns the group's coordinator. If it is not known, it asks any node.
func (c *committer) coordinator(ctx context.Context) (int32, error) {
	if c.node > 0 {
		return c.node, nil
	}
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.SetVersion(findCoordinatorVersion)
	req.CoordinatorKeys = []string{c.name()}
	resp, err := c.client.Ask(ctx, c.client.anyNode(), req, askTimeout)
	if err != nil {
		c.w.count(&c.w.failedAsks)
		return 0, err
	}
	got := resp.(*kmsg.FindCoordinatorResponse).Coordinators[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		c.w.refused(err)
		return 0, err
	}
	c.node = got.NodeID
	return c.node, nil
}

// exchange sends a request to the coordinator. If the error is errNotSent, the request was
// not carried out.
func (c *committer) exchange(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	node, err := c.coordinator(ctx)
	if err != nil {
		return nil, errors.Join(errNotSent, err)
	}
	c.w.count(&c.w.requests)
	resp, err := c.client.Ask(ctx, node, req, askTimeout)
	if err != nil {
		c.w.count(&c.w.failedAsks)
		c.node = 0
	}
	return resp, err
}

// commit commits some partitions of a topic.
func (c *committer) commit(ctx context.Context) {
	topic := c.w.topics[c.rng.IntN(len(c.w.topics))]
	req := kmsg.NewPtrOffsetCommitRequest()
	req.SetVersion(offsetCommitVersion)
	req.Group, req.Generation = c.name(), -1
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic = topic.Name
	for number := range topic.Partitions {
		if number > 0 && c.rng.IntN(2) == 0 {
			continue
		}
		at := place{topic, number}
		c.offset[at] += 1 + c.rng.Int64N(5)
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset = number, c.offset[at]
		t.Partitions = append(t.Partitions, p)
	}
	req.Topics = append(req.Topics, t)
	began, start, maybe := time.Now(), c.w.history.Now(), false
	for ctx.Err() == nil && time.Since(began) < giveUp {
		resp, err := c.exchange(ctx, req)
		if err == nil && c.accepted(resp.(*kmsg.OffsetCommitResponse)) {
			c.record(topic, t, start, history.OK)
			c.w.made("offsets committed", place{})
			return
		}
		maybe = maybe || !errors.Is(err, errNotSent)
		wait.For(ctx, time.Duration(20+c.rng.IntN(80))*time.Millisecond)
	}
	outcome := history.Refused
	if maybe {
		outcome = history.Unknown
	}
	c.record(topic, t, start, outcome)
	c.renew()
}

// delete deletes the group and begins another one.
func (c *committer) delete(ctx context.Context) {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.SetVersion(deleteGroupsVersion)
	req.Groups = []string{c.name()}
	began, maybe := time.Now(), len(c.offset) == 0
	for ctx.Err() == nil && time.Since(began) < giveUp {
		resp, err := c.exchange(ctx, req)
		if err == nil {
			err = kerr.ErrorForCode(resp.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode)
			if err == nil || maybe && errors.Is(err, kerr.GroupIDNotFound) {
				c.w.deleted(c.name())
				break
			}
			c.again(err)
		}
		maybe = maybe || !errors.Is(err, errNotSent)
		wait.For(ctx, time.Duration(20+c.rng.IntN(80))*time.Millisecond)
	}
	c.renew()
}

// accepted reports whether all of a commit was carried out.
func (c *committer) accepted(resp *kmsg.OffsetCommitResponse) bool {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				c.again(err)
				return false
			}
		}
	}
	return true
}

// again handles an error after which the client looks for the coordinator again.
func (c *committer) again(err error) {
	c.node = 0
	if kerr.IsRetriable(err) {
		c.w.refused(err)
	} else {
		c.w.complain("the coordinator of %s answers: %v", c.name(), err)
	}
}

func (c *committer) record(topic *Topic, t kmsg.OffsetCommitRequestTopic, start int64, outcome history.Outcome) {
	for _, p := range t.Partitions {
		c.w.history.Append(history.Op{
			Kind: history.Commit, Outcome: outcome, Client: c.group, Topic: topic.Name, Partition: p.Partition,
			Offset: p.Offset, Start: start,
		})
		if m := c.w.mirroring; m != nil {
			m.seen.noteCommit(groupPlace{place{topic, p.Partition}, c.group}, p.Offset)
		}
	}
}

// ask asks what the group has committed for a topic.
func (c *committer) ask(ctx context.Context) {
	c.fetch(ctx, c.w.topics[c.rng.IntN(len(c.w.topics))])
}

// fetch returns what the group has committed for a topic, with -1 for partitions without an
// offset. ok is false if there was no answer.
func (c *committer) fetch(ctx context.Context, topic *Topic) (map[int32]int64, bool) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.SetVersion(offsetFetchVersion)
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = c.name()
	t := kmsg.NewOffsetFetchRequestGroupTopic()
	t.Topic = topic.Name
	for number := range topic.Partitions {
		t.Partitions = append(t.Partitions, number)
	}
	g.Topics = append(g.Topics, t)
	req.Groups = append(req.Groups, g)
	start := c.w.history.Now()
	resp, err := c.exchange(ctx, req)
	if err != nil {
		return nil, false
	}
	got := resp.(*kmsg.OffsetFetchResponse).Groups[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		c.again(err)
		return nil, false
	}
	committed := map[int32]int64{}
	for _, t := range got.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				c.again(err)
				return nil, false
			}
			committed[p.Partition] = max(p.Offset, -1)
			c.w.history.Append(history.Op{
				Kind: history.Committed, Client: c.group, Topic: topic.Name, Partition: p.Partition,
				Offset: committed[p.Partition], Start: start,
			})
		}
	}
	return committed, true
}

// deleted notes a group that must never be seen again.
func (w *workload) deleted(group string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.deleted[group] = true
}

// checkGroups complains about deleted groups that still exist.
func (w *workload) checkGroups(ctx context.Context) error {
	client := w.newClient()
	defer client.Close()
	req := kmsg.NewPtrListGroupsRequest()
	req.SetVersion(listGroupsVersion)
	for _, n := range w.cluster.nodes {
		for {
			resp, err := client.Ask(ctx, n.ID, req, askTimeout)
			if err == nil {
				err = kerr.ErrorForCode(resp.(*kmsg.ListGroupsResponse).ErrorCode)
			}
			if err == nil {
				w.compareGroups(n.ID, resp.(*kmsg.ListGroupsResponse))
				break
			}
			if !wait.For(ctx, 50*time.Millisecond) {
				return fmt.Errorf("list the groups of node %d: %w", n.ID, err)
			}
		}
	}
	return nil
}

func (w *workload) compareGroups(node int32, got *kmsg.ListGroupsResponse) {
	for _, g := range got.Groups {
		if w.mu.deleted[g.Group] {
			w.complain("node %d still has %s, which was deleted", node, g.Group)
		}
	}
}
