package broker

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/protocol"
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
	return c.srv.addToTransactions(ctx, req)
}

func (s *Server) addToTransactions(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) *kmsg.AddPartitionsToTxnResponse {
	resp := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	if req.Version >= addPartitionsManyVersion {
		resp.Transactions = make([]kmsg.AddPartitionsToTxnResponseTransaction, len(req.Transactions))
		var all sync.WaitGroup
		for i := range req.Transactions {
			all.Go(func() { s.addToOne(ctx, &req.Transactions[i], &resp.Transactions[i], i >= mostJoins) })
		}
		all.Wait()
		return resp
	}
	asked := kmsg.NewAddPartitionsToTxnRequestTransaction()
	asked.TransactionalID, asked.ProducerID, asked.ProducerEpoch = req.TransactionalID, req.ProducerID, req.ProducerEpoch
	for _, t := range req.Topics {
		asked.Topics = append(asked.Topics, kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	result := s.addToTransaction(ctx, &asked, 0, req.Version)
	for _, t := range req.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: result(t.Topic, p)})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

// addToOne answers for one of several transactions.
func (s *Server) addToOne(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction, out *kmsg.AddPartitionsToTxnResponseTransaction, refused bool) {
	out.TransactionalID = asked.TransactionalID
	result := func(string, int32) int16 { return kerr.InvalidRequest.Code }
	if !refused {
		result = s.addToTransaction(ctx, asked, 2, addPartitionsManyVersion)
	}
	for _, t := range asked.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTransactionTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTransactionTopicPartition{
				Partition: p, ErrorCode: result(t.Topic, p),
			})
		}
		out.Topics = append(out.Topics, topic)
	}
}

// addToTransaction adds partitions to one transaction, or looks whether they are in it. It
// returns a function that gives the error code of each.
func (s *Server) addToTransaction(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction, protocolVersion int8, version int16) func(topic string, partition int32) int16 {
	all := func(code int16) func(string, int32) int16 { return func(string, int32) int16 { return code } }
	if err := s.transactions.checkTransactional(asked.TransactionalID); err != nil {
		code, _ := protocol.ErrorOf(err)
		return all(code)
	}
	r := transaction.AddRequest{
		ID: asked.TransactionalID, Producer: transaction.Producer{ID: asked.ProducerID, Epoch: asked.ProducerEpoch}, Version: protocolVersion,
		Wait: concurrentShort, // other transactions of the request wait too
	}
	refused := map[transaction.Partition]int16{}
	image, lags := s.imageFor(ctx, asked)
	if lags != nil {
		return all(kerr.CoordinatorLoadInProgress.Code)
	}
	for _, t := range asked.Topics {
		for _, number := range t.Partitions {
			p := transaction.Partition{Topic: t.Topic, Number: number}
			if topic := image.Topic(t.Topic); topic == nil || number < 0 || int(number) >= len(topic.Partitions) {
				refused[p] = kerr.UnknownTopicOrPartition.Code
			} else if internalTopics[t.Topic] && version < addPartitionsManyVersion {
				refused[p] = kerr.TopicAuthorizationFailed.Code
			}
			r.Partitions = append(r.Partitions, p)
		}
	}
	if len(refused) > 0 && !asked.VerifyOnly {
		return func(topic string, partition int32) int16 {
			if code := refused[transaction.Partition{Topic: topic, Number: partition}]; code != 0 {
				return code
			}
			return kerr.OperationNotAttempted.Code
		}
	}
	switch {
	case version < addPartitionsManyVersion:
		return all(fencedCode(s.transactions.joinNext(ctx, r), version >= addPartitionsFencedVersion))
	case !asked.VerifyOnly:
		return all(fencedCode(s.transactions.join(ctx, r, true), true))
	}
	missing, err := s.transactions.missing(ctx, r)
	if err != nil {
		return all(err.Code)
	}
	return func(topic string, partition int32) int16 {
		if missing[transaction.Partition{Topic: topic, Number: partition}] {
			return kerr.TransactionAbortable.Code
		}
		return 0
	}
}
