package share

import (
	"cmp"
	"slices"
	"time"
)

// A member can acknowledge records in a transaction of a producer. From then on the transaction
// holds the records. Their locks do not expire, even if the member dies. If the transaction
// commits, the records are accepted. If it is aborted, they are released, and the delivery has
// failed, unless its worker was lost.

// End is the outcome of a transaction. It implies that the producer's earlier transactions have
// ended too. Records that those still hold were acknowledged too late, and are released.
type End struct {
	Producer int64
	Epoch    int16 // the producer epoch in the transaction's marker
	// Raised says that the marker's epoch is one above that of the transaction (KIP-890).
	Raised bool
	Commit bool
}

// Ends reports whether t is the transaction that e ends, or an earlier one of its producer.
func (e End) Ends(t Transaction) bool { return t.Producer == e.Producer && t.Epoch <= e.last() }

// last returns the epoch of the transaction that has ended last.
func (e End) last() int16 {
	if e.Raised {
		return e.Epoch - 1
	}
	return e.Epoch
}

// commits reports whether e commits t. An earlier transaction of the producer counts as aborted.
func (e End) commits(t Transaction) bool { return e.Commit && t.Epoch == e.last() }

// Abort returns the End that aborts t.
func (t Transaction) Abort() End { return End{Producer: t.Producer, Epoch: t.Epoch} }

// acceptIn moves records from a member to a transaction. If the transaction holds them already, the
// acknowledgement is a retry. It still counts as a change, so that its answer waits for a write:
// the first one may not be stored yet.
func (p *Partition) acceptIn(first, last int64, in Transaction) {
	o := p.owner(holder{in: in})
	if from := p.runs.at(first).owner; from != o {
		o.worker = from.worker
		o.acceptedBy = from.member
		o.memberLeft = false
	}
	p.change(first, last, func(r *run) { r.owner, r.lock, r.lockStored = o, 0, false })
}

// Transactions returns the transactions in which records are acknowledged.
func (p *Partition) Transactions() []Transaction {
	var all []Transaction
	for h := range p.owners {
		if h.in.ID != "" {
			all = append(all, h.in)
		}
	}
	slices.SortFunc(all, func(a, b Transaction) int {
		return cmp.Or(cmp.Compare(a.Producer, b.Producer), cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// reasonAborted is the error text of the dead letter if a record's last delivery ended in an
// aborted transaction.
const reasonAborted = "the transaction that acknowledged it was aborted"

// EndTransaction accepts or releases the records that were acknowledged in a transaction. It may
// be called again. Written returns the token as for Acknowledge.
func (p *Partition) EndTransaction(now time.Time, e End, token any) (done bool) {
	p.Tick(now)
	for _, in := range p.Transactions() {
		if !e.Ends(in) {
			continue
		}
		o := p.owners[holder{in: in}]
		aborted := Release
		if o.memberLeft && p.isolates(&o.worker) {
			aborted = WorkerLost
		}
		for _, s := range o.spans() {
			if e.commits(in) {
				p.count(s.first, s.last, Ack)
				p.endAttempt(s.first, s.last, Ack, &Options{})
			} else {
				p.count(s.first, s.last, Release)
				p.endAttempt(s.first, s.last, aborted, &Options{Reason: reasonAborted})
			}
		}
	}
	p.advance()
	return p.awaitAll(token)
}
