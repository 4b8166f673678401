package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// The caller reads a record's expiry time from the log, together with its key and delay (see.go). These times are
// not stored, so a new leader reads the unfinished records again. A record that is locked at its expiry time stays
// with its worker, and expires only if it is released.

// Expiry configures when the records of a group expire. The zero value disables expiry.
type Expiry struct {
	TTL     time.Duration // how long a record may wait; 0: without limit
	Headers bool          // a record's header may set a shorter TTL
	Drop    bool          // an expired record does not become a dead letter
	// FromPublished counts the TTL from the original publish. That includes the time that a dead letter spent in
	// earlier queues, and a delay that is shorter than the TTL.
	FromPublished bool
	Held          bool // nothing expires for now, because the cluster was restored
	Delivers      bool // the queue only delays messages, and passes them on when they expire
}

// On reports whether records can expire.
func (e Expiry) On() bool { return (e.TTL > 0 || e.Headers) && !e.Held }

// Expiring is a range of records that expire at the same time.
type Expiring struct {
	First, Last int64
	At          int64 // in Unix milliseconds
	// Invalid says why the time cannot be read. It is empty if it can.
	Invalid string
}

// expiryStep is the granularity to which the expiry timer is rounded up, so that the records of an idle queue
// expire with few writes. Despite the rounding, an expired record is never delivered.
const expiryStep = 100 * time.Millisecond

// configureExpiry marks the records to be read again if their expiry times may have changed.
func (p *Partition) configureExpiry(before *Config) {
	now, was := p.cfg.Expiry, before.Expiry
	was.Drop = now.Drop // Drop does not affect expiry times
	if now == was && (p.cfg.Later == before.Later || !now.On()) {
		return
	}
	p.ReadExpiriesAgain()
}

// ReadExpiriesAgain discards all expiry times, and marks the records to be read again.
func (p *Partition) ReadExpiriesAgain() {
	for _, o := range p.owners {
		for r := range o.runs {
			r.expired = false
		}
	}
	p.expiries = nil
	if p.cfg.Expiry.On() {
		p.expiries = newExpiries(p.pages)
		p.unseen.add(p.start, p.end-1)
	}
}

// seeExpiries notes when the records in s expire.
func (p *Partition) seeExpiries(all []Expiring, s span) {
	if p.expiries == nil {
		return
	}
	now := p.wall(p.now).UnixMilli()
	for _, e := range all {
		switch in := (span{max(e.First, s.first), min(e.Last, s.last)}); {
		case in.first > in.last:
		case e.Invalid != "":
			p.refuse(in, e.Invalid)
		case e.At <= now:
			p.expire(in)
		default:
			p.expiries.add(expiry{in, e.At}, p.start)
		}
	}
}

// expireDue expires the records that are due. It stops if too many changes are waiting for a write. Nothing is
// delivered in that state, and the next Tick continues.
func (p *Partition) expireDue() {
	if p.expiries == nil {
		return
	}
	p.expiries.due(p.wall(p.now).UnixMilli(), func(s span) (done bool) {
		if p.Full() {
			return false
		}
		changes := p.changes
		p.expire(s)
		if _, unseen := p.unseen.within(s.first, s.last); unseen && p.order != nil && p.changes != changes && p.urgent {
			p.order.after = p.round // their keys are unknown, so all keys must wait until this write is stored
		}
		p.pageOutIfMany()
		return true
	})
	p.advance()
}

// nextExpiry returns when expireDue should be called, or math.MaxInt64.
func (p *Partition) nextExpiry() instant {
	if p.expiries == nil || p.Full() { // Written calls Tick
		return math.MaxInt64
	}
	at, ok := p.expiries.next()
	if !ok {
		return math.MaxInt64
	}
	rounded := time.UnixMilli(at).Add(expiryStep - 1).Truncate(expiryStep)
	return p.after(min(rounded.Sub(p.wall(p.now)), longestSleep))
}

// expire removes the available records in s, and marks the locked ones as expired. Redriven and rescheduled
// records never expire, because that would undo the operator's action.
func (p *Partition) expire(s span) {
	for offset := max(s.first, p.start); offset <= s.last; {
		r := p.runs.at(offset)
		if r.page == nil || r.page.available() > 0 {
			r = p.at(offset)
		}
		last := min(r.last, s.last)
		switch {
		case r.page != nil, r.cause.redriven(), r.cause.isRescheduled():
		case r.status == Acquired:
			p.changeInMemory(offset, last, func(r *run) { r.expired = true })
		case r.status == Available:
			p.counters.Expired += last - offset + 1
			p.remove(r, span{offset, last}, Expired, p.cfg.Expiry.Drop)
		}
		offset = last + 1
	}
}

// removes reports whether the group removes or limits waiting records, by expiry, a length limit or replacement.
func (c *Config) removes() bool { return c.Expiry.On() || c.Length.On || c.ReplaceFor > 0 }

// remove drops or dead-letters the available records s of the run r. Records that have come back through a cycle
// of dead-letter queues without being delivered are always dropped, so that the cycle ends.
func (p *Partition) remove(r *run, s span, cause Cause, drop bool) {
	if drop || !p.cfg.DeadLetters || r.cause.is(cameRound) && r.deliveries == 0 {
		p.counters.Dropped += s.last - s.first + 1
		p.change(s.first, s.last, (*run).finish)
		return
	}
	p.giveUp(s.first, s.last, cause, "")
}

// forgetExpiries frees the times of the records that the last write has finished.
func (p *Partition) forgetExpiries() {
	if p.expiries == nil || sorted.Tree(p.expiries.byOffset).Len() == 0 {
		return
	}
	p.expiries.forget(span{0, p.start - 1})
	for i := range p.write.Batches {
		if r := p.runs.at(p.write.Batches[i].Last); r != nil && r.status.finished() {
			p.expiries.forget(span{r.first, r.last})
		}
	}
}
