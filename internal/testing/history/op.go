package history

import (
	"fmt"
	"math"
)

// Kind says what an operation did.
type Kind uint8

const (
	// Produce sent the record Value. If the outcome is OK, Offset has the record's offset,
	// or -1 if the client was not told it.
	Produce Kind = iota + 1

	// Fetch read the record Value at Offset. The zero Value stands for bytes that no client
	// of this test has sent.
	Fetch

	// Seek says that the client's next Fetch of the partition begins at Offset or later.
	Seek

	// End was told that the log ends before Offset (the high watermark).
	End

	// Start was told that the log starts at Offset.
	Start

	// Final says that everything from Offset, the log's start, up to To, its end, was read
	// after the last write.
	Final

	// Epoch saw that the batch that begins at Offset has the leader epoch To.
	Epoch

	// Commit committed Offset for the group Client. A group's commits rise: its clients
	// commit nothing below what they were told or have committed. They send one commit at a
	// time, and wait until its result is known or it can no longer be carried out.
	Commit

	// Committed was told the offset of the group Client, or -1 if there is none.
	Committed

	// Deliver gave the record Value at Offset to the worker Client of the topic's share
	// group. To counts the deliveries of that record.
	Deliver

	// Settle says that a worker gave the [Verdict] To about the record at Offset.
	Settle

	// Letter found a dead letter for the record at Offset, which has Value, after all work
	// was done.
	Letter

	kinds
)

// String is the kind's name.
func (k Kind) String() string {
	if k == 0 || k >= kinds {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return [...]string{"", "produce", "fetch", "seek", "end", "start", "final", "epoch", "commit", "committed", "deliver", "settle", "letter"}[k]
}

// Verdict is what a worker says about a record.
type Verdict int64

// The verdicts, with Kafka's numbers.
const (
	Accept Verdict = iota + 1
	Release
	Reject
	Renew
)

// String is the verdict's name.
func (v Verdict) String() string {
	if v < Accept || v > Renew {
		return fmt.Sprintf("Verdict(%d)", int64(v))
	}
	return [...]string{"accept", "release", "reject", "renew"}[v-1]
}

// Outcome is what the client knows about its operation.
type Outcome uint8

const (
	// OK is an acknowledgement or an answer.
	OK Outcome = iota

	// Refused is an answer that says that nothing was done.
	Refused

	// Unknown is a timeout, a lost connection, or an answer that does not say whether it
	// was done.
	Unknown

	// Sent is recorded before the operation, in case that nothing follows.
	Sent
)

// String is the outcome's name.
func (o Outcome) String() string {
	if o > Sent {
		return fmt.Sprintf("Outcome(%d)", uint8(o))
	}
	return [...]string{"ok", "refused", "unknown", "sent"}[o]
}

// Limits of what a [Value] can hold.
const (
	MaxProducer = 1<<22 - 1
	MaxSeq      = 1<<40 - 1
)

// Value identifies a record that was sent. It has the producer, and a number that rises
// with each of its records. The zero Value is none.
type Value uint64

// ValueOf returns the value of a producer's record seq, which begins at 1. producer is at
// most [MaxProducer], and seq at most [MaxSeq].
func ValueOf(producer uint32, seq uint64) Value {
	if producer > MaxProducer || seq == 0 || seq > MaxSeq {
		panic(fmt.Sprintf("history: no value for record %d of producer %d", seq, producer))
	}
	return Value(uint64(producer)<<40 | seq)
}

// Producer returns who has sent the value.
func (v Value) Producer() uint32 { return uint32(v >> 40) }

// Seq returns the number that the producer gave the value.
func (v Value) Seq() uint64 { return uint64(v) & MaxSeq }

// valid reports whether v came from ValueOf, or is zero.
func (v Value) valid() bool { return v == 0 || (v.Producer() <= MaxProducer && v.Seq() != 0) }

// String is producer:seq.
func (v Value) String() string { return fmt.Sprintf("%d:%d", v.Producer(), v.Seq()) }

// Op is one operation of one client.
type Op struct {
	Kind       Kind
	Outcome    Outcome
	Idempotent bool // a Produce of a producer that must not duplicate or reorder
	Client     uint32
	Partition  int32
	Topic      string
	Offset     int64
	To         int64 // Final's end, Epoch's epoch, Deliver's number, or Settle's Verdict
	Value      Value

	// Start is when the client sent the request, from [Recorder.Now]. It is zero if the
	// time does not matter.
	Start int64

	// End is when it was recorded; the Recorder sets it.
	End int64
}

// String shows the operation on one line.
func (op Op) String() string {
	s := fmt.Sprintf("%s %s client=%d %s-%d offset=%d", op.Kind, op.Outcome, op.Client, op.Topic, op.Partition, op.Offset)
	switch op.Kind {
	case Produce, Fetch, Letter:
		s += " value=" + op.Value.String()
	case Deliver:
		s += fmt.Sprintf(" value=%v delivery=%d", op.Value, op.To)
	case Settle:
		s += " verdict=" + Verdict(op.To).String()
	case Final, Epoch:
		s += fmt.Sprintf(" to=%d", op.To)
	}
	if op.Start != 0 {
		s += fmt.Sprintf(" took=%dns", op.End-op.Start)
	}
	return s
}

// invalid returns what is wrong with op, or an empty text.
func (op *Op) invalid() string {
	switch {
	case op.Kind == 0 || op.Kind >= kinds:
		return "unknown kind"
	case op.Outcome > Sent:
		return "unknown outcome"
	case op.Partition < 0:
		return "negative partition"
	case op.Topic == "" || len(op.Topic) > maxTopicBytes:
		return "no topic, or a long one"
	case !op.Value.valid():
		return "impossible value"
	case op.Kind == Produce && op.Value == 0:
		return "nothing produced"
	case op.Offset < -1 || (op.Offset < 0 && op.Kind != Produce && op.Kind != Committed):
		return "negative offset"
	case op.Kind == Epoch && (op.To < 0 || op.To > math.MaxInt32):
		return "impossible epoch"
	case op.Kind == Deliver && (op.To < 1 || op.To > math.MaxInt16):
		return "impossible number of a delivery"
	case op.Kind == Settle && (op.To < int64(Accept) || op.To > int64(Renew)):
		return "impossible verdict"
	case op.Kind == Final && op.To < op.Offset:
		return "end before start"
	}
	return ""
}
