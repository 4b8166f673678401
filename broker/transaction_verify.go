package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// transactionVerifier asks the coordinator of a transaction whether a partition is in it
// (KIP-890). Without that question a late batch could open a transaction that nobody ends,
// and hold up all readers of committed records.
//
// The partition's leader asks once for each transaction, before the first batch. It does not
// hold up the connection's other requests meanwhile. If add is true, a partition that is not
// in the transaction joins it: clients of Produce 12 and TxnOffsetCommit 5 and later do not
// send AddPartitionsToTxn. If add is false, the coordinator changes nothing.
//
// verify returns nil if the partition is in the transaction. Otherwise it returns the
// coordinator's answer as it is. The caller repeats the question after
// CONCURRENT_TRANSACTIONS, and translates errors for the version of its client:
//
//   - TRANSACTION_ABORTABLE: the partition is not in the transaction.
//   - PRODUCER_FENCED, INVALID_PRODUCER_ID_MAPPING, INVALID_TXN_STATE: as the coordinator
//     says.
//   - CONCURRENT_TRANSACTIONS: the previous transaction is still being ended.
//   - COORDINATOR_NOT_AVAILABLE, COORDINATOR_LOAD_IN_PROGRESS, NOT_COORDINATOR, or an ended
//     ctx: nobody could answer in time.
//
// If there are several partitions, all of them are added, or none is.
//
// Implementations are safe for concurrent use, and gather what is asked at the same time.
type transactionVerifier interface {
	verify(ctx context.Context, transactionalID string, producer transaction.Producer, of []transaction.Partition, add bool) error
}

// transactionsOn reports whether clients may write transactions.
func (s *Server) transactionsOn() bool { return s.transactions.on() }

const (
	produceAbortableVersion = 11 // the first whose clients know TRANSACTION_ABORTABLE
	produceAddsVersion      = 12 // the first with which partitions join a transaction by themselves

	// The pauses of afterPrevious double, up to the longest.
	firstConcurrentPause   = time.Millisecond
	longestConcurrentPause = 50 * time.Millisecond
	concurrentMost         = 2 * time.Second
	concurrentShort        = 50 * time.Millisecond
)

// TransactionalID returns the transactional id that the request names
// (partition.TransactionSink).
func (p *produceCall) TransactionalID() string {
	if id := p.request.TransactionalID; id != nil {
		return *id
	}
	return ""
}

// partitionQuestion is what a partition wants to know before it takes a batch.
type partitionQuestion struct {
	*partition.Verification
	of transaction.Partition
}

// Verify notes that a partition asks whether it is in the transaction of a batch
// (partition.TransactionSink).
func (p *produceCall) Verify(tag int, v *partition.Verification) {
	q := partitionQuestion{v, transaction.Partition{Number: p.results[tag].Index}}
	for i, n := 0, tag; i < len(p.topics); i++ {
		if n -= len(p.answer.Topics[i].Partitions); n < 0 {
			q.of.Topic = p.topics[i].Name
			break
		}
	}
	v.FromZero = p.version >= produceAddsVersion
	p.questions = append(p.questions, q)
}

// verify asks the coordinator what the partitions want to know. All partitions that a producer
// begins to write to join its transaction together: that is one write instead of one for each.
func (p *produceCall) verify() {
	for len(p.questions) > 0 {
		first := p.questions[0]
		n := 1
		for p.version >= produceAddsVersion && n < len(p.questions) && p.questions[n].ProducerID == first.ProducerID && p.questions[n].ProducerEpoch == first.ProducerEpoch {
			n++
		}
		asked := slices.Clone(p.questions[:n])
		p.questions = p.questions[n:]
		q := transactionQuestion{verifier: p.srv.verifier, id: p.TransactionalID(), version: p.version}
		for _, one := range asked {
			q.of = append(q.of, one.of)
		}
		ctx, cancel := context.WithDeadline(p.conn.ctx, p.deadline)
		p.srv.wg.Go(func() {
			defer cancel()
			err := q.ask(ctx, transaction.Producer{ID: first.ProducerID, Epoch: first.ProducerEpoch})
			for _, one := range asked {
				one.Done(err)
			}
		})
	}
	p.questions = nil
}

// transactionQuestion is what a request asks about partitions.
type transactionQuestion struct {
	verifier transactionVerifier
	id       string
	of       []transaction.Partition
	version  int16 // of Produce
}

func (q *transactionQuestion) adds() bool { return q.version >= produceAddsVersion }

// ask returns nil if the partition is in the transaction, or the error for the client.
func (q *transactionQuestion) ask(ctx context.Context, producer transaction.Producer) error {
	return q.translate(afterPrevious(ctx, func() error {
		return q.verifier.verify(ctx, q.id, producer, q.of, q.adds())
	}))
}

// afterPrevious asks the coordinator about a producer's transaction. Clients may begin one while
// the markers of the last one are being written. That is over soon. The question waits for it at the
// coordinator, and is repeated until then. If clients get CONCURRENT_TRANSACTIONS, they try again
// after 100 ms or more.
func afterPrevious(ctx context.Context, ask func() error) error {
	began := time.Now()
	for pause := firstConcurrentPause; ; pause = min(2*pause, longestConcurrentPause) {
		err := ask()
		again := errors.Is(err, kerr.ConcurrentTransactions) && time.Since(began) < concurrentMost
		if !again || !wait.For(ctx, pause) {
			return err
		}
	}
}

// translate returns the error that a client of the request's version understands.
func (q *transactionQuestion) translate(err error) error {
	code, text := protocol.ErrorOf(err)
	switch kerr.TypedErrorForCode(code) {
	case nil:
		return nil
	case kerr.TransactionAbortable:
		if q.version < produceAbortableVersion {
			return protocol.Errorf(kerr.InvalidTxnState, "%s", text)
		}
	case kerr.ProducerFenced:
		// Clients can abort after this error. PRODUCER_FENCED would end the producer.
		return protocol.Errorf(kerr.InvalidProducerEpoch, "%s", text)
	case kerr.ConcurrentTransactions:
		if !q.adds() {
			return protocol.Errorf(kerr.NotEnoughReplicas, "%s", text)
		}
	case kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator, kerr.RequestTimedOut, kerr.UnknownServerError:
		return protocol.Errorf(kerr.NotEnoughReplicas, "the coordinator of the transaction did not say whether the partition is in it: %s", text)
	}
	return err
}
