package broker

import (
	"context"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeShareGroupOffsets (90), versions 0 and 1.
//
//	0    share groups (KIP-932)
//	1    lag (KIP-1226)
//
// Fanfold's own tagged fields tell more (internal/queue/queuewire).

func (c *conn) describeShareGroupOffsets(ctx context.Context, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, shareAdminWait)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.DescribeShareGroupOffsetsResponse)
	for _, g := range firstOf(req.Groups, func(g *kmsg.DescribeShareGroupOffsetsRequestGroup) string { return g.GroupID }) {
		resp.Groups = append(resp.Groups, c.srv.describeShareOffsets(ctx, g))
	}
	return resp
}

// describeShareOffsets describes the requested partitions. If none are named, it describes
// all of which the group may have a state.
func (s *Server) describeShareOffsets(ctx context.Context, g kmsg.DescribeShareGroupOffsetsRequestGroup) kmsg.DescribeShareGroupOffsetsResponseGroup {
	if queuewire.Advises(&g.UnknownTags) {
		return s.adviceGroup(ctx, g.GroupID)
	}
	out := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
	out.GroupID = g.GroupID
	image := s.node.Image()
	if g.Topics == nil {
		topics, err := s.shareTopics(ctx, g.GroupID)
		if err != nil {
			out.ErrorCode, out.ErrorMessage = err.Code, &err.Description
			return out
		}
		for _, t := range topics {
			if named := image.TopicByID(t.ID); named != nil {
				g.Topics = append(g.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: named.Name, Partitions: t.Partitions})
			}
		}
	}
	from, runs, looks := queuewire.Looks(&g.UnknownTags)
	if looks {
		configs := s.shareGroup(g.GroupID)
		queuewire.SetPaused(&out.UnknownTags, configs.Paused)
		if configs.BackoffMillis > 0 {
			queuewire.SetHasBackoff(&out.UnknownTags)
		}
	}
	var wg sync.WaitGroup
	out.Topics = make([]kmsg.DescribeShareGroupOffsetsResponseGroupTopic, len(g.Topics))
	for i, asked := range g.Topics {
		t, err := topicByName(image, asked.Topic)
		topic := &out.Topics[i]
		topic.Topic, topic.Partitions = asked.Topic, make([]kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, len(asked.Partitions))
		if t != nil {
			topic.TopicID = t.ID
		}
		for j, number := range asked.Partitions {
			p := &topic.Partitions[j]
			p.Partition, p.StartOffset, p.Lag = number, -1, -1
			if err := errors.Join(err, checkPartition(t, number)); err != nil {
				s.shareOffsetFailed(p, err)
				continue
			}
			k := share.Key{Group: g.GroupID, Topic: t.ID, Partition: number}
			wg.Go(func() {
				s.describeShareOffset(ctx, k, p)
				if looks && p.ErrorCode == 0 && p.StartOffset >= 0 {
					s.lookIntoShare(ctx, leaderAsk{kind: leaderLook, key: k, offset: from, number: int64(runs)}, p)
				}
			})
		}
	}
	wg.Wait()
	return out
}

// checkPartition returns UNKNOWN_TOPIC_OR_PARTITION if the topic does not have that
// partition.
func checkPartition(t *cluster.Topic, number int32) error {
	if t != nil && (number < 0 || int(number) >= len(t.Partitions)) {
		return protocol.Errorf(kerr.UnknownTopicOrPartition, "topic %q has %d partitions, and no partition %d", t.Name, len(t.Partitions), number)
	}
	return nil
}

func (s *Server) shareOffsetFailed(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, err error) {
	code, text := s.shareError(err)
	p.ErrorCode, p.ErrorMessage = code, &text
}

// describeShareOffset asks for the state of a share partition and for the end of the
// partition. If the group has not begun to read the partition, there is no offset.
func (s *Server) describeShareOffset(ctx context.Context, k share.Key, p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) {
	end := make(chan int64, 1)
	var unreachable error
	s.askLeader(ctx, leaderAsk{kind: leaderEnd, key: k}, func(a leaderAnswer, err error) {
		unreachable = err
		end <- a.end
	})
	loaded, err := s.shareStates.Peek(ctx, k)
	last := <-end
	if err := errors.Join(err, unreachable); err != nil {
		s.shareOffsetFailed(p, err)
		return
	}
	if !loaded.Known {
		return
	}
	p.StartOffset, p.LeaderEpoch = loaded.State.Start(), loaded.Epoch
	p.Lag = max(0, last-p.StartOffset-loaded.Finished)
}

// lookIntoShare adds what a request with queuewire.Look asks for.
func (s *Server) lookIntoShare(ctx context.Context, ask leaderAsk, p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) {
	done := make(chan error, 1)
	s.askLeader(ctx, ask, func(a leaderAnswer, err error) {
		queuewire.SetEncoded(&p.UnknownTags, a.view)
		done <- err
	})
	if err := <-done; err != nil {
		s.shareOffsetFailed(p, err)
	}
}
