package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
)

// DescribeProducers (61), version 0 (KIP-664).
//
// A replica answers from its own log, whether it leads or follows. So kafka-transactions.sh can
// look for hanging transactions on one broker, and compare replicas.

func (c *conn) describeProducers(_ context.Context, req *kmsg.DescribeProducersRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeProducersResponse)
	image := c.srv.node.Image()
	req.Topics = firstOf(req.Topics, func(t *kmsg.DescribeProducersRequestTopic) string { return t.Topic })
	resp.Topics = make([]kmsg.DescribeProducersResponseTopic, len(req.Topics))
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		asked.Partitions = firstOf(asked.Partitions, func(p *int32) int32 { return *p })
		out.Partitions = make([]kmsg.DescribeProducersResponseTopicPartition, len(asked.Partitions))
		for j, number := range asked.Partitions {
			p := &out.Partitions[j]
			p.Partition = number
			producers, err := c.srv.producersOf(image, asked.Topic, number)
			p.ActiveProducers = producers
			fillError(&p.ErrorCode, &p.ErrorMessage, err)
		}
	}
	return resp
}

// producersOf returns the producers that this node's replica of a partition knows.
func (s *Server) producersOf(image *cluster.Image, topic string, partition int32) ([]kmsg.DescribeProducersResponseTopicPartitionActiveProducer, error) {
	if err := cluster.ValidateTopicName(topic); err != nil {
		return nil, err
	}
	t, err := host.TopicByName(image, topic)
	if err != nil {
		return nil, err
	}
	r, err := s.host.ReplicaOf(t, partition)
	if err != nil {
		return nil, err
	}
	return activeProducers(r), nil
}

func activeProducers(r Replica) []kmsg.DescribeProducersResponseTopicPartitionActiveProducer {
	producers := r.Producers()
	list := make([]kmsg.DescribeProducersResponseTopicPartitionActiveProducer, len(producers))
	for i, state := range producers {
		list[i] = kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
			ProducerID: state.ProducerID, ProducerEpoch: int32(state.ProducerEpoch),
			LastSequence: state.LastSequence, LastTimestamp: state.LastTimestamp,
			CoordinatorEpoch: state.CoordinatorEpoch, CurrentTxnStartOffset: state.TransactionStart,
		}
	}
	return list
}
