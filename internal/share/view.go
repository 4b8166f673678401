package share

import "time"

// Info describes neighbouring records in the same state.
type Info struct {
	First, Last int64
	Status      Status
	Deliveries  int16     // so far
	Until       time.Time // when a lock ends, or when a record may be acquired; zero: now
	Member      string    // the member that has acquired them, or "transaction " and the id of the one that acknowledges them
	Cause       Cause
	Reason      string
}

// Held returns how many available records are held back for a later time.
func (p *Partition) Held() int64 { return p.held }

// Owners yields the members that have acquired records.
func (p *Partition) Owners(yield func(member string) bool) {
	for h := range p.owners {
		if h.in.ID == "" && !yield(h.member) {
			return
		}
	}
}

// Look describes unfinished records from an offset on, up to End, in at most that many
// runs.
func (p *Partition) Look(now time.Time, from int64, most int) []Info {
	p.runTimers(now)
	var all []Info
	for r := range p.runs.overlapping(max(from, p.start), p.end-1) {
		if len(all) == most {
			break
		}
		if r.status.finished() {
			continue
		}
		i := Info{
			First: max(r.first, from), Last: r.last, Status: r.status, Deliveries: r.deliveries, Cause: r.cause, Reason: r.reason,
		}
		if r.at != 0 {
			i.Until = p.time(r.at)
		}
		if r.owner != nil {
			if i.Member = r.owner.member; r.owner.in.ID != "" {
				i.Member = "transaction " + r.owner.in.ID
			}
		}
		all = append(all, i)
	}
	return all
}

// Discard finishes the available records from first to last, including those that are held
// back or were never looked at. Written returns the token as for Acknowledge.
func (p *Partition) Discard(now time.Time, first, last int64, token any) (done bool) {
	p.runTimers(now)
	before := p.changes
	first = max(first, p.start)
	p.know(last)
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		end := min(r.last, last)
		if r.status == Available {
			p.change(offset, end, func(r *run) { r.end(Archived) })
		}
		offset = end + 1
	}
	p.advance()
	if p.changes == before && p.writing == 0 && !p.urgent {
		return true
	}
	p.await(token)
	return false
}

// BringBack makes finished records from first to last available again, as if they had never
// been delivered. So the start may move back. Records with a key no longer keep their order
// then. The records are held back for that long. With 0, those that were held back before
// their first delivery become available too. Written returns the token as for Acknowledge.
func (p *Partition) BringBack(now time.Time, first, last int64, hold time.Duration, token any) (done bool) {
	p.runTimers(now)
	at := instant(0)
	if hold > 0 {
		at = p.instant(now.Add(hold))
	}
	first, last = max(first, p.logStart), min(last, p.end-1)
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
		r := p.runs.at(offset)
		end := min(r.last, last)
		if r.status.finished() {
			from, some := p.unseen.Min()
			p.change(offset, end, func(r *run) {
				r.end(Available)
				r.deliveries, r.unseen, r.at = 0, some && offset > from, at
			})
		} else if hold == 0 && r.held() && r.deliveries == 0 {
			p.change(offset, end, func(r *run) { r.at = 0 })
		}
		offset = end + 1
	}
	if p.changes == before {
		return true
	}
	p.answers = append(p.answers, token)
	return false
}
