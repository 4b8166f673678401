package share

import "github.com/fanfold/fanfold/internal/sorted"

// A record that fails again and again would always be the next one, and stop the queue. So after
// Config.BehindAfter deliveries it goes behind the waiting records of its priority, as a snoozed record does.
//
// The first such record begins a lap, and others join it. They are blocked until the lap is over: then
// no record of their priority is ready that was in the log when the lap began. So newer records cannot starve
// them. For callers they count as ready, because a member gets them as soon as there is nothing else.
//
// A member that dies at a bad record also fails the records that it holds behind that one. If they came
// back in the same order, they would never be done. So the next lap is rotated: it starts after the
// suspect, which is the failed record that was acquired first. The records up to the suspect form the
// tail of the lap. They stay blocked until the others have been acquired.
//
// In a fair group, most records go only behind those with their own key (key_laps.go).
//
// A lap is not stored. A new leader delivers each of its records once more before the others.

// laps has the records of one priority that are behind the others.
type laps struct {
	lap   lap
	tail  lap   // records of the previous lap that wait for its other records
	start int64 // the offset at which the last rotated lap started
}

// lap has records that wait for the same others. With the zero value there are none.
type lap struct {
	records spans // some may be finished by now
	end     int64 // the records below this offset come first
	// endsAfter is the value of Partition.delivered at which the lap is over anyway. With priorities, the
	// records below end may never get their turn.
	endsAfter int64

	suspect  suspect
	together bool // a member held other records when one of these failed
}

// failure describes the delivery after which records go behind.
type failure struct {
	since    instant // when they were acquired
	together bool    // their member held more than one record
	reported bool    // the member has reported a failure or a snooze, so it has not died
}

// suspect is a failed record, with what tells how early it was acquired.
type suspect struct {
	offset int64
	since  instant
	inTail bool // it came last in the previous lap; this decides if the clock did not move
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

// spareDeliveries are the deliveries that a lap has beyond those that the waiting records can use.
const spareDeliveries = 1000

// FollowLogEnd tells the partition how to learn the offset below which records may be delivered. Without
// it, the records beyond End do not count as waiting.
func (p *Partition) FollowLogEnd(end func() int64) { p.logEnd = end }

// waitingEnd returns the offset after the last record that waits.
func (p *Partition) waitingEnd() int64 {
	if p.logEnd == nil {
		return p.end
	}
	return p.logEnd()
}

// goesBehind reports whether the records of a run go behind the others when their delivery has failed.
// With LimitAtTake, one that is used up keeps its place, so that it is given up soon.
func (p *Partition) goesBehind(r *run) bool {
	return p.cfg.BehindAfter > 0 && r.suspicion() >= p.cfg.BehindAfter && !p.cfg.Ordered && !p.usedUp(r)
}

// putBehind makes released records wait for the others.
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
		// The rotation needs all records of a member that has died in one lap.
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
	own.tail.records.remove(s.first, s.last) // Reschedule takes a record out of turn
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

// rotate ends a lap, but keeps its tail back if a member may have died at one of its records.
func (p *Partition) rotate(own *laps, priority uint8) {
	if own.lap.together {
		p.cutTail(own)
	}
	p.endLap(&own.lap)
	if p.isOver(&own.tail, priority) {
		p.endLap(&own.tail)
	}
}

// tooEarlyToRotate reports whether the records of a lap still wait for the write of their release, or
// for their backoff. The tail would then have nothing to wait for, and all would come in their old order.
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

// endLaps gives all records their places back.
func (p *Partition) endLaps() {
	for _, own := range p.laps {
		p.endLap(&own.tail)
		p.endLap(&own.lap)
	}
	clear(p.laps)
	p.endKeyLaps()
}

// endLap gives the records of l their places back.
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
