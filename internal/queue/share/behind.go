package share

import "github.com/fanfold/fanfold/internal/sorted"

// A record that keeps failing would always be delivered next, and would stall the queue. So after
// Config.BehindAfter deliveries it moves behind the waiting records of its priority, as a snoozed record does.
//
// The records that have moved back form a lap. The first such record starts the lap, and later ones join it. They
// are blocked until none of the records of their priority that were in the log at the start of the lap is still
// ready. Newer records therefore cannot starve them. They are reported as ready, because they are delivered as
// soon as there is nothing else.
//
// When a record crashes its worker, the later records that the worker holds fail too. If they were redelivered in
// the same order, they would never be processed. So the lap is rotated: delivery starts after the suspect, which
// is the failed record that was acquired first. The records up to and including the suspect form the tail of the
// lap, and stay blocked until the others have been acquired.
//
// In a fair group, most records go only behind those with their own key (key_laps.go).
//
// Laps are not stored, so a new leader delivers their records once more from their original positions.

// laps has the records of one priority that are behind the others.
type laps struct {
	lap   lap
	tail  lap   // records of the previous lap that wait for its other records
	start int64 // the offset at which the last rotated lap started
}

// lap is a set of records that wait for the same part of the backlog. The zero value is empty.
type lap struct {
	records spans // some may be finished by now
	end     int64 // the records below this offset come first
	// endsAfter is the value of Partition.delivered at which the lap is over anyway. With priorities, the
	// records below end may never get their turn.
	endsAfter int64

	suspect  suspect
	together bool // a member held other records when one of these failed
}

// failure describes the delivery that caused records to move back.
type failure struct {
	since    instant // when they were acquired
	together bool    // their member held more than one record
	reported bool    // the member has reported a failure or a snooze, so it has not died
}

// suspect is a failed record that may have crashed its worker. Its fields determine which record was acquired first.
type suspect struct {
	offset int64
	since  instant
	inTail bool // it was in the previous lap's tail; this breaks a tie in since
}

func (s suspect) before(other suspect) bool {
	switch {
	case s.since != other.since:
		return s.since < other.since
	case s.inTail != other.inTail:
		return other.inTail
	}
	return s.offset < other.offset
}

func (l *lap) empty() bool { return sorted.Map(&l.records.lasts).Len() == 0 }

// spareDeliveries is the margin in lap.endsAfter, beyond the deliveries that the waiting records may need.
const spareDeliveries = 1000

// FollowLogEnd sets the function that returns the end of the deliverable records in the log. Without it, the
// records beyond End do not count as waiting.
func (p *Partition) FollowLogEnd(end func() int64) { p.logEnd = end }

// waitingEnd returns the offset after the last record that waits.
func (p *Partition) waitingEnd() int64 {
	if p.logEnd == nil {
		return p.end
	}
	return p.logEnd()
}

// goesBehind reports whether a run moves to the back after a failed delivery. With LimitAtTake, a record with no
// attempts left keeps its position, so that it soon becomes a dead letter.
func (p *Partition) goesBehind(r *run) bool {
	return p.cfg.BehindAfter > 0 && r.suspicion() >= p.cfg.BehindAfter && !p.cfg.Ordered && !p.usedUp(r)
}

// putBehind moves released records behind the waiting records.
func (p *Partition) putBehind(s span, f failure) {
	if p.turns == nil {
		p.joinLap(s, 0, f)
		return
	}
	for first := s.first; first <= s.last; {
		_, last, seen := p.KeyAt(first)
		if !seen { // an earlier leader has delivered it, so its priority is not known yet
			return
		}
		l, _ := p.turns.lanes.at(first)
		part := span{first, min(last, s.last)}
		// Rotation requires all records of a crashed worker to be in the same lap.
		if !p.cfg.Fair || !f.reported || !p.joinKeyLap(part, l) {
			p.joinLap(part, l.priority(), f)
		}
		first = part.last + 1
	}
}

// joinLap adds records to the lap of their priority.
func (p *Partition) joinLap(s span, priority uint8, f failure) {
	if p.laps == nil {
		p.laps = map[uint8]*laps{}
	}
	if p.laps[priority] == nil {
		p.laps[priority] = &laps{}
	}
	own := p.laps[priority]
	l := &own.lap
	failed := suspect{offset: s.first, since: f.since, inTail: s.first < own.start}
	if l.empty() {
		l.end, l.suspect = p.waitingEnd(), failed
		waiting := p.Ready() + max(0, l.end-p.end)
		l.endsAfter = p.delivered + waiting*int64(p.cfg.BehindAfter) + spareDeliveries
	} else if failed.before(l.suspect) {
		l.suspect = failed
	}
	l.together = l.together || f.together
	own.tail.records.remove(s.first, s.last) // after Reschedule, a record in the tail can be delivered early
	p.addToLap(l, s)
}

func (p *Partition) addToLap(l *lap, s span) {
	l.records.add(s.first, s.last)
	p.behind.add(s.first, s.last)
	p.block(s.first, s.last, true)
}

// advanceLaps unblocks the records that need not wait any longer.
func (p *Partition) advanceLaps() {
	for priority, own := range p.laps {
		if p.isOver(&own.tail, priority) {
			p.endLap(&own.tail)
		}
		if own.tail.empty() && p.isOver(&own.lap, priority) && !p.tooEarlyToRotate(&own.lap) {
			p.rotate(own, priority)
		}
		if own.lap.empty() && own.tail.empty() && own.start <= p.start {
			delete(p.laps, priority)
		}
	}
}

// rotate ends a lap, but keeps its tail blocked if one of its records may have crashed a worker.
func (p *Partition) rotate(own *laps, priority uint8) {
	if own.lap.together {
		p.cutTail(own)
	}
	p.endLap(&own.lap)
	if p.isOver(&own.tail, priority) {
		p.endLap(&own.tail)
	}
}

// tooEarlyToRotate reports whether the records of a lap are still waiting for their release to be stored, or for
// their backoff. The tail would then be unblocked at once, and all records would be redelivered in their old
// order.
func (p *Partition) tooEarlyToRotate(l *lap) bool {
	if !l.together || !p.isAvailable(l.suspect.offset) {
		return false
	}
	r := p.at(l.suspect.offset)
	if r.held() {
		return p.blocked == 0 // a record that is due must not wait for the suspect's delay
	}
	return r.round != 0
}

// cutTail moves the records up to the suspect from the lap to the tail. If the suspect is the last
// record, it moves only that one.
func (p *Partition) cutTail(own *laps) {
	l := &own.lap
	first, _, _ := sorted.Map(&l.records.lasts).Min()
	_, last, _ := sorted.Map(&l.records.lasts).Max()
	if l.suspect.offset == last {
		first = last
	}
	own.tail = lap{end: last + 1, endsAfter: p.delivered + spareDeliveries}
	own.start = l.suspect.offset + 1
	for s, ok := l.records.within(first, l.suspect.offset); ok; s, ok = l.records.within(first, l.suspect.offset) {
		l.records.remove(s.first, s.last)
		own.tail.records.add(s.first, s.last)
	}
}

// isOver reports whether l has records, and they need not wait any longer.
func (p *Partition) isOver(l *lap, priority uint8) bool {
	if l.empty() {
		return false
	}
	if p.delivered >= l.endsAfter {
		return true
	}
	end := min(l.end, p.waitingEnd())
	if p.seenBelow() < end {
		return false
	}
	if r := p.firstReady(); r == nil || r.first >= end {
		return true
	}
	if p.turns == nil {
		return false
	}
	// The older records may all have other priorities, or held keys.
	h, s, some := p.turnFrom(headOf(laneOf(0, priority), 0))
	return !some || h.lane().priority() != priority || !p.cfg.Fair && s.first >= end
}

// endLaps returns the records of all laps to their original positions.
func (p *Partition) endLaps() {
	for _, own := range p.laps {
		p.endLap(&own.tail)
		p.endLap(&own.lap)
	}
	clear(p.laps)
	p.endKeyLaps()
}

// endLap returns the records of l to their original positions.
func (p *Partition) endLap(l *lap) {
	records := l.records
	*l = lap{}
	sorted.Map(&records.lasts).Scan(func(first, last int64) bool {
		p.behind.remove(first, last)
		return true
	})
	next := p.start
	sorted.Map(&records.lasts).Scan(func(first, last int64) bool {
		for next = max(next, first); next <= last; {
			r := p.runs.at(next)
			if r.page != nil && !p.isBehind(r.first, r.last) {
				next = r.last + 1
				p.rewrite(r, func(b *Batch) { b.blocked = false })
				continue
			}
			r = p.at(next)
			end := min(r.last, last)
			if r.blocked {
				p.block(next, end, false)
			}
			next = end + 1
		}
		return true
	})
}

// isBehind reports whether one of the records from first to last is in a lap.
func (p *Partition) isBehind(first, last int64) bool {
	_, some := p.behind.within(first, last)
	return some
}
