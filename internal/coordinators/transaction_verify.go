package coordinators

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// joinsVersion is the version of AddPartitionsToTxn between nodes.
const joinsVersion = 5

// encodePeerRequest returns a call whose body is that of one of Kafka's requests. Its answer is the
// body of the response.
func encodePeerRequest(c peercall.Call, req kmsg.Request) []byte {
	return req.AppendTo([]byte{byte(c)})
}

// answerPeer answers a request of another node's server.
func (t *Transactions) answerPeer(request []byte, reply func([]byte, error)) {
	key, version := int16(24), int16(joinsVersion)
	if peercall.Call(request[0]) == peercall.WriteMarkers {
		key, version = 27, markersVersion
	}
	req, err := protocol.Decode(key, version, request[1:])
	if err != nil {
		reply(nil, err)
		return
	}
	t.host.Go(func() {
		ctx, cancel := context.WithTimeout(t.host.UntilStop(), markerTime)
		defer cancel()
		var resp kmsg.Response
		switch req := req.(type) {
		case *kmsg.WriteTxnMarkersRequest:
			resp = t.WriteMarkers(ctx, req, t.WriteMarker)
		case *kmsg.AddPartitionsToTxnRequest:
			resp = t.AddToTransactions(ctx, req)
		}
		reply(resp.AppendTo(nil), nil)
	})
}

// Verify asks the coordinator of a transaction whether a partition is in it, or adds the
// partition (Verifier). While the coordinator moves, it asks again until ctx ends.
func (t *Transactions) Verify(ctx context.Context, id string, producer transaction.Producer, of []transaction.Partition, add bool) error {
	r := transaction.AddRequest{ID: id, Producer: producer, Partitions: of, Version: 2, Wait: concurrentMost}
	for pause := Backoff.First; ; pause = Backoff.Next(pause) {
		err := t.askCoordinator(ctx, r, add)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, kerr.NotCoordinator) && !errors.Is(err, kerr.CoordinatorLoadInProgress):
			return err
		}
		if !wait.For(ctx, pause) {
			return err
		}
	}
}

// askCoordinator asks the node that coordinates the transaction, once.
func (t *Transactions) askCoordinator(ctx context.Context, r transaction.AddRequest, add bool) error {
	if _, err := t.host.TopicExists(ctx, TransactionsTopic); err != nil {
		return kerr.CoordinatorNotAvailable
	}
	topic := t.node.Image().Topic(TransactionsTopic)
	if topic == nil {
		return kerr.InvalidProducerIDMapping // nobody has a transactional id
	}
	leader := t.node.Leader(topic.ID, int32(shard.PartitionOf(r.ID, len(topic.Partitions)))).Node
	switch {
	case leader == t.node.NodeID():
		return AsError(t.join(ctx, r, add))
	case leader < 0:
		return kerr.NotCoordinator
	}
	q := joinQuestion{AddRequest: r, add: add, done: make(chan error, 1)}
	t.joins.Add(leader, q)
	select {
	case err := <-q.done:
		return err
	case <-ctx.Done():
		return kerr.CoordinatorNotAvailable
	}
}

// joinQuestion asks another node whether a partition is in a transaction, or adds it.
type joinQuestion struct {
	transaction.AddRequest
	add  bool
	done chan error
}

// mostJoins is how many questions one request has at most.
const mostJoins = 1000

// askJoins sends questions to the node that coordinates their transactions, in one request.
func (t *Transactions) askJoins(node int32, list []joinQuestion, done func()) {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version = joinsVersion
	image := t.node.Image()
	for _, q := range list {
		one := kmsg.NewAddPartitionsToTxnRequestTransaction()
		one.TransactionalID, one.ProducerID, one.ProducerEpoch, one.VerifyOnly = q.ID, q.Producer.ID, q.Producer.Epoch, !q.add
		for _, p := range q.Partitions {
			topic := kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: p.Topic, Partitions: []int32{p.Number}}
			if known := image.Topic(p.Topic); known != nil {
				topic.UnknownTags.Set(tagJoinTopicID, known.ID[:])
			}
			one.Topics = append(one.Topics, topic)
		}
		req.Transactions = append(req.Transactions, one)
	}
	t.peers.Ask(node, encodePeerRequest(peercall.AddToTransactions, req), func(b []byte, err error) {
		resp := kmsg.NewPtrAddPartitionsToTxnResponse()
		resp.Version = joinsVersion
		if err == nil {
			err = resp.ReadFrom(b)
		}
		if err == nil && len(resp.Transactions) != len(list) {
			err = peercall.ErrMalformed
		}
		for i, q := range list {
			if err != nil {
				q.done <- protocol.Errorf(kerr.CoordinatorLoadInProgress, "the coordinator of the transaction does not answer: %v", err)
			} else {
				q.done <- joinResult(&resp.Transactions[i], len(q.Partitions))
			}
		}
		done()
	})
}

// joinResult returns nil if all partitions are in the transaction, or why one is not.
func joinResult(one *kmsg.AddPartitionsToTxnResponseTransaction, partitions int) (err error) {
	if len(one.Topics) != partitions {
		return peercall.ErrMalformed
	}
	for _, t := range one.Topics {
		if len(t.Partitions) != 1 {
			return peercall.ErrMalformed
		}
		// The other partitions are not attempted, which says nothing about the cause.
		if failure := kerr.ErrorForCode(t.Partitions[0].ErrorCode); err == nil || errors.Is(err, kerr.OperationNotAttempted) {
			err = cmp.Or(failure, err)
		}
	}
	return err
}
