package share

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Info describes neighbouring records in the same state.
type Info struct {
	First, Last   int64
	Status        Status
	Deliveries    int16     // the delivery count
	Until         time.Time // when a lock ends, or when a record may be acquired; zero: now
	Blocked       bool      // they are available, but another record with their key comes first
	Member        string    // the member that has acquired them, or "transaction " and the id of the one that acknowledges them
	Cause         Cause
	Reason        string
	Failure       string // the last error, which may be longer than Reason; only Job and List set it
	Detail        string // see latestError
	Retrying      bool   // they are delayed, and wait for a retry
	Stop          Stop   // of acquired records
	CutOff        bool   // they are acquired, but their push request was cut off (cut_off.go)
	AwaitsResult  bool   // their deliveries have ended, and their results are being stored
	InTransaction bool   // they are acknowledged in a transaction that is open
}

// Held returns how many available records are held back for a later time.
func (p *Partition) Held() int64 { return p.held }

// Blocked returns how many other available records wait for a record with the same key.
func (p *Partition) Blocked() int64 {
	if p.order == nil { // the records of a lap count as ready
		return 0
	}
	return p.blocked
}

// Ready returns how many records between Start and End are available now.
func (p *Partition) Ready() int64 { return p.counts[Available] - p.held - p.Blocked() }

// Has returns how many records a member has acquired, and how many of their locks it has not
// renewed.
func (p *Partition) Has(member string) (all, unrenewed int64) {
	if o := p.owners[holder{member: member}]; o != nil {
		return o.records, o.unrenewed
	}
	return 0, 0
}

// HasSince returns when a member acquired the first of its records. For a lock of an earlier leader, that is
// when this partition was made.
func (p *Partition) HasSince(member string) time.Time {
	first := p.now
	if o := p.owners[holder{member: member}]; o != nil {
		for r := range o.runs {
			first = min(first, r.since)
		}
	}
	return p.wall(first)
}

// Renewed returns how many acquired records have locks that their members have extended.
func (p *Partition) Renewed() (records int64) {
	for h, o := range p.owners {
		if h.works() {
			records += o.records - o.unrenewed
		}
	}
	return records
}

// Owners yields the members that have acquired records.
func (p *Partition) Owners(yield func(member string) bool) {
	for h := range p.owners {
		if h.works() && !yield(h.member) {
			return
		}
	}
}

// Look describes the unfinished records between the offset from and End. It returns no more than
// most runs.
func (p *Partition) Look(now time.Time, from int64, most int) []Info {
	return p.List(now, from, most, queuewire.WithoutErrors)
}

// List is Look with a choice of the records and their details.
func (p *Partition) List(now time.Time, from int64, most int, listing queuewire.Listing) []Info {
	p.Tick(now)
	skips := func(r *run) bool {
		return r.last < from || r.status.finished() || listing == queuewire.OnlyFailed && !r.mayHaveFailed()
	}
	var all []Info
	for stored := range overlapping(p.runs.at, max(from, p.start), p.end-1) {
		if skips(stored) {
			continue
		}
		for r := range p.unpacked(stored) {
			if len(all) == most {
				return all
			}
			if skips(r) {
				continue
			}
			i := p.infoOf(r)
			i.First = max(i.First, from)
			if listing != queuewire.WithoutErrors {
				i.Failure, i.Detail = r.latestError()
			}
			all = append(all, i)
		}
	}
	return all
}

func (p *Partition) infoOf(r *run) Info {
	i := Info{First: r.first, Last: r.last, Status: r.status, Deliveries: r.deliveries, Cause: r.cause, Reason: r.reason, Stop: r.stop, CutOff: r.cutOff}
	switch {
	case r.lock != 0:
		i.Until = p.wall(r.lock)
	case r.held():
		i.Until = time.UnixMilli(r.notBefore)
		i.Retrying = r.isRetrying()
	default:
		i.Blocked = r.blocked && r.status == Available && p.order != nil
	}
	if r.owner != nil {
		i.AwaitsResult = r.owner.awaitsResult
		if i.Member = r.owner.member; r.owner.in.ID != "" {
			i.Member = "transaction " + r.owner.in.ID
			i.InTransaction = true
		}
	}
	return i
}

// Discard finishes the available records from first to last, including those that are delayed or
// beyond End. Written returns the token as for Acknowledge.
func (p *Partition) Discard(now time.Time, first, last int64, token any) (done bool) {
	p.Tick(now)
	p.endLooks()
	p.finishAvailable(first, last)
	p.advance()
	return p.awaitAll(token)
}

// BringBack makes the finished records from first to last available again, with a delivery count of
// 0. Start may move back. With order by key, they come before later records with their key, but
// wait for one that is locked. They are delayed by hold, which may take the place of a longer delay
// of their own. A hold of 0 also ends the delay of records in the range that were never delivered.
// Written returns the token as for Acknowledge.
func (p *Partition) BringBack(now time.Time, first, last int64, hold time.Duration, token any) (done bool) {
	return p.reopen(now, span{first, last}, broughtBack, hold, token)
}

// Replay is BringBack for a rewind. The records are like new ones, so they may expire or be duplicates.
func (p *Partition) Replay(now time.Time, first, last int64, token any) (done bool) {
	return p.reopen(now, span{first, last}, NoCause, 0, token)
}

func (p *Partition) reopen(now time.Time, s span, cause Cause, hold time.Duration, token any) (done bool) {
	p.Tick(now)
	first, last := max(s.first, p.logStart), min(s.last, p.end-1)
	if first > last {
		return true
	}
	before := p.changes
	if old := p.start; first < old {
		p.start = first
		p.link(&run{first: first, last: old - 1, status: Acknowledged})
		p.change(first, old-1, func(*run) {})
	}
	for offset := first; offset <= last; {
		r := p.at(offset)
		end := min(r.last, last)
		if r.status.finished() {
			p.change(offset, end, func(r *run) { r.status, r.cause, r.notBefore = Available, cause, p.heldFor(hold) })
			if cause == broughtBack && p.cfg.KeepsResults {
				p.noteEnding(span{offset, end}, Ending{Kind: queuewire.EndedWithoutResult})
			}
		} else if cause == broughtBack && hold == 0 && r.held() && r.deliveries == 0 {
			p.change(offset, end, func(r *run) { r.notBefore = 0 })
		}
		offset = end + 1
	}
	if p.changes == before {
		return true
	}
	if p.cfg.ReadsRecords() {
		p.unseen.add(first, last)
	}
	if p.waitingKeys != nil && cause != broughtBack {
		p.restartReplacement()
	}
	p.answers = append(p.answers, token)
	return false
}

// Lookups returns how often the indexes have been searched. Tests measure the work for a job by it.
func (p *Partition) Lookups() int64 {
	n := p.runs.lookups
	if o := p.order; o != nil {
		n += o.lines.Lookups() + o.keys.Lookups()
	}
	if t := p.turns; t != nil {
		n += t.lanes.ranges.Lookups() + t.starts.Lookups() + t.heads.Lookups() + t.parked.Lookups()
	}
	return n
}
