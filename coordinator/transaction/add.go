package transaction

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
)

// AddRequest names partitions of a producer's transaction.
type AddRequest struct {
	ID         string
	Producer   Producer
	Partitions []Partition
	// Version is that of the protocol: 2 if the client adds partitions by writing to them
	// (KIP-890), 0 if it asks before.
	Version int8
	// Wait is how long Add waits if the last transaction is still being ended. A new one can begin
	// in the moment in which that is over. Zero: it answers CONCURRENT_TRANSACTIONS at once.
	Wait time.Duration
}

// Add adds partitions to the transaction, and begins one if there is none.
func (m *Machine) Add(now time.Time, token machine.Token, r AddRequest, out *machine.Effects) {
	t, err := m.open(r.ID, r.Producer)
	if err == kerr.ConcurrentTransactions && r.Wait > 0 {
		until := now.Add(r.Wait)
		r.Wait = 0
		m.wait(m.byID[r.ID], token, until, func(now time.Time, out *machine.Effects) { m.Add(now, token, r, out) })
		return
	}
	if err != nil {
		refuse(token, err, out)
		return
	}
	begins := t.state != Ongoing
	if !begins && len(t.missing(r.Partitions)) == 0 {
		out.Answer(token, Answer{Producer: t.producer})
		return
	}
	if begins {
		t.state, t.started, t.grace, t.last = Ongoing, now.UnixMilli(), 0, NoProducer
	}
	t.version = r.Version
	for _, p := range r.Partitions {
		t.add(p)
	}
	m.commit(now, t, out)
	out.Answer(token, Answer{Producer: t.producer})
}

// Verify answers which of the partitions are not in the transaction. It changes nothing. While
// a transaction is being ended, its producer asks again, also with the epoch before that was raised.
// If it were refused, a queue would take that for the end and undo what is committed
// (internal/queue/sharehub). Others are refused at once.
func (m *Machine) Verify(token machine.Token, r AddRequest, out *machine.Effects) {
	t := m.byID[r.ID]
	err := t.refusal(r.Producer)
	switch {
	case err != nil && !t.commits(r.Producer):
		refuse(token, err, out)
	case t.state.ending():
		refuse(token, kerr.ConcurrentTransactions, out)
	case t.state != Ongoing:
		out.Answer(token, Answer{Producer: t.producer, Missing: r.Partitions})
	default:
		out.Answer(token, Answer{Producer: t.producer, Missing: t.missing(r.Partitions)})
	}
}

// commits reports whether a transaction is being committed that p had before its epoch was raised.
func (t *transaction) commits(p Producer) bool {
	return t != nil && t.state == PrepareCommit && t.version >= 2 && p.ID == t.producer.ID && p.Epoch == t.producer.Epoch-1
}

// open returns the transaction to which a producer may write. While one is being ended, the
// producer may get another id (see End), so it must not be refused for that.
func (m *Machine) open(id string, p Producer) (*transaction, *kerr.Error) {
	t := m.byID[id]
	if t != nil && t.state.ending() {
		return nil, kerr.ConcurrentTransactions
	}
	return t, t.refusal(p)
}

// refusal says why a producer does not have the transactional id, or nil.
func (t *transaction) refusal(p Producer) *kerr.Error {
	switch {
	case t == nil, t.producer.ID != p.ID:
		return kerr.InvalidProducerIDMapping
	case t.producer.Epoch != p.Epoch:
		return kerr.ProducerFenced
	}
	return nil
}
