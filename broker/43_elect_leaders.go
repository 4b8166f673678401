package broker

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// ElectLeaders (43), versions 0–2.
//
//	1    the type of election (KIP-460), an error for the whole answer
//	2    flexible
//
// Preferred elections hand over the leadership. Unclean elections are only for partitions
// that have lost a majority of their replicas for good. The best remaining replica then
// goes on alone. If no replica remains, elections of a type that Kafka does not have begin
// the partition anew.

// Types of elections.
const (
	electPreferred int8 = 0
	electUnclean   int8 = 1
	electEmpty     int8 = 2 // not Kafka's
)

// electionsInParallel is how many handovers of one request may be under way.
const electionsInParallel = 32

func (c *conn) electLeaders(ctx context.Context, req *kmsg.ElectLeadersRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ElectLeadersResponse)
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var refusal error
	elect := c.srv.elect
	switch {
	case ctx.Err() != nil:
		refusal = errNotBegun
	case req.Version == 0 || req.ElectionType == electPreferred:
	case (req.ElectionType == electUnclean || req.ElectionType == electEmpty) && req.Topics == nil:
		refusal = protocol.Errorf(kerr.InvalidRequest, "an unclean election may lose records: name the partitions")
	case req.ElectionType == electUnclean:
		elect = c.srv.forced(c.srv.node.Force)
	case req.ElectionType == electEmpty:
		elect = c.srv.forced(c.srv.node.ForceEmpty)
	default:
		refusal = protocol.Errorf(kerr.InvalidRequest, "elections of type %d are not known", req.ElectionType)
	}
	if req.Topics == nil && refusal == nil {
		req.Topics = c.srv.unevenLeaders()
	} else if refusal != nil {
		resp.ErrorCode, _ = protocol.ErrorOf(refusal)
	}
	req.Topics = firstOf(req.Topics, func(t *kmsg.ElectLeadersRequestTopic) string { return t.Topic })
	resp.Topics = make([]kmsg.ElectLeadersResponseTopic, len(req.Topics))
	image := c.srv.node.Image()
	var jobs []func()
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		asked.Partitions = firstOf(asked.Partitions, func(p *int32) int32 { return *p })
		out.Partitions = make([]kmsg.ElectLeadersResponseTopicPartition, len(asked.Partitions))
		for j, number := range asked.Partitions {
			p := &out.Partitions[j]
			p.Partition = number
			if refusal != nil {
				fillError(&p.ErrorCode, &p.ErrorMessage, refusal)
				continue
			}
			jobs = append(jobs, func() {
				fillError(&p.ErrorCode, &p.ErrorMessage, elect(ctx, image, asked.Topic, number))
			})
		}
	}
	wait.Parallel(jobs, electionsInParallel)
	return resp
}

// existingPartition returns the topic of a partition, or an error if the partition does not
// exist.
func existingPartition(image *cluster.Image, name string, number int32) (*cluster.Topic, error) {
	t, err := host.TopicByName(image, name)
	if err == nil && (number < 0 || int(number) >= len(t.Partitions)) {
		err = protocol.Errorf(kerr.UnknownTopicOrPartition, "topic %q has %d partitions, and no partition %d", t.Name, len(t.Partitions), number)
	}
	return t, err
}

// forced makes an election out of a function that forces a leader.
func (s *Server) forced(force func(context.Context, [16]byte, int32) error) func(context.Context, *cluster.Image, string, int32) error {
	return func(ctx context.Context, image *cluster.Image, name string, number int32) error {
		t, err := existingPartition(image, name, number)
		if err != nil {
			return err
		}
		return force(ctx, t.ID, number)
	}
}

// elect hands a partition to its preferred replica.
func (s *Server) elect(ctx context.Context, image *cluster.Image, name string, number int32) error {
	t, err := existingPartition(image, name, number)
	if err != nil {
		return err
	}
	preferred := t.Partitions[number].PreferredLeader()
	if !s.node.Alive(preferred) {
		return protocol.Errorf(kerr.PreferredLeaderNotAvailable, "node %d is not heard from", preferred)
	}
	if s.node.Leader(t.ID, number).Node == preferred {
		return protocol.Errorf(kerr.ElectionNotNeeded, "Leader election not needed for topic partition: node %d leads it already", preferred)
	}
	err = s.node.Elect(ctx, t.ID, number)
	if errors.Is(err, context.DeadlineExceeded) {
		return protocol.Errorf(kerr.RequestTimedOut, "node %d does not lead it yet", preferred)
	}
	return err
}

// unevenLeaders returns all partitions whose leader is not the preferred replica.
func (s *Server) unevenLeaders() []kmsg.ElectLeadersRequestTopic {
	var list []kmsg.ElectLeadersRequestTopic
	for t := range s.node.Image().Topics() {
		var numbers []int32
		for number, p := range t.Partitions {
			if s.node.Leader(t.ID, int32(number)).Node != p.PreferredLeader() {
				numbers = append(numbers, int32(number))
			}
		}
		if numbers != nil {
			list = append(list, kmsg.ElectLeadersRequestTopic{Topic: t.Name, Partitions: numbers})
		}
	}
	return list
}
