package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/protocol"
)

// AddOffsetsToTxn (25), versions 0–4.
//
//	1    the client waits out a throttle
//	2    PRODUCER_FENCED
//	3    flexible
//	4    TRANSACTION_ABORTABLE (KIP-890)
//
// It adds the partition of __consumer_offsets that has the group's offsets.

const addOffsetsFencedVersion = 2

func (c *conn) addOffsetsToTxn(ctx context.Context, req *kmsg.AddOffsetsToTxnRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	s := c.srv
	err := s.transactions.CheckID(req.TransactionalID)
	if err != nil {
		resp.ErrorCode, _ = protocol.ErrorOf(err)
		return resp
	}
	offsets, err := s.groups.EnsureTopic(ctx)
	if err != nil {
		resp.ErrorCode, _ = protocol.ErrorOf(err)
		return resp
	}
	resp.ErrorCode = coordinators.FencedCode(s.transactions.JoinNext(ctx, transaction.AddRequest{
		ID: req.TransactionalID, Producer: transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
		Partitions: []transaction.Partition{{Topic: coordinators.OffsetsTopic, Number: int32(shard.PartitionOf(req.Group, len(offsets.Partitions)))}},
	}), req.Version >= addOffsetsFencedVersion)
	return resp
}
