package transaction

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/machine"
)

// EndRequest ends a transaction.
type EndRequest struct {
	ID       string
	Producer Producer
	Commit   bool  // false: abort
	Version  int8  // 2 if the answer gives the client its next epoch (EndTxn 5), else 0
	NewID    int64 // a producer id that nobody had before; -1: none
}

// Markers asks for a marker in each partition of a transaction. When all are written, call
// [Machine.Marked]. A marker may be written twice.
type Markers struct {
	ID         string
	Producer   Producer // the markers' id and epoch
	Commit     bool
	Version    int8 // of the protocol
	Partitions []stored.TransactionPartitions
}

// End handles EndTxn. It is answered when the outcome is certain, before the markers are
// written.
func (m *Machine) End(now time.Time, token machine.Token, r EndRequest, out *machine.Effects) {
	t := m.byID[r.ID]
	if t == nil {
		refuse(token, kerr.InvalidProducerIDMapping, out)
		return
	}
	decide := t.end
	if r.Version >= 2 {
		decide = t.endRaising
	}
	done, err := decide(r.Producer, r.Commit)
	switch {
	case err != nil:
		refuse(token, err, out)
		return
	case done && t.producer.Epoch < maxEpoch:
		out.Answer(token, Answer{Producer: t.producer})
		return
	case (done || r.Version >= 2) && exhausted(t.producer.Epoch) && r.NewID < 0:
		out.Answer(token, Answer{NeedsID: true, Producer: NoProducer})
		return
	case done:
		t.rotate(r.NewID, r.Producer)
		m.commit(now, t, out)
		out.Answer(token, Answer{Producer: t.producer})
		return
	}
	after := t.producer
	if r.Version >= 2 {
		t.last = t.producer
		if exhausted(t.producer.Epoch) {
			t.next = r.NewID
			after = Producer{ID: r.NewID}
		} else {
			after.Epoch++
		}
		t.producer.Epoch++
	}
	if t.state != Ongoing {
		t.started = now.UnixMilli()
	}
	t.version = r.Version
	m.prepare(now, t, r.Commit, out)
	out.Answer(token, Answer{Producer: after})
}

// end decides on an EndTxn that does not raise the epoch. done says that the transaction has
// ended like that already.
func (t *transaction) end(p Producer, commit bool) (done bool, err *kerr.Error) {
	switch {
	case t.producer.ID != p.ID:
		return false, kerr.InvalidProducerIDMapping
	case t.producer.Epoch != p.Epoch:
		return false, kerr.ProducerFenced
	case t.state.ending():
		return false, kerr.ConcurrentTransactions
	case t.state == Ongoing:
		return false, nil
	case t.state == completed(commit):
		return true, nil
	}
	return false, kerr.InvalidTxnState
}

// endRaising decides on an EndTxn that raises the epoch (KIP-890). So a repeated one can be
// told from that of the next transaction: it has the epoch before. A client may abort without
// having written anything, to be sure that nothing is open.
func (t *transaction) endRaising(p Producer, commit bool) (done bool, err *kerr.Error) {
	switch {
	case t.state.ending():
		return false, kerr.ConcurrentTransactions
	case p == t.last && t.state == completed(commit):
		return true, nil
	case p == t.last && t.state == CompleteCommit:
		return false, kerr.InvalidTxnState
	case p == t.last && t.state == CompleteAbort: // it was aborted for the producer
		return false, kerr.ProducerFenced
	case t.producer.ID != p.ID:
		return false, kerr.InvalidProducerIDMapping
	case t.producer.Epoch != p.Epoch:
		return false, kerr.ProducerFenced
	case t.state == Ongoing, !commit:
		return false, nil
	}
	return false, kerr.InvalidTxnState
}

// completed returns the state of a transaction that has ended.
func completed(commit bool) State {
	if commit {
		return CompleteCommit
	}
	return CompleteAbort
}

// fence aborts a transaction for its producer, which is refused from now on. mayReturn says
// that it may ask for the new epoch.
func (m *Machine) fence(now time.Time, t *transaction, mayReturn bool, out *machine.Effects) {
	t.last = NoProducer
	if mayReturn {
		t.last = t.producer
	}
	t.producer.Epoch++ // a client's epoch is below maxEpoch
	t.version = 2
	m.prepare(now, t, false, out)
}

// prepare decides the outcome.
func (m *Machine) prepare(now time.Time, t *transaction, commit bool, out *machine.Effects) {
	t.state = prepared(commit)
	m.commit(now, t, out)
	m.mark(now, t, out)
}

// mark asks for the markers.
func (m *Machine) mark(now time.Time, t *transaction, out *machine.Effects) {
	if len(t.partitions) == 0 {
		m.complete(now, t, out)
		return
	}
	out.Call(Markers{t.id, t.producer, t.state == PrepareCommit, t.version, t.partitions})
}

// Marked says that all markers of a transaction are written. producer is that of [Markers].
func (m *Machine) Marked(now time.Time, id string, producer Producer, out *machine.Effects) {
	if t := m.byID[id]; t != nil && t.state.ending() && t.producer == producer {
		m.complete(now, t, out)
	}
}

func (m *Machine) complete(now time.Time, t *transaction, out *machine.Effects) {
	t.state = completed(t.state == PrepareCommit)
	t.previous = t.producer.ID
	if t.next >= 0 {
		t.producer, t.next = Producer{ID: t.next}, -1
	}
	if t.retired {
		t.producer.Epoch, t.retired = maxEpoch, false
	}
	t.partitions = nil
	m.commit(now, t, out)
	m.resume(now, t, out)
}
