package sharestate

import (
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// haveAttempts reports whether batches must be packed, because Kafka's format has no fields for their attempts.
func haveAttempts(batches []share.Batch) bool {
	for i := range batches {
		if batches[i].HasAttempts() {
			return true
		}
	}
	return false
}

func toStored(batches []share.Batch) []stored.ShareStateBatch {
	out := make([]stored.ShareStateBatch, len(batches))
	for i := range batches {
		out[i] = storedBatch(batches[i])
	}
	return out
}

func storedBatch(b share.Batch) stored.ShareStateBatch {
	out := stored.ShareStateBatch{
		First: b.First, Last: b.Last, State: int8(b.Status), DeliveryCount: b.Deliveries, Interruptions: b.Interruptions,
		Letter: b.DeadLetter, Cause: int8(b.Cause), Reason: b.Reason, Owner: b.Owner,
		Transaction: stored.ShareTransaction(b.Transaction), RanMillis: b.Ran.Milliseconds(), Stop: int8(b.Stop),
	}
	if !b.NotBefore.IsZero() {
		out.NotBeforeMillis = b.NotBefore.UnixMilli()
	}
	return out
}

func fromStored(b *stored.ShareStateBatch) share.Batch {
	out := share.Batch{
		First: b.First, Last: b.Last, Status: share.Status(b.State), Deliveries: b.DeliveryCount, Interruptions: b.Interruptions,
		DeadLetter: b.Letter, Cause: share.Cause(b.Cause), Reason: b.Reason, Owner: b.Owner,
		Transaction: share.Transaction(b.Transaction), Ran: time.Duration(b.RanMillis) * time.Millisecond, Stop: share.Stop(b.Stop),
	}
	if b.NotBeforeMillis != 0 {
		out.NotBefore = time.UnixMilli(b.NotBeforeMillis)
	}
	return out
}

func toStoredProducer(p share.Producer, next int64) stored.ShareLetters {
	return stored.ShareLetters{Producer: p.ID, NextLetter: next, Topic: p.Topic, Partition: p.Partition, From: p.From}
}

func stateOf(start int64, batches []share.Batch, l *stored.ShareLetters) share.State {
	return share.State{
		Start: start, Batches: batches, NextDeadLetter: l.NextLetter,
		Producer: share.Producer{ID: l.Producer, Topic: l.Topic, Partition: l.Partition, From: l.From},
	}
}
