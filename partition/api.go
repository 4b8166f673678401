package partition

import (
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// Acks as a produce request says them.
const (
	AcksNone   int16 = 0
	AcksLeader int16 = 1
	AcksAll    int16 = -1
)

// ProduceSink takes the outcomes of produced batches. One request implements it for all
// its partitions, and tag says which batch is meant. The methods are called from the Raft
// group's goroutine, so they must not block.
type ProduceSink interface {
	// Produced is called once for each batch, with its outcome.
	Produced(tag int, r ProduceResult)

	// Released is called once for each batch, when nothing reads its bytes any more. That
	// is when the batch is in the log, however long its outcome takes. So it may come
	// before Produced or after it.
	Released(tag int)
}

// ProduceResult is the outcome of one batch.
type ProduceResult struct {
	BaseOffset     int64 // −1 on error
	LogAppendTime  int64 // milliseconds, −1 where the topic keeps CreateTime
	LogStartOffset int64
	LeaderEpoch    int32
	NotStored      bool  // with Err: this attempt has certainly put nothing into the log
	Err            error // *protocol.Error; nil: acknowledged as asked for
}

// FetchRequest asks for records of one partition.
type FetchRequest struct {
	Offset             int64
	MaxBytes           int
	AtLeastOne         bool  // return one batch even if it is larger than MaxBytes
	CurrentLeaderEpoch int32 // −1: not checked (KIP-320)
	LastFetchedEpoch   int32 // −1: no divergence check (KIP-595)
	Again              bool  // the reader asked for the same before: what it got may have been damaged
	Committed          bool  // only records below the last stable offset, and which of them were aborted
}

// FetchResult is what one partition has for a fetch. The caller must Release Records,
// also if Err is set.
type FetchResult struct {
	HighWatermark    int64
	LastStableOffset int64
	LogStartOffset   int64
	LeaderEpoch      int32
	Records          log.Range
	Aborted          []protocol.AbortedTransaction // whose records may be among Records; if Committed was asked for
	DivergingEpoch   int32                         // −1: none
	DivergingOffset  int64
	Err              error // *protocol.Error, or a *DownloadError that wraps one
}

// Waiter is a fetch that waits for data. Advanced is called when committed bytes were
// added, possibly from the Raft group's goroutine, so it must not block. A call that was
// under way may come once more after Unwatch has returned.
type Waiter interface {
	Advanced(bytes int)
}

// StableWaiter is a Waiter that may read committed records only. If it does, Watch compares
// with the last stable offset, and Advanced counts what is below it.
type StableWaiter interface {
	Waiter
	ReadsCommitted() bool
}

// TimestampOffset is the answer of a look-up by time.
type TimestampOffset struct {
	Offset      int64 // −1: none
	Timestamp   int64 // milliseconds, −1: none
	LeaderEpoch int32 // −1: unknown
}

// ProducerState is one producer's state as DescribeProducers shows it.
type ProducerState struct {
	ProducerID    int64
	ProducerEpoch int16
	LastSequence  int32 // −1: none in this epoch
	LastTimestamp int64 // milliseconds, −1: not known

	CoordinatorEpoch int32 // of the marker that ended its last transaction; −1: there was none
	TransactionStart int64 // offset of the first record of its open transaction; −1: none is open
}
