package share

import "time"

// Unstarted describes records with the same key that a member has acquired, and has returned without running them.
type Unstarted struct {
	Key      uint64 // 0 if the records have no key, or the group does not track keys
	Records  int64
	Acquired time.Time
}

// noteUnstarted records that the records s, which are in one run, did not need the rate permits of their delivery.
func (p *Partition) noteUnstarted(s span) {
	r := p.runs.at(s.first)
	hasRate := p.cfg.Limits.Queue.Rate > 0 || p.cfg.Limits.Key.Rate > 0
	// A look uses no permit, and the time of a previous leader's delivery is unknown.
	if !hasRate || r.owner.looks || r.since == 0 {
		return
	}
	acquired := p.born.Add(time.Duration(r.since))
	for offset := s.first; offset <= s.last; {
		key, last, known := p.KeyAt(offset)
		if !known {
			key = 0
			last = s.last
		}
		last = min(last, s.last)
		p.unstarted = append(p.unstarted, Unstarted{Key: key, Records: last - offset + 1, Acquired: acquired})
		offset = last + 1
	}
}

// TakeUnstarted returns the records that were returned unstarted since the last call, if the group has a rate limit.
func (p *Partition) TakeUnstarted() []Unstarted {
	all := p.unstarted
	p.unstarted = nil
	return all
}
