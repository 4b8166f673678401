package transaction

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// State is where a transactional id is in its life. The numbers are Kafka's.
type State int8

// The states.
const (
	Empty State = iota
	Ongoing
	PrepareCommit
	PrepareAbort
	CompleteCommit
	CompleteAbort
)

var stateNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}

// String returns Kafka's name of the state.
func (s State) String() string {
	if s < 0 || int(s) >= len(stateNames) {
		return fmt.Sprintf("State(%d)", int8(s))
	}
	return stateNames[s]
}

// ending reports whether the outcome is decided and markers are missing.
func (s State) ending() bool { return s == PrepareCommit || s == PrepareAbort }

// prepared returns the state in which the outcome is decided.
func prepared(commit bool) State {
	if commit {
		return PrepareCommit
	}
	return PrepareAbort
}

// Producer is a producer's id and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

// NoProducer stands for no producer.
var NoProducer = Producer{-1, -1}

// maxEpoch is the highest epoch. Clients never get it, so that the last transaction of an id
// can still be aborted.
const maxEpoch = math.MaxInt16

// exhausted reports whether a client with this epoch needs a new producer id for the next
// one.
func exhausted(epoch int16) bool { return epoch >= maxEpoch-1 }

// Partition is a partition of a topic.
type Partition struct {
	Topic  string
	Number int32
}

// transaction is what is known of one transactional id.
type transaction struct {
	id       string
	state    State
	producer Producer // while markers are being written, the epoch is theirs
	previous int64    // the producer's id before the last transaction ended; -1: none
	next     int64    // the id that the producer gets when this transaction has ended; -1: the same
	version  int8     // of the protocol that the client speaks: 0 or 2
	timeout  time.Duration
	started  int64 // ms; -1: nothing has begun
	updated  int64 // ms
	// partitions are sorted by topic, and their numbers too.
	partitions []stored.TransactionPartitions

	// The rest is not stored.

	written int32         // leader epoch of the record that says so
	retired bool          // the producer's id is not used again (see Machine.retire)
	last    Producer      // what the owner was before, if it may ask again what it is now
	grace   time.Duration // more time for this transaction, because the machine stood still
	waiters []*waiter
}

func fromStored(id string, v *stored.TransactionValue) (*transaction, error) {
	if v.State < 0 || int(v.State) >= len(stateNames) {
		return nil, fmt.Errorf("transactional id %q: state %d is not known", id, v.State)
	}
	t := &transaction{
		id: id, state: State(v.State), producer: Producer{v.ProducerID, v.ProducerEpoch},
		previous: v.PreviousProducerID, next: v.NextProducerID, version: int8(v.ClientVersion),
		timeout: time.Duration(v.TimeoutMillis) * time.Millisecond, started: v.StartedMillis, updated: v.UpdatedMillis,
		last: NoProducer,
	}
	if t.version == 2 && t.state != Empty && t.state != Ongoing {
		// The end has raised the epoch, and the producer may not know it.
		switch epoch := t.producer.Epoch; {
		case epoch > 0:
			t.last = Producer{t.producer.ID, epoch - 1}
		case t.previous >= 0:
			t.last = Producer{t.previous, maxEpoch - 1}
		}
	}
	for _, p := range v.Partitions {
		for _, number := range p.Partitions {
			t.add(Partition{p.Topic, number})
		}
	}
	return t, nil
}

func (t *transaction) toStored() stored.TransactionValue {
	v := stored.TransactionValue{
		ProducerID: t.producer.ID, ProducerEpoch: t.producer.Epoch, PreviousProducerID: t.previous, NextProducerID: t.next,
		NextProducerEpoch: -1, TimeoutMillis: int32(t.timeout.Milliseconds()), State: int8(t.state), Partitions: t.partitions,
		UpdatedMillis: t.updated, StartedMillis: t.started, ClientVersion: int16(t.version),
	}
	if v.Partitions == nil && t.state != Empty {
		v.Partitions = []stored.TransactionPartitions{} // as Kafka writes it
	}
	return v
}

// find returns where a partition's topic is, and where its number is there.
func (t *transaction) find(p Partition) (topic int, known bool, number int, has bool) {
	topic, known = slices.BinarySearchFunc(t.partitions, p.Topic, func(e stored.TransactionPartitions, name string) int {
		return cmp.Compare(e.Topic, name)
	})
	if known {
		number, has = slices.BinarySearch(t.partitions[topic].Partitions, p.Number)
	}
	return topic, known, number, has
}

func (t *transaction) has(p Partition) bool {
	_, _, _, has := t.find(p)
	return has
}

// add adds a partition, if it is missing.
func (t *transaction) add(p Partition) {
	topic, known, number, has := t.find(p)
	if has {
		return
	}
	if !known {
		t.partitions = slices.Insert(t.partitions, topic, stored.TransactionPartitions{Topic: p.Topic})
	}
	of := &t.partitions[topic]
	of.Partitions = slices.Insert(of.Partitions, number, p.Number)
}

// missing returns those of the partitions that are not in the transaction.
func (t *transaction) missing(partitions []Partition) []Partition {
	var list []Partition
	for _, p := range partitions {
		if !t.has(p) {
			list = append(list, p)
		}
	}
	return list
}
