package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// A record expires at a time that the caller reads from the log, with its key and delay (see.go).
// These times are not stored, so a new leader reads the unfinished records again. A record that a
// member holds when its time comes is left to the member, and expires if it is released.

// Expiry says when the records of a group expire. With its zero value none does.
type Expiry struct {
	TTL     time.Duration // how long a record may wait; 0: without limit
	Headers bool          // a record may have a shorter time of its own
	Drop    bool          // an expired record does not become a dead letter
	// FromPublished lets the time count in the queues that a dead letter comes from, and during a delay that is shorter.
	FromPublished bool
	Held          bool // nothing expires for now, because the cluster was restored
	Delivers      bool // the queue only delays messages, and passes them on when they expire
}

// On reports whether records can expire.
func (e Expiry) On() bool { return (e.TTL > 0 || e.Headers) && !e.Held }

// Expiring is neighbouring records that expire at the same time.
type Expiring struct {
	First, Last int64
	At          int64 // in Unix milliseconds
	// Invalid says why the time cannot be read. It is empty if it can.
	Invalid string
}

// expiryStep is the unit to which the timer of expiries is rounded up, so that the records of an
// idle queue expire with few writes. No record is delivered after its time all the same.
const expiryStep = 100 * time.Millisecond

// configureExpiry has the times of expiry read again if they may have changed.
func (p *Partition) configureExpiry(before *Config) {
	now, was := p.cfg.Expiry, before.Expiry
	was.Drop = now.Drop // it changes no time
	if now == was && (p.cfg.Later == before.Later || !now.On()) {
		return
	}
	p.ReadExpiriesAgain()
}

// ReadExpiriesAgain forgets all times of expiry, and has the records read again.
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

// expireDue ends the records whose time has come. It stops if too many changes wait for a write.
// Nothing is delivered then, and the next Tick goes on.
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
			p.order.after = p.round // their keys are not known, so every key may have to wait for that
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

// expire ends the available records in s, and marks the locked ones. Records that an operator has
// brought back or rescheduled do not expire, or that would be of no use.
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

// removes reports whether the group has a rule about how long or how many records may wait.
func (c *Config) removes() bool { return c.Expiry.On() || c.Length.On || c.ReplaceFor > 0 }

// remove gives up available records of the run r by a rule of the queue. Those that have gone round a
// cycle of dead letters without a delivery are dropped, so that the cycle ends.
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
