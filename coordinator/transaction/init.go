package transaction

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
)

// longestWait is how long a request waits for the end of a transaction. Clients wait longer
// for an answer.
const longestWait = 5 * time.Second

// InitRequest asks for the producer id and epoch of a transactional id.
type InitRequest struct {
	ID      string
	Timeout time.Duration // how long its transactions may take
	// Known is what the client has already. It goes on after an error, and does not take the
	// transactional id from anybody (KIP-360). NoProducer: it has nothing.
	Known Producer
	NewID int64 // a producer id that nobody had before; -1: none
}

// Init handles InitProducerId. From the answer on, earlier owners of the transactional id are
// refused. If one of them has an open transaction, that is aborted first. The answer waits for
// this, up to longestWait, because some clients do not try again.
func (m *Machine) Init(now time.Time, token machine.Token, r InitRequest, out *machine.Effects) {
	if r.Timeout <= 0 || r.Timeout > m.settings().MaxTimeout {
		refuse(token, kerr.InvalidTransactionTimeout, out)
		return
	}
	t := m.byID[r.ID]
	if t == nil && len(m.byID) >= MaxIDs {
		out.Note("a producer is refused: there are too many transactional ids", "limit", MaxIDs)
		refuse(token, kerr.PolicyViolation, out)
		return
	}
	if t == nil {
		t = &transaction{id: r.ID, producer: NoProducer, last: NoProducer, previous: -1, next: -1}
	}
	again := func(now time.Time, out *machine.Effects) { m.Init(now, token, r, out) }
	switch {
	case !t.continues(r.Known):
		refuse(token, kerr.ProducerFenced, out)
		return
	case t.state.ending():
		m.wait(t, token, now.Add(longestWait), again)
		return
	case t.state == Ongoing:
		m.wait(t, token, now.Add(longestWait), again)
		m.fence(now, t, r.Known != NoProducer, out)
		return
	}
	isLast := r.Known != NoProducer && r.Known == t.last
	switch {
	case isLast && t.producer.Epoch < maxEpoch:
		// The producer did not hear of its new epoch.
	case t.producer == NoProducer:
		// What the client names was never this id's producer. Some clients always name producer
		// 0 and epoch 0. A second one must pass neither for a repeated request of the first,
		// nor for the first itself.
		if r.NewID < 0 || r.NewID == r.Known.ID {
			out.Answer(token, Answer{NeedsID: true, Producer: NoProducer})
			return
		}
		t.rotate(r.NewID, NoProducer)
	case exhausted(t.producer.Epoch):
		if r.NewID < 0 {
			out.Answer(token, Answer{NeedsID: true, Producer: NoProducer})
			return
		}
		t.rotate(r.NewID, r.Known)
	default:
		t.last = r.Known
		t.producer.Epoch++
	}
	t.state, t.timeout, t.started, t.partitions = Empty, r.Timeout, -1, nil
	m.byID[r.ID] = t
	m.commit(now, t, out)
	out.Answer(token, Answer{Producer: t.producer})
}

// continues reports whether a client that was this producer may go on with the transactional
// id.
func (t *transaction) continues(known Producer) bool {
	return known == NoProducer || known == t.producer || t.producer == NoProducer || known == t.last && t.state != Ongoing
}

// rotate gives the producer a new id, with the first epoch.
func (t *transaction) rotate(id int64, known Producer) {
	t.previous, t.last = t.producer.ID, known
	t.producer = Producer{ID: id}
}
