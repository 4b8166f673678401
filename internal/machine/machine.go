// Package machine has the types for state machines whose state is the records of one
// partition: requests that wait for an answer, and the effects of a step.
//
// Such a machine reads no clock, starts no goroutine and does no I/O. Package internal/coordinators/shard
// runs it over a replica of the partition. Its comment says how to write a machine. A machine
// only imports this package, so its own package knows neither disks nor partitions.
package machine

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol/record"
)

// Token identifies a request that waits for its answer. Exactly one of its methods is called, once.
// Neither may block or call the shard. Tokens are compared with ==, so most of them are pointers.
type Token interface {
	// Answered gets what the machine passed to Effects.Answer. All records on which the answer may
	// depend are committed.
	Answered(answer any)

	// Refused says that this replica will not answer, and why:
	//
	//	NOT_COORDINATOR              another replica leads the partition, or will soon
	//	COORDINATOR_LOAD_IN_PROGRESS try again here soon
	//	COORDINATOR_NOT_AVAILABLE    the partition's log takes no records, or cannot be read
	//
	// A refused request may still take effect, if its records had been proposed already.
	Refused(err *kerr.Error)
}

// Record is one record for the partition. A nil value is a tombstone.
type Record struct {
	Key, Value []byte
	Headers    []record.RecordHeader

	// Producer is set if the record is part of a transaction. It takes effect only when the
	// transaction's marker commits it.
	Producer *Producer
	// Marker is set if the record is a transaction marker. The other fields are then empty.
	Marker *Marker
}

// Marker ends a transaction in this partition.
type Marker struct {
	record.Marker
	Version int8 // transaction.version that the transaction has
}

// Producer is the id and epoch of a producer of transactions.
type Producer struct {
	ID    int64
	Epoch int16
}

// Effects collects the output of a step: records, answers and calls. The shard carries them out
// after the step, so the machine itself does no I/O. The zero value is empty.
type Effects struct {
	// Offset is the offset that the first record of this step will get. The following
	// records get the next ones. The shard sets it.
	Offset int64
	// Epoch is the leader epoch in which they are written. The shard sets it too.
	Epoch int32

	Records []Record
	Answers []Answer
	Calls   []any
	Notes   []Note
	Drop    int64 // see DropBefore; 0: nothing
}

// RestoredEpochs is the smallest jump of the leader epoch when a partition continues without some
// of its committed records: after a restore from copies of different moments, or after the loss of
// a majority. Elections never raise the epoch that much, so a machine can recognize the loss.
const RestoredEpochs = 1 << 16

// EpochJump is the rise of another partition's leader epoch that counts as such a jump. It is less than
// RestoredEpochs, because the jump began at the epoch of a copy, which may be older than the epoch that
// a machine has stored.
const EpochJump = RestoredEpochs / 2

// Answer is the answer to the request with that token.
type Answer struct {
	Token  Token
	Answer any
}

// Note is a message for the node's log.
type Note struct {
	Text string
	Args []any // as package log/slog takes them
}

// Commit adds a record to write. The caller must not change its bytes afterwards. The records of a
// step form one batch and are committed atomically, unless they exceed the topic's batch size or
// belong to different transactions.
func (e *Effects) Commit(r Record) { e.Records = append(e.Records, r) }

// Answer answers a request of this step or an earlier one. The answer is sent when all
// records up to this step are committed.
func (e *Effects) Answer(t Token, answer any) { e.Answers = append(e.Answers, Answer{t, answer}) }

// Call requests work outside this partition, such as a write to another one. The work starts when
// all records up to this step are committed, and its result comes back as a request. If the machine
// is discarded, the call is lost, so the next machine must request it again in Activate.
//
// The argument is a value of a type that the machine defines, not a function, so that tests can
// compare it.
func (e *Effects) Call(call any) { e.Calls = append(e.Calls, call) }

// DropBefore says that the state can be replayed without the records below offset. They may
// be deleted when everything of this step is committed. It is for topics that are not
// compacted.
func (e *Effects) DropBefore(offset int64) { e.Drop = max(e.Drop, offset) }

// Note adds a message for the node's log.
func (e *Effects) Note(text string, args ...any) { e.Notes = append(e.Notes, Note{text, args}) }

// Reset removes all effects, and keeps the memory for the next step.
func (e *Effects) Reset() {
	clear(e.Records)
	clear(e.Answers)
	clear(e.Calls)
	clear(e.Notes)
	*e = Effects{Records: e.Records[:0], Answers: e.Answers[:0], Calls: e.Calls[:0], Notes: e.Notes[:0]}
}
