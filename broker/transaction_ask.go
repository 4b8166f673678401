package broker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// Requests about transactions to the server of another node have the kind (uint8), and the body
// of one of Kafka's requests. The answer is the body of the response.
const (
	leaderMarkers byte = 80 // markers for partitions that the node leads: WriteTxnMarkers 2
	leaderJoins   byte = 81 // partitions of a transaction that the node coordinates: AddPartitionsToTxn 5
)

// joinsVersion is the version of AddPartitionsToTxn between nodes.
const joinsVersion = 5

func encodePeerRequest(kind byte, req kmsg.Request) []byte { return req.AppendTo([]byte{kind}) }

// answerTransactionPeer answers a request of another node's server.
func (s *Server) answerTransactionPeer(request []byte, reply func([]byte, error)) {
	key, version := int16(24), int16(joinsVersion)
	if request[0] == leaderMarkers {
		key, version = 27, markersVersion
	}
	req, err := protocol.Decode(key, version, request[1:])
	if err != nil {
		reply(nil, err)
		return
	}
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(s.transactions.markers.ctx, markerTime)
		defer cancel()
		var resp kmsg.Response
		switch req := req.(type) {
		case *kmsg.WriteTxnMarkersRequest:
			resp = s.writeMarkers(ctx, req, s.writeMarker)
		case *kmsg.AddPartitionsToTxnRequest:
			resp = s.addToTransactions(ctx, req)
		}
		reply(resp.AppendTo(nil), nil)
	})
}

// verify asks the coordinator of a transaction whether a partition is in it, or adds the
// partition (transactionVerifier). While the coordinator moves, it asks again until ctx ends.
func (t *transactions) verify(ctx context.Context, id string, producer transaction.Producer, of []transaction.Partition, add bool) error {
	r := transaction.AddRequest{ID: id, Producer: producer, Partitions: of, Version: 2, Wait: concurrentMost}
	for pause := firstMarkerPause; ; pause = min(2*pause, longestMarkerPause) {
		err := t.askCoordinator(ctx, r, add)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, kerr.NotCoordinator) && !errors.Is(err, kerr.CoordinatorLoadInProgress):
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return err
		}
	}
}

// askCoordinator asks the node that coordinates the transaction, once.
func (t *transactions) askCoordinator(ctx context.Context, r transaction.AddRequest, add bool) error {
	s := t.srv
	if _, err := s.topicExists(ctx, transactionsTopic); err != nil {
		return kerr.CoordinatorNotAvailable
	}
	topic := s.node.Image().Topic(transactionsTopic)
	if topic == nil {
		return kerr.InvalidProducerIDMapping // nobody has a transactional id
	}
	leader := s.node.Leader(topic.ID, int32(shard.PartitionOf(r.ID, len(topic.Partitions)))).Node
	_, ok := s.node.(nodePeers)
	switch {
	case leader == s.node.NodeID():
		return asError(t.join(ctx, r, add))
	case leader < 0 || !ok:
		return kerr.NotCoordinator
	}
	q := joinQuestion{AddRequest: r, add: add, done: make(chan error, 1)}
	t.joins.add(leader, q)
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

// tagJoinTopicID is a tag of a topic in AddPartitionsToTxn between nodes: its id. Transactions name
// topics by name. A coordinator that knew an earlier topic of that name would write the marker there.
const tagJoinTopicID = 10000

// imageFor returns metadata that is not older than that of the node which asks about a transaction,
// as far as its topics go.
func (s *Server) imageFor(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction) (*cluster.Image, error) {
	image, lags := s.node.Image(), false
	for i := range asked.Topics {
		known := image.Topic(asked.Topics[i].Topic)
		asked.Topics[i].UnknownTags.Each(func(tag uint32, id []byte) {
			lags = lags || tag == tagJoinTopicID && (known == nil || !bytes.Equal(known.ID[:], id))
		})
	}
	if lags {
		return s.currentImage(ctx)
	}
	return image, nil
}

// mostJoins is how many questions one request has at most.
const mostJoins = 1000

// askJoins sends questions to the node that coordinates their transactions, in one request.
func (t *transactions) askJoins(node int32, list []joinQuestion, done func()) {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version = joinsVersion
	image := t.srv.node.Image()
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
	t.srv.node.(nodePeers).Ask(node, encodePeerRequest(leaderJoins, req), func(b []byte, err error) {
		resp := kmsg.NewPtrAddPartitionsToTxnResponse()
		resp.Version = joinsVersion
		if err == nil {
			err = resp.ReadFrom(b)
		}
		if err == nil && len(resp.Transactions) != len(list) {
			err = errPeerMessage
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
		return errPeerMessage
	}
	for _, t := range one.Topics {
		if len(t.Partitions) != 1 {
			return errPeerMessage
		}
		// The other partitions are not attempted, which says nothing about the cause.
		if failure := kerr.ErrorForCode(t.Partitions[0].ErrorCode); err == nil || errors.Is(err, kerr.OperationNotAttempted) {
			err = cmp.Or(failure, err)
		}
	}
	return err
}

// join adds partitions to a transaction that this node coordinates, or only looks whether they
// are in it.
func (t *transactions) join(ctx context.Context, r transaction.AddRequest, add bool) *kerr.Error {
	if add {
		_, err := t.ask(ctx, r.ID, func(m *transaction.Machine, now time.Time, token machine.Token, _ int64, out *machine.Effects) {
			m.Add(now, token, r, out)
		})
		return err
	}
	missing, err := t.missing(ctx, r)
	if err == nil && len(missing) > 0 {
		return kerr.TransactionAbortable
	}
	return err
}

// joinNext is join for clients that add partitions before they write. It waits until the
// producer's previous transaction has ended.
func (t *transactions) joinNext(ctx context.Context, r transaction.AddRequest) *kerr.Error {
	r.Wait = concurrentMost
	err, _ := afterPrevious(ctx, func() error { return asError(t.join(ctx, r, true)) }).(*kerr.Error)
	return err
}

// missing returns which partitions are not in a transaction that this node coordinates.
func (t *transactions) missing(ctx context.Context, r transaction.AddRequest) (map[transaction.Partition]bool, *kerr.Error) {
	// It is a read, so a node that was replaced as the coordinator without knowing does not answer.
	got, err := await(ctx, func(token machine.Token) {
		t.shards.Submit(r.ID, shard.Request[*transaction.Machine]{Token: token, Read: func(m *transaction.Machine, out *machine.Effects) { m.Verify(token, r, out) }})
	})
	if err != nil {
		return nil, err
	}
	answer, missing := got.(transaction.Answer), map[transaction.Partition]bool{}
	for _, p := range answer.Missing {
		missing[p] = true
	}
	return missing, answer.Err
}

// asError returns nil for a nil *kerr.Error.
func asError(err *kerr.Error) error {
	if err == nil {
		return nil
	}
	return err
}
