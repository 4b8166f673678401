package mirrorwire

import "github.com/fanfold/fanfold/internal/formats/queuewire"

const (
	// MaxQueueOps is how many operations on queues a Call may have.
	MaxQueueOps = 256
	// MaxWriteBatches is how many batches a WriteState may have.
	MaxWriteBatches = 4096
)

// QueueOp reads or writes a part of a queue's state. Exactly one of its pointers is set. Only mirrors accept writes.
type QueueOp struct {
	Topic ID     `json:"topic"`
	Group string `json:"group"`
	// Partition is ignored for deduplication ids, which belong to the whole queue.
	Partition int32 `json:"partition,omitempty"`

	ReadState  *ReadState  `json:"read_state,omitempty"`
	WriteState *WriteState `json:"write_state,omitempty"`
	ReadIDs    *ReadIDs    `json:"read_ids,omitempty"`
	WriteIDs   *WriteIDs   `json:"write_ids,omitempty"`
}

// Writes reports whether the operation changes something.
func (op *QueueOp) Writes() bool { return op.WriteState != nil || op.WriteIDs != nil }

// ReadState asks for the state of the jobs from an offset on.
type ReadState struct {
	// Copy selects the copy that WriteState has stored, instead of the queue's own state.
	Copy bool  `json:"copy,omitempty"`
	From int64 `json:"from,omitempty"`
	// Unless is the version that the caller has. If the state still has it, the result has no chunks.
	Unless int64 `json:"unless,omitempty"`
}

// WriteState replaces the state of some jobs in a copy, if the copy still has that version.
type WriteState struct {
	Version int64 `json:"version"`
	// Batches holds the new job states, encoded by share.Pack.
	Batches []byte `json:"batches"`
}

// ReadIDs asks for the deduplication ids from the number Next on. Last is the id before that number.
type ReadIDs struct {
	Next int64    `json:"next"`
	Last [12]byte `json:"last"`
}

// WriteIDs adds deduplication ids. It may be repeated.
type WriteIDs struct {
	// Claims holds the ids, encoded by limiter.PackClaims.
	Claims []byte `json:"claims"`
}

// QueueResult is the result of a QueueOp.
type QueueResult struct {
	Failure *queuewire.Failure `json:"error,omitempty"`
	// Version is that of the state. It is 0 if there is no state, or if a write has expected another version.
	Version int64 `json:"version,omitempty"`
	// Chunks holds the state as packed batches.
	Chunks [][]byte `json:"chunks,omitempty"`
	// Next is the offset at which to continue reading a state, or 0 at its end.
	Next int64 `json:"next,omitempty"`
	// Replaces is true if the state may have jobs that are finished only because a later record has replaced them.
	Replaces bool `json:"replaces,omitempty"`
	// Claims has deduplication ids, of which the first has the number First. More is set if further ids may follow.
	Claims []byte `json:"claims,omitempty"`
	First  int64  `json:"first,omitempty"`
	More   bool   `json:"more,omitempty"`
}
