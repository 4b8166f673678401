package broker

import (
	"context"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// DescribeShareGroupOffsets (90), versions 0 and 1.
//
//	0    share groups (KIP-932)
//	1    lag (KIP-1226)
//
// Fanfold's own tagged fields tell more (internal/queue/queuewire).

func (c *conn) describeShareGroupOffsets(ctx context.Context, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	electing, stop := context.WithTimeout(ctx, queue.ElectionWait)
	defer stop()
	resp := req.ResponseKind().(*kmsg.DescribeShareGroupOffsetsResponse)
	groups := firstOf(req.Groups, func(g *kmsg.DescribeShareGroupOffsetsRequestGroup) string { return g.GroupID })
	resp.Groups = make([]kmsg.DescribeShareGroupOffsetsResponseGroup, len(groups))
	describe := make([]func(), len(groups))
	for i := range groups {
		describe[i] = func() { resp.Groups[i] = c.srv.describeShareOffsets(ctx, electing, groups[i]) }
	}
	wait.Parallel(describe, describedTogether)
	return resp
}

// describedTogether is how many groups of a request are described at a time. Each waits several times for
// a coordinator or a leader, and a list of all queues names thousands.
const describedTogether = 64

// describeShareOffsets describes the requested partitions. If none are named, it describes
// all of which the group may have a state. If the client accepts a partial answer, partitions
// without a leader have only until electing ends.
func (s *Server) describeShareOffsets(ctx, electing context.Context, g kmsg.DescribeShareGroupOffsetsRequestGroup) kmsg.DescribeShareGroupOffsetsResponseGroup {
	if queuewire.Advises(&g.UnknownTags) {
		return s.adviceGroup(ctx, g.GroupID)
	}
	out := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
	out.GroupID = g.GroupID
	image := s.node.Image()
	if g.Topics == nil {
		topics, err := s.groups.ShareTopics(ctx, g.GroupID)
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
		configs := s.queues.GroupConfig(g.GroupID)
		if len(g.Topics) == 1 {
			configs = s.queues.QueueConfig(queuewire.Queue{Topic: g.Topics[0].Topic, Group: g.GroupID})
		}
		queuewire.SetPaused(&out.UnknownTags, configs.Paused)
		if configs.BackoffMillis > 0 {
			queuewire.SetHasBackoff(&out.UnknownTags)
		}
	}
	partial := queuewire.AcceptsPartial(&g.UnknownTags)
	var wg sync.WaitGroup
	out.Topics = make([]kmsg.DescribeShareGroupOffsetsResponseGroupTopic, len(g.Topics))
	for i, asked := range g.Topics {
		t, err := host.TopicByName(image, asked.Topic)
		topic := &out.Topics[i]
		topic.Topic, topic.Partitions = asked.Topic, make([]kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, len(asked.Partitions))
		if t != nil {
			topic.TopicID = t.ID
		}
		for j, number := range asked.Partitions {
			p := &topic.Partitions[j]
			p.Partition, p.StartOffset, p.Lag = number, -1, -1
			if err := errors.Join(err, host.CheckPartition(t, number)); err != nil {
				s.shareOffsetFailed(p, err)
				continue
			}
			k := share.Key{Group: g.GroupID, Topic: t.ID, Partition: number}
			wg.Go(func() {
				if partial {
					if err := s.queues.AwaitProgressLeaders(electing, k); err != nil {
						s.shareOffsetFailed(p, err)
						return
					}
				}
				at, err := s.queues.Progress(ctx, k)
				p.StartOffset, p.Lag, p.LeaderEpoch = at.Start, at.Lag, at.LeaderEpoch
				if looks && at.Start >= 0 {
					var view []byte
					view, err = s.queues.Peek(ctx, k, from, int(runs))
					queuewire.SetEncoded(&p.UnknownTags, view)
				}
				if err != nil {
					s.shareOffsetFailed(p, err)
				}
			})
		}
	}
	wg.Wait()
	return out
}

func (s *Server) shareOffsetFailed(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, err error) {
	code, text := s.shareError(err)
	p.ErrorCode, p.ErrorMessage = code, &text
}

// adviceGroup answers a request for advice in DescribeShareGroupOffsets.
func (s *Server) adviceGroup(ctx context.Context, id string) kmsg.DescribeShareGroupOffsetsResponseGroup {
	out := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
	out.GroupID = id
	b, err := s.queues.Adviser.Advice(ctx, id)
	if err != nil {
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		return out
	}
	queuewire.SetAdvice(&out.UnknownTags, b)
	return out
}
