package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// CreatePartitions (37), versions 0–3 (KIP-195).
//
//	1    the client waits out a throttle
//	2    flexible
//	3    a throttle's own error

func (c *conn) createPartitions(ctx context.Context, req *kmsg.CreatePartitionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.CreatePartitionsResponse)
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	untilLed, cancel := leadersTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	placed := c.srv.placeAlone(ctx)
	defer placed()
	image := c.srv.node.Image()
	var made []*cluster.CreatePartitions // one for each of resp.Topics; nil: none are added
	times := make(map[string]int, len(req.Topics))
	for i := range req.Topics {
		times[req.Topics[i].Topic]++
	}
	for i := range req.Topics {
		asked := &req.Topics[i]
		if times[asked.Topic] == 0 {
			continue // it is answered where it was named first
		}
		out := kmsg.NewCreatePartitionsResponseTopic()
		out.Topic = asked.Topic
		var cmd *cluster.CreatePartitions
		err := error(nil)
		if times[asked.Topic] > 1 {
			err = protocol.Errorf(kerr.InvalidRequest, "topic %q is named twice in the request", host.Clip(asked.Topic))
		} else if cmd, err = c.srv.planPartitions(image, asked); cmd != nil {
			image = image.With(cmd)
		}
		times[asked.Topic] = 0
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		resp.Topics, made = append(resp.Topics, out), append(made, cmd)
	}
	if req.ValidateOnly {
		return resp
	}
	proposeEach(ctx, c.srv, made, c.srv.queues.WithGrowthRecord, func(i int, err error) {
		fillError(&resp.Topics[i].ErrorCode, &resp.Topics[i].ErrorMessage, err)
	})
	placed()
	for i, cmd := range made {
		if cmd != nil && resp.Topics[i].ErrorCode == 0 {
			_ = c.srv.node.WaitReady(untilLed, cmd.ID, cmd.From) // the partitions exist in any case
		}
	}
	return resp
}

// planPartitions returns the command that adds partitions to a topic, or nil if there is an
// error.
func (s *Server) planPartitions(image *cluster.Image, asked *kmsg.CreatePartitionsRequestTopic) (*cluster.CreatePartitions, error) {
	t, err := host.TopicByName(image, asked.Topic)
	if err != nil {
		return nil, err
	}
	if t.Internal {
		return nil, protocol.Errorf(kerr.InvalidTopicException, "topic %q belongs to the broker: which partition holds what depends on their number", t.Name)
	}
	if image.IsMirror(t.Name) {
		return nil, protocol.Errorf(kerr.InvalidTopicException, "topic %q is a mirror, and has the partitions of its source: add them there, or promote it first", t.Name)
	}
	var assignment [][]int32
	for _, a := range asked.Assignment {
		assignment = append(assignment, a.Replicas)
	}
	return cluster.NewCreatePartitions(image, t, asked.Count, assignment, s.host.Defaults())
}
