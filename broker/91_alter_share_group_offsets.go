package broker

import (
	"context"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// AlterShareGroupOffsets (91), version 0 (KIP-932). A group without members, or one that
// does not exist yet, begins anew at other offsets. With Fanfold's own tagged fields a
// group gives up records instead, or gets them again (internal/queue/queuewire). Then it may have
// members.

func (c *conn) alterShareGroupOffsets(ctx context.Context, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, shareAdminWait)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.AlterShareGroupOffsetsResponse)
	refuse := func(err *kerr.Error) kmsg.Response {
		resp.ErrorCode, resp.ErrorMessage = err.Code, &err.Description
		return resp
	}
	if !onlySteers(req) {
		if err := c.srv.changeableShare(ctx, req.GroupID); err != nil {
			return refuse(err)
		}
	}
	type place struct{ topic, partition int }
	image := c.srv.node.Image()
	change := group.ShareStates{Group: req.GroupID}
	var keys []share.Key
	var offsets []int64
	var places []place
	var steering sync.WaitGroup
	defer steering.Wait()
	resp.Topics = make([]kmsg.AlterShareGroupOffsetsResponseTopic, len(req.Topics))
	for i, asked := range req.Topics {
		out := &resp.Topics[i]
		out.Topic, out.Partitions = asked.Topic, make([]kmsg.AlterShareGroupOffsetsResponseTopicPartition, len(asked.Partitions))
		t, err := topicByName(image, asked.Topic)
		if t != nil {
			out.TopicID = t.ID
		}
		begins := false
		for j, p := range asked.Partitions {
			out.Partitions[j].Partition = p.Partition
			wrong := errors.Join(err, checkPartition(t, p.Partition))
			if wrong == nil && p.StartOffset < 0 {
				wrong = protocol.Errorf(kerr.InvalidRequest, "a group cannot begin at offset %d", p.StartOffset)
			}
			if wrong != nil {
				c.shareAltered(&out.Partitions[j], wrong)
				continue
			}
			k := share.Key{Group: req.GroupID, Topic: t.ID, Partition: p.Partition}
			if how, last := queuewire.Steers(&p.UnknownTags); how != queuewire.BeginAnew {
				ask := leaderAsk{kind: leaderGiveUp, key: k, offset: p.StartOffset, number: last}
				if how == queuewire.BringsBack {
					hold, ok := queuewire.Holds(&p.UnknownTags)
					if !ok {
						c.shareAltered(&out.Partitions[j], protocol.Errorf(kerr.InvalidRequest, "records cannot be held back for longer than %v", queuewire.MaxDelay))
						continue
					}
					ask.kind, ask.millis = leaderBack, hold.Milliseconds()
				}
				steering.Go(func() { c.shareAltered(&out.Partitions[j], c.srv.steer(ctx, ask)) })
				continue
			}
			if !begins {
				begins = true
				change.Made = append(change.Made, shareTopic(image, t))
			}
			keys = append(keys, k)
			offsets, places = append(offsets, p.StartOffset), append(places, place{i, j})
		}
	}
	if len(keys) == 0 {
		return resp
	}
	// The coordinator is told first, because it has to know all states that exist.
	if err := c.srv.shareStatesChanged(ctx, change); err != nil {
		return refuse(err)
	}
	for i, err := range c.srv.restartShares(ctx, keys, func(i int) int64 { return offsets[i] }) {
		if err != nil {
			c.shareAltered(&resp.Topics[places[i].topic].Partitions[places[i].partition], err)
		}
	}
	return resp
}

// onlySteers reports whether the request only gives up records or brings them back, so that
// the group begins anew nowhere.
func onlySteers(req *kmsg.AlterShareGroupOffsetsRequest) bool {
	some := false
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if how, _ := queuewire.Steers(&p.UnknownTags); how == queuewire.BeginAnew {
				return false
			}
			some = true
		}
	}
	return some
}

// steer makes the leader of a partition give up records for a group, or bring them back. If
// the group has not begun to read the partition, there is nothing to bring back.
func (s *Server) steer(ctx context.Context, ask leaderAsk) error {
	if l, err := s.shareStates.Peek(ctx, ask.key); err != nil || !l.Known {
		return err
	}
	done := make(chan error, 1)
	s.askLeader(ctx, ask, func(a leaderAnswer, err error) {
		if err == nil && len(a.view) > 0 {
			_, err = decodeNumber(a.view)
		}
		done <- err
	})
	return <-done
}

func (c *conn) shareAltered(p *kmsg.AlterShareGroupOffsetsResponseTopicPartition, err error) {
	if err == nil {
		return
	}
	code, text := c.srv.shareError(err)
	p.ErrorCode, p.ErrorMessage = code, &text
}
