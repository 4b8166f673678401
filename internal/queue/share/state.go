package share

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Status is the state of a record, with the number that Kafka stores.
type Status int8

// The states. Acquired is never stored. Archived is only read from the state that earlier versions
// wrote. It counts as Acknowledged, because nothing depends on how a record was finished.
const (
	Available    Status = 0
	Acquired     Status = 1
	Acknowledged Status = 2
	Archiving    Status = 3
	Archived     Status = 4
)

// finished reports whether the group has finished with records in this state.
func (s Status) finished() bool { return s == Acknowledged || s == Archived }

// Key names a share partition.
type Key struct {
	Group     string
	Topic     [16]byte
	Partition int32
}

// Save is a write of changes by the partition's leader.
type Save struct {
	Key     Key
	Epoch   int32  // the leader epoch of the writer
	Session uint64 // the session in which the leader loaded the state
	Number  uint64 // counts the session's writes, from 1 on
	Reset   bool   // the changes are the whole state
	Changes State
}

// State is the stored state of a partition, or the part of it that a write changes.
type State struct {
	Start   int64   // the first record that is not finished
	Batches []Batch // in the order of their offsets; they do not overlap
	// NextDeadLetter is the number of the next dead letter. With it and Producer, a new leader can tell
	// which dead letters were written already.
	NextDeadLetter int64
	Producer       Producer
}

// Producer writes the dead letters of a share partition into one partition.
type Producer struct {
	ID        int64 // 0: there is none yet
	Topic     [16]byte
	Partition int32
	// From is the offset in that partition at which a search for unconfirmed dead letters can
	// start. None of them is below it.
	From int64
}

// Batch is a range of neighbouring records in the same state.
type Batch struct {
	First, Last int64
	Status      Status
	Deliveries  int16 // the delivery count
	// Interruptions is the part of Deliveries that does not count towards the delivery limit (outcomes.go).
	Interruptions int8
	// NotBefore is when the records may be acquired again. Zero means at once.
	NotBefore time.Time
	// Owner is the member that holds a lock on the records until NotBefore, or empty. Locked
	// records are stored with the status Available.
	Owner string
	// Ran is for how long the owner had worked on the records when this was stored. It is negative if the work
	// had not begun, and 0 in a group without Config.MaxRunning.
	Ran time.Duration
	// Stop is why the owner's delivery is stopped, or 0.
	Stop Stop
	// Transaction, if not zero, accepts the records when it commits. They are stored with the
	// status Available, but are not delivered until it ends.
	Transaction Transaction
	// DeadLetter is the number of the dead letter for First. Numbers begin at 1. It is 0 if the
	// status is not Archiving, or if the dead letters have no numbers yet.
	DeadLetter int64
	// Cause is why the records became dead letters.
	Cause Cause
	// Reason is the error text that the client gave when it last rejected or released the records.
	Reason string

	// Only a partition with Config.RecordsAttempts sets these, and only the packed format has them.
	History queuewire.PackedHistory
	Losses  int8 // how many workers in a row were lost while they had the records
	Attempt OpenAttempt

	blocked bool // as in run; it is never stored
}

// OpenAttempt is what the next leader needs to record the end of an attempt.
type OpenAttempt struct {
	Worker        Worker
	StartedMillis int64 // since 1970; for a delayed record without an owner, when its key was first due (replace.go)
	ShuttingDown  bool  // see ExtendInShutdown
	Alone         bool  // see ExtendAlone
}

// HasAttempts reports whether the batch has fields that only the packed format can store.
func (b *Batch) HasAttempts() bool {
	return b.History != "" || b.Losses != 0 || b.Attempt != OpenAttempt{}
}

// MovedAhead reports whether the records are copies that a redrive has put before the others of their keys.
func (b Batch) MovedAhead() bool { return b.Cause.is(movedAhead) }

// OwnDelayIsOver reports whether a delay in the records' headers does not count any more, because they were
// delivered, or because an operator has decided on their time.
func (b Batch) OwnDelayIsOver() bool {
	return b.Deliveries > 0 || b.Owner != "" || b.Cause.isRescheduled() || b.Cause.redriven() || b.Cause.IsSnoozed()
}

// Transaction names a transaction of a producer.
type Transaction struct {
	ID       string // the transactional id; empty: no transaction
	Producer int64
	Epoch    int16
}

// Cause says why a record was given up.
type Cause int8

// The causes.
const (
	NoCause              Cause = iota
	Rejected                   // a client rejected it
	DeliveryLimitReached       // it reached the delivery limit
	Unreadable                 // the broker cannot read its key or its delay

	// broughtBack marks a record that an operator has made available again (BringBack).
	broughtBack

	Expired    // it has waited for too long (expiry.go)
	Overflowed // it was the oldest of a full queue (length.go)

	// cameRound marks an available record that is a dead letter of this queue (Read.CameRound).
	cameRound

	// movedAhead marks the copy of a dead letter, which has the place of its original among the records with its key (MoveAhead).
	movedAhead
)

// These are added to a cause.
const (
	snoozed     Cause = 16 // the record's delay is that of a Snooze
	onHold      Cause = 32 // the record's delay is that of Hold
	rescheduled Cause = 64 // an operator has set its time (Reschedule)
)

// IsSnoozed reports whether a delay is that of a Snooze.
func (c Cause) IsSnoozed() bool { return c&snoozed != 0 }

func (c Cause) isRescheduled() bool { return c&rescheduled != 0 }

// is compares a cause without what is added to it.
func (c Cause) is(other Cause) bool { return c&^(snoozed|onHold|rescheduled) == other }

// redriven reports whether an operator has given the record back to its queue.
func (c Cause) redriven() bool { return c.is(broughtBack) || c.is(movedAhead) }

// from returns the part of the batch from offset on.
func (b Batch) from(offset int64) Batch {
	if offset > b.First {
		if b.DeadLetter != 0 {
			b.DeadLetter += offset - b.First
		}
		b.First = offset
	}
	return b
}

// Removal returns the first save of a session, which deletes the state unless a later session has begun.
func Removal(k Key, epoch int32, session uint64) Save {
	return Save{Key: k, Epoch: epoch, Session: session, Number: 1, Reset: true, Changes: State{Start: -1}}
}

// Removes reports whether s is a [Removal].
func (s *Save) Removes() bool { return s.Reset && s.Changes.Start < 0 }
