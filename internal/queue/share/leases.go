package share

import "time"

// A lease is a member that stands for one take of a caller without a connection. It has a new name
// each time, so an acknowledgement of an earlier delivery cannot touch a later one.

// StoreLocks stores the locks of a member at once. Written returns the token as for Acknowledge.
func (p *Partition) StoreLocks(now time.Time, member string, token any) (done bool) {
	p.Tick(now)
	for _, s := range p.owners[holder{member: member}].spans() {
		p.storeLocks(s.first, s.last)
	}
	return p.awaitAll(token)
}

// Holds reports whether a member has the lock of a record.
func (p *Partition) Holds(now time.Time, member string, offset int64) bool {
	p.Tick(now)
	r := p.runs.at(offset)
	return r != nil && r.page == nil && r.status == Acquired && r.owner.holder == holder{member: member}
}

// ReturnAll releases everything that a member has acquired, and does not count the deliveries.
func (p *Partition) ReturnAll(now time.Time, member string) {
	p.Tick(now)
	for _, s := range p.owners[holder{member: member}].spans() {
		p.acknowledge(s.first, s.last, Release, &Options{NotStarted: true})
	}
	p.advance()
}
