package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeQuorum (55), versions 0–2 (KIP-595).
//
//	1    when replicas fetched and were caught up (KIP-836)
//	2    error messages, directories and addresses of nodes (KIP-853)
//
// Kafka only describes __cluster_metadata. Here each partition is a Raft group of the same
// kind, so all of them can be described.

// metadataTopic is the name of the metadata's group.
const metadataTopic = "__cluster_metadata"

// quorumsInParallel is how many leaders one request asks at a time.
const quorumsInParallel = 32

func (c *conn) describeQuorum(ctx context.Context, req *kmsg.DescribeQuorumRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeQuorumResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	req.Topics = firstOf(req.Topics, func(t *kmsg.DescribeQuorumRequestTopic) string { return t.Topic })
	resp.Topics = make([]kmsg.DescribeQuorumResponseTopic, len(req.Topics))
	var jobs []func()
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		asked.Partitions = firstOf(asked.Partitions, func(p *kmsg.DescribeQuorumRequestTopicPartition) int32 { return p.Partition })
		out.Partitions = make([]kmsg.DescribeQuorumResponseTopicPartition, len(asked.Partitions))
		for j := range asked.Partitions {
			p := &out.Partitions[j]
			p.Partition = asked.Partitions[j].Partition
			jobs = append(jobs, func() { c.srv.describeOneQuorum(ctx, asked.Topic, p) })
		}
	}
	wait.Parallel(jobs, quorumsInParallel)
	if req.Version >= 2 {
		resp.Nodes = c.quorumNodes()
	}
	return resp
}

func (s *Server) describeOneQuorum(ctx context.Context, topic string, p *kmsg.DescribeQuorumResponseTopicPartition) {
	p.LeaderID, p.LeaderEpoch, p.HighWatermark = -1, -1, -1
	q, err := s.quorum(ctx, topic, p.Partition)
	fillError(&p.ErrorCode, &p.ErrorMessage, err)
	if err != nil {
		return
	}
	p.LeaderID, p.LeaderEpoch, p.HighWatermark = q.Leader, q.Epoch, q.HighWatermark
	p.CurrentVoters, p.Observers = s.quorumMembers(q.Voters), s.quorumMembers(q.Observers)
}

func (s *Server) quorum(ctx context.Context, name string, partition int32) (Quorum, error) {
	var id [16]byte
	switch {
	case name != metadataTopic:
		t, err := existingPartition(s.node.Image(), name, partition)
		if err != nil {
			return Quorum{}, err
		}
		id = t.ID
	case partition != 0:
		return Quorum{}, protocol.Errorf(kerr.UnknownTopicOrPartition, "This server does not host this topic-partition: %s has partition 0 alone", metadataTopic)
	}
	return s.node.Quorum(ctx, id, partition)
}

func (s *Server) quorumMembers(members []QuorumMember) []kmsg.DescribeQuorumResponseTopicPartitionReplicaState {
	image := s.node.Image()
	list := make([]kmsg.DescribeQuorumResponseTopicPartitionReplicaState, len(members))
	for i, m := range members {
		list[i] = kmsg.DescribeQuorumResponseTopicPartitionReplicaState{
			ReplicaID: m.Node, LogEndOffset: m.EndOffset,
			LastFetchTimestamp: units.UnixMillis(m.Contact), LastCaughtUpTimestamp: units.UnixMillis(m.CaughtUp),
		}
		if c := m.CatchUp; c.Measured {
			queuewire.SetCatchUp(&list[i].UnknownTags, c.Bytes, c.Rate, c.Gain)
		}
		if n := image.Node(m.Node); n != nil {
			list[i].ReplicaDirectoryID = n.Directory
		}
	}
	return list
}

func (c *conn) quorumNodes() []kmsg.DescribeQuorumResponseNode {
	var nodes []kmsg.DescribeQuorumResponseNode
	for _, n := range c.srv.node.Image().Nodes() {
		out := kmsg.NewDescribeQuorumResponseNode()
		out.NodeID = n.ID
		if host, port, ok := c.address(n); ok {
			l := kmsg.NewDescribeQuorumResponseNodeListener()
			l.Name, l.Host, l.Port = c.listener.Name, host, uint16(port)
			out.Listeners = append(out.Listeners, l)
		}
		nodes = append(nodes, out)
	}
	return nodes
}
