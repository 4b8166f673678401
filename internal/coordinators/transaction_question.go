package coordinators

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// Verifier asks the coordinator of a transaction whether a partition is in it
// (KIP-890). Without that question a late batch could open a transaction that nobody ends,
// and hold up all readers of committed records.
//
// The partition's leader asks once for each transaction, before the first batch. It does not
// hold up the connection's other requests meanwhile. If add is true, a partition that is not
// in the transaction joins it: clients of Produce 12 and TxnOffsetCommit 5 and later do not
// send AddPartitionsToTxn. If add is false, the coordinator changes nothing.
//
// Verify returns nil if the partition is in the transaction. Otherwise it returns the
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
type Verifier interface {
	Verify(ctx context.Context, transactionalID string, producer transaction.Producer, of []transaction.Partition, add bool) error
}

// How long a question waits for the producer's previous transaction to end: at most, and if other
// transactions of the same request wait with it.
const (
	concurrentMost  = 2 * time.Second
	concurrentShort = 50 * time.Millisecond
)

var concurrentBackoff = wait.Backoff{First: time.Millisecond, Max: 50 * time.Millisecond}

// Question is what a write in a transaction asks about its partitions.
type Question struct {
	Verifier       Verifier
	ID             string // transactional id
	Of             []transaction.Partition
	Add            bool // partitions that are not in the transaction join it
	KnowsAbortable bool // the client knows TRANSACTION_ABORTABLE
}

// Ask returns nil if the partition is in the transaction, or the error for the client.
func (q *Question) Ask(ctx context.Context, producer transaction.Producer) error {
	return q.translate(AfterPrevious(ctx, func() error {
		return q.Verifier.Verify(ctx, q.ID, producer, q.Of, q.Add)
	}))
}

// AfterPrevious asks the coordinator about a producer's transaction. Clients may begin one while
// the markers of the last one are being written. That is over soon. The question waits for it at the
// coordinator, and is repeated until then. If clients get CONCURRENT_TRANSACTIONS, they try again
// after 100 ms or more.
func AfterPrevious(ctx context.Context, ask func() error) error {
	began := time.Now()
	for pause := concurrentBackoff.First; ; pause = concurrentBackoff.Next(pause) {
		err := ask()
		again := errors.Is(err, kerr.ConcurrentTransactions) && time.Since(began) < concurrentMost
		if !again || !wait.For(ctx, pause) {
			return err
		}
	}
}

// translate returns the error that a client understands.
func (q *Question) translate(err error) error {
	code, text := protocol.ErrorOf(err)
	switch kerr.TypedErrorForCode(code) {
	case nil:
		return nil
	case kerr.TransactionAbortable:
		if !q.KnowsAbortable {
			return protocol.Errorf(kerr.InvalidTxnState, "%s", text)
		}
	case kerr.ProducerFenced:
		// Clients can abort after this error. PRODUCER_FENCED would end the producer.
		return protocol.Errorf(kerr.InvalidProducerEpoch, "%s", text)
	case kerr.ConcurrentTransactions:
		if !q.Add {
			return protocol.Errorf(kerr.NotEnoughReplicas, "%s", text)
		}
	case kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator, kerr.RequestTimedOut, kerr.UnknownServerError:
		return protocol.Errorf(kerr.NotEnoughReplicas, "the coordinator of the transaction did not say whether the partition is in it: %s", text)
	}
	return err
}
