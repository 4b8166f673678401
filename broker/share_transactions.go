package broker

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// A member of a share group can accept records in a transaction of a producer (queuewire.In). The
// participant of the transaction is the partition of __share_group_state that has the group's
// state. A node that gets such an acknowledgement
//
//  1. adds that partition to the transaction,
//  2. stores there that the records are the transaction's,
//  3. asks the transaction's coordinator whether the transaction is still open, and answers.
//
// When the transaction ends, its coordinator sends a marker to the leader of that partition
// (writeShareMarker). The leader looks for records of the transaction, and asks the leaders of
// their partitions to accept or release them. The marker is confirmed when none are left. Until
// then the coordinator repeats it, whichever node fails.
//
// So if the coordinator says that a transaction has ended, and there still are records of it, they
// were stored after the marker. Nobody was told that this counts, and they are released.

// transactionsOf returns the transactions in which records are accepted.
func transactionsOf(acks []share.Acknowledgement) (in []share.Transaction) {
	for i := range acks {
		if t := acks[i].Options.Transaction; t.ID != "" && !slices.Contains(in, t) {
			in = append(in, t)
		}
	}
	return in
}

// checkShareTransactions returns why a client cannot accept records in transactions, or nil.
func (s *Server) checkShareTransactions(may *access, in []share.Transaction) error {
	if len(in) > 0 && s.node.Image().FeatureLevel() < node.QueueTransactionsLevel {
		return protocol.Errorf(kerr.UnsupportedVersion, "records are accepted in transactions when every node of the cluster runs a release that knows that")
	}
	for _, t := range in {
		if err := may.check(acl.Write, acl.TransactionalID, t.ID); err != nil {
			return err
		}
	}
	return nil
}

// acknowledgeIn stores acknowledgements, some of which are part of transactions.
func (s *Server) acknowledgeIn(in []share.Transaction, p *sharehub.Partition, member string, acks []share.Acknowledgement) error {
	ctx, cancel := context.WithTimeout(s.transactions.markers.ctx, answerWithin)
	defer cancel()
	number, err := s.shareStates.stateOf(p.Key())
	if err != nil {
		return err
	}
	for _, t := range in {
		q := transactionQuestion{verifier: s.verifier, id: t.ID, of: number, version: produceAddsVersion}
		if err := q.ask(ctx, transaction.Producer{ID: t.Producer, Epoch: t.Epoch}); err != nil {
			return err
		}
	}
	stored := make(chan error, 1)
	p.Acknowledge(member, acks, func(err error) { stored <- err })
	select {
	case err = <-stored:
	case <-ctx.Done():
		err = protocol.Errorf(kerr.RequestTimedOut, "the acknowledgement is not stored yet")
	}
	for _, t := range in {
		if err == nil {
			err = p.ConfirmTransaction(ctx, t)
		}
	}
	return err
}

// stateOf returns the partition that has the state of a share partition.
func (s *shareStore) stateOf(k share.Key) ([]transaction.Partition, error) {
	t := s.srv.node.Image().Topic(shareStateTopic)
	if t == nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "%s is not known yet", shareStateTopic)
	}
	return []transaction.Partition{{Topic: shareStateTopic, Number: int32(s.partitionOf(t, k))}}, nil
}

// shareTransactionOpen asks the coordinator of a transaction whether it is open (sharehub.Config).
// While markers are being written, it waits.
func (s *Server) shareTransactionOpen(ctx context.Context, k share.Key, t share.Transaction) (bool, error) {
	for pause := firstConcurrentPause; ; pause = min(2*pause, longestMarkerPause) {
		number, err := s.shareStates.stateOf(k)
		if err == nil {
			err = s.transactions.verify(ctx, t.ID, transaction.Producer{ID: t.Producer, Epoch: t.Epoch}, number, false)
			if err == nil {
				return true, nil
			}
		}
		if errors.Is(err, kerr.TransactionAbortable) || errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerIDMapping) {
			return false, nil
		}
		if !wait.For(ctx, pause) {
			return false, protocol.Errorf(kerr.CoordinatorNotAvailable, "the coordinator of the transaction does not say whether it is open: %v", err)
		}
	}
}

// writeShareMarker is writeMarker for a partition of __share_group_state. It writes no marker there,
// but has all share partitions store how the transaction has ended.
func (s *Server) writeShareMarker(ctx context.Context, m marker) error {
	e := share.End{Producer: m.producerID, Epoch: m.producerEpoch, Raised: m.version >= 2, Commit: m.commit}
	for pause := firstMarkerPause; ; pause = min(2*pause, longestMarkerPause) {
		keys, err := s.shareStates.ending(ctx, int(m.partition), e)
		if err != nil {
			return err
		}
		gone := 0
		var asked sync.WaitGroup
		for _, k := range keys {
			if deleted, _ := s.topicDeleted(ctx, k.Topic); deleted { // after an error it is found again
				gone++
				continue
			}
			asked.Add(1)
			s.askLeader(ctx, endAsk(k, e), func(leaderAnswer, error) { asked.Done() }) // after an error it is found again
		}
		asked.Wait()
		if gone == len(keys) {
			return nil
		}
		if pause > firstMarkerPause {
			wait.For(ctx, pause)
		}
		if ctx.Err() != nil {
			return protocol.Errorf(kerr.RequestTimedOut, "not all partitions have stored the end of the transaction yet")
		}
	}
}

// ending returns the share partitions that have to be told how a transaction has ended.
func (s *shareStore) ending(ctx context.Context, number int, e share.End) ([]share.Key, error) {
	one := s.shards.At(number)
	if one == nil {
		return nil, protocol.Errorf(kerr.NotLeaderForPartition, "this node has no replica of partition %d of %s", number, shareStateTopic)
	}
	keys, err := await(ctx, func(t machine.Token) {
		one.Submit(shard.Request[*sharestate.Machine]{Token: t, Read: func(m *sharestate.Machine, out *machine.Effects) { m.Ending(t, e, out) }})
	})
	switch {
	case err == nil:
		return keys.([]share.Key), nil
	case ctx.Err() != nil:
		return nil, protocol.Errorf(kerr.RequestTimedOut, "the states of share groups are not served here now")
	}
	return nil, protocol.Errorf(kerr.NotLeaderForPartition, "the states of share groups are not served here now: %v", err)
}

// Flags of a request of kind leaderOutcome.
const (
	endCommits = 1
	endRaised  = 2
)

// endAsk tells the leader of a partition how a transaction has ended. parseEnd reads it.
func endAsk(k share.Key, e share.End) leaderAsk {
	a := leaderAsk{kind: leaderOutcome, key: k, offset: e.Producer, number: int64(e.Epoch)}
	if e.Commit {
		a.millis |= endCommits
	}
	if e.Raised {
		a.millis |= endRaised
	}
	return a
}

func (a *leaderAsk) parseEnd() share.End {
	return share.End{Producer: a.offset, Epoch: int16(a.number), Commit: a.millis&endCommits != 0, Raised: a.millis&endRaised != 0}
}
