package broker

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// TxnOffsetCommit (28), versions 0–6.
//
//	1    the client waits out a throttle
//	2    leader epochs
//	3    flexible; the consumer's member id and generation (KIP-447)
//	4    TRANSACTION_ABORTABLE (KIP-890)
//	5    it adds the group to the transaction by itself (KIP-890)
//	6    topic ids for names

const (
	txnOffsetCommitAbortableVersion = 4
	txnOffsetCommitAddsVersion      = 5
)

// startTxnOffsetCommit asks the coordinator of the transaction, and then passes the request to
// the coordinator of the group.
func (c *conn) startTxnOffsetCommit(k *call, req *kmsg.TxnOffsetCommitRequest) submission {
	s := c.srv
	failed := func(err *kerr.Error) kmsg.Response { return txnOffsetCommitFailed(req, err) }
	return submission{func(t machine.Token) {
		if req.Group == "" {
			t.Refused(kerr.InvalidGroupID)
			return
		}
		if err := s.transactions.CheckID(req.TransactionalID); err != nil {
			code, _ := protocol.ErrorOf(err)
			t.Refused(kerr.TypedErrorForCode(code))
			return
		}
		s.host.Go(func() {
			verified, err := s.verifyOffsetCommit(req)
			if err != nil {
				t.Refused(err)
				return
			}
			s.groups.Shards.Submit(req.Group, coordinators.GroupRequest(&group.Request{
				Body: req, Client: group.Client{ID: k.header.ClientID, Host: hostOf(c.ip)}, Token: t, Verified: verified,
			}))
		})
	}, failed}
}

// verifyOffsetCommit finds out whether the group's partition of __consumer_offsets is in the
// transaction, or adds it. What it returns is void when the transaction has ended.
func (s *Server) verifyOffsetCommit(req *kmsg.TxnOffsetCommitRequest) (*group.Verification, *kerr.Error) {
	offsets := s.node.Image().Topic(coordinators.OffsetsTopic)
	if offsets == nil {
		return nil, kerr.NotCoordinator
	}
	number := shard.PartitionOf(req.Group, len(offsets.Partitions))
	var v group.Verification
	if one := s.groups.Shards.At(number); one == nil || !one.View(func(m *coordinators.GroupMachine) { v = m.BeginVerification() }) {
		return nil, kerr.NotCoordinator
	}
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), answerWithin)
	defer cancel()
	producer, of := transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, []transaction.Partition{{Topic: coordinators.OffsetsTopic, Number: int32(number)}}
	err := coordinators.AfterPrevious(ctx, func() error {
		return s.transactions.Verify(ctx, req.TransactionalID, producer, of, req.Version >= txnOffsetCommitAddsVersion)
	})
	if err == nil {
		return &v, nil
	}
	if errors.Is(err, kerr.ProducerFenced) {
		return nil, kerr.InvalidProducerEpoch
	}
	if errors.Is(err, kerr.TransactionAbortable) && req.Version < txnOffsetCommitAbortableVersion {
		return nil, kerr.InvalidTxnState
	}
	code, _ := protocol.ErrorOf(err)
	return nil, kerr.TypedErrorForCode(code)
}

func txnOffsetCommitFailed(req *kmsg.TxnOffsetCommitRequest, err *kerr.Error) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
	for i := range req.Topics {
		asked := &req.Topics[i]
		t := kmsg.TxnOffsetCommitResponseTopic{Topic: asked.Topic, TopicID: asked.TopicID}
		for _, p := range asked.Partitions {
			t.Partitions = append(t.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: err.Code})
		}
		resp.Topics = append(resp.Topics, t)
	}
	return resp
}
