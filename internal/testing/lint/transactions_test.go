package lint_test

import (
	"strings"
	"testing"
)

// A practice is something that goes wrong in practice, and the test that holds it here. text is a
// part of the test that is about it.
type practice struct{ what, file, test, text string }

// checkPractice misses tests that are gone.
func checkPractice(t *testing.T, all []practice) {
	t.Helper()
	tests := testSources(t)
	for i, one := range all {
		if !strings.Contains(tests, "\nfunc "+one.test+"(t *testing.T)") || !strings.Contains(readText(t, one.file), one.text) {
			t.Errorf("%d. %s: there is no %s with %q in %s", i+1, one.what, one.test, one.text, one.file)
		}
	}
}

// transactionTests has the ways in which transactions go wrong, and their tests.
var transactionTests = []practice{
	{"a transaction begins right after a commit", "coordinator/transaction/machine_test.go", "TestBeginRightAfterCommit", "add before the markers"},
	{"the answer to EndTxn is lost", "coordinator/transaction/machine_test.go", "TestLostAnswerToEnd", "commit again"},
	{"the same at the last epoch of a producer id", "coordinator/transaction/machine_test.go", "TestLostAnswerToEnd", "the last epoch"},
	{"the coordinator dies before all markers are written", "cmd/fanfold/transaction_kill_test.go", "TestCoordinatorKilledBeforeMarkers", "it takes no marker"},
	{"a batch comes after its transaction was aborted", "partition/transactions_test.go", "TestLateBatchIsRefused", "late batch"},
	{"a partition was never added", "internal/node/transactions_client_test.go", "TestTransactionOfADeletedTopic", "kerr.TransactionAbortable"},
	{"a producer writes steadily past the time-out", "cmd/fanfold/transaction_test.go", "TestTransactionTimesOut", "writing past the time-out"},
	{"a topic is deleted within a transaction", "internal/node/transactions_client_test.go", "TestTransactionOfADeletedTopic", "DeleteTopic"},
	{"of two transactions the older one ends last", "partition/transactions_test.go", "TestOldestTransactionHoldsReaders", "end of the first"},
	{"a new leader cuts off a marker", "partition/transactions_test.go", "TestUncommittedMarkerDecidesNothing", "lost marker"},
	{"a reader begins within an aborted transaction of several segments", "partition/transactions_test.go", "TestFetchWithinAbortedTransaction", "SegmentBytes"},
	{"a group rebalances while offsets are pending", "coordinator/group/testdata/transactions.txt", "TestScenarios", "# A rebalance with pending offsets"},
	{"a plain commit of offsets comes during the transaction", "coordinator/group/testdata/transactions.txt", "TestScenarios", "# A plain commit during the transaction stays"},
	{"a log with aborted records is compacted", "internal/node/transactions_client_test.go", "TestCompactedTopicOfTransactions", "aborted"},
	{"a producer takes over an open transaction", "partition/transactions_test.go", "TestTakeoverRefusesTheOldProducer", "old, late"},
}

// TestTransactionsAreTested misses tests that are gone.
func TestTransactionsAreTested(t *testing.T) { checkPractice(t, transactionTests) }
