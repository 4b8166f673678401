package broker

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeTopicPartitions (75), version 0 (KIP-966). It returns metadata in pages. Topics
// are sorted by name. A cursor names the topic and partition with which the next page
// begins.

// maxDescribedPartitions is the largest number of partitions in a page, whatever the client
// asks for, like Kafka's max.request.partition.size.limit.
const maxDescribedPartitions = 2000

func (c *conn) describeTopicPartitions(_ context.Context, req *kmsg.DescribeTopicPartitionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeTopicPartitionsResponse)
	room := min(max(req.ResponsePartitionLimit, 1), maxDescribedPartitions)
	from := kmsg.DescribeTopicPartitionsRequestCursor{}
	if req.Cursor != nil {
		from = *req.Cursor
	}
	image, may := c.srv.node.Image(), c.access()
	for _, name := range describedTopics(image, &may, req, from.Topic) {
		first := int32(0)
		if name == from.Topic {
			first = max(from.Partition, 0)
		}
		if room == 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: first}
			return resp
		}
		out, next := c.srv.describedTopic(image, &may, name, first, room)
		room -= int32(len(out.Partitions))
		resp.Topics = append(resp.Topics, out)
		if next >= 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: next}
			return resp
		}
	}
	return resp
}

// describedTopics returns the requested topics from one name on. If the request names none,
// it returns all that the client may know of.
func describedTopics(image *cluster.Image, may *access, req *kmsg.DescribeTopicPartitionsRequest, from string) []string {
	var names []string
	if len(req.Topics) == 0 {
		for t := range image.TopicsFrom(from) {
			if may.may(acl.Describe, acl.Topic, t.Name) {
				names = append(names, t.Name)
			}
		}
		return names
	}
	for i := range req.Topics {
		if name := req.Topics[i].Topic; name >= from {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// describedTopic describes at most room partitions, from first on. next is the partition
// with which the next page begins, or −1 if the topic is complete.
func (s *Server) describedTopic(image *cluster.Image, may *access, name string, first, room int32) (out kmsg.DescribeTopicPartitionsResponseTopic, next int32) {
	out = kmsg.NewDescribeTopicPartitionsResponseTopic()
	out.Topic = &name
	if err := may.check(acl.Describe, acl.Topic, name); err != nil {
		out.ErrorCode, _ = protocol.ErrorOf(err)
		return out, -1
	}
	out.AuthorizedOperations = may.operations(acl.Topic, name)
	t, err := host.TopicByName(image, name)
	if err != nil {
		if invalid := cluster.ValidateTopicName(name); invalid != nil {
			err = protocol.Errorf(kerr.InvalidTopicException, "%v", invalid)
		}
		out.ErrorCode, _ = protocol.ErrorOf(err)
		return out, -1
	}
	out.TopicID, out.IsInternal = t.ID, t.Internal
	count := int32(len(t.Partitions))
	end := min(count, first+room)
	for number := first; number < end; number++ {
		p := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
		p.Partition = number
		var err error
		p.LeaderID, p.LeaderEpoch, err = s.host.LeaderToAsk(t, number)
		p.ErrorCode, _ = protocol.ErrorOf(err)
		p.Replicas, p.ISR, p.OfflineReplicas = s.replicas(t, number)
		p.EligibleLeaderReplicas, p.LastKnownELR = []int32{}, []int32{} // Java's admin client does not accept null here
		out.Partitions = append(out.Partitions, p)
	}
	if end < count {
		return out, end
	}
	return out, -1
}
