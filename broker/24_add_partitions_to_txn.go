package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// AddPartitionsToTxn (24), versions 0–5.
//
//	1    the client waits out a throttle
//	2    PRODUCER_FENCED
//	3    flexible
//	4    from brokers: several transactions, which may only be looked at (KIP-890)
//	5    from brokers: TRANSACTION_ABORTABLE
//
// Either all partitions of a transaction are added, or none. Clients add no partition of an
// internal topic: AddOffsetsToTxn does that for them.

const (
	addPartitionsFencedVersion = 2
	addPartitionsManyVersion   = 4
)

func (c *conn) addPartitionsToTxn(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if req.Version >= addPartitionsManyVersion {
		return c.srv.transactions.AddToTransactions(ctx, req)
	}
	resp := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	asked := kmsg.NewAddPartitionsToTxnRequestTransaction()
	asked.TransactionalID, asked.ProducerID, asked.ProducerEpoch = req.TransactionalID, req.ProducerID, req.ProducerEpoch
	for _, t := range req.Topics {
		asked.Topics = append(asked.Topics, kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	result := c.srv.transactions.AddForClient(ctx, &asked, req.Version >= addPartitionsFencedVersion)
	for _, t := range req.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: result(t.Topic, p)})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}
