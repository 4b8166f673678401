package share

// A record that fails again and again would always be the next one, and stop the queue. So after
// Config.BehindAfter deliveries it goes behind the records that wait.
//
// The first such record begins a lap, and others join it. They are blocked until the lap is over: then
// no record is ready that was in the log when the lap began. So newer records cannot starve them. For
// callers they count as ready, because a member gets them as soon as there is nothing else.
//
// A lap is not stored. A new leader delivers each of its records once more before the others.

// lap has the records that are behind the others. With the zero value there are none.
type lap struct {
	records spans // some may be finished by now
	end     int64 // the records below this offset come first
	// deliveries is how many more records may be acquired before the lap is over anyway. With priorities,
	// the records below end may never get their turn.
	deliveries int64
}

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
	return p.cfg.BehindAfter > 0 && int(r.deliveries) >= p.cfg.BehindAfter && !p.cfg.Ordered && !p.usedUp(r)
}

// putBehind adds released records to the lap.
func (p *Partition) putBehind(first, last int64) {
	l := &p.lap
	if l.records.lasts.Len() == 0 {
		l.end = p.waitingEnd()
		waiting := p.Ready() + max(0, l.end-p.end)
		l.deliveries = waiting*int64(p.cfg.BehindAfter) + spareDeliveries
	}
	l.records.add(first, last)
	p.block(first, last, true)
}

// lapIsOver reports whether there is a lap, and its records need not wait any longer.
func (p *Partition) lapIsOver() bool {
	if p.lap.records.lasts.Len() == 0 {
		return false
	}
	if p.lap.deliveries <= 0 {
		return true
	}
	end := min(p.lap.end, p.waitingEnd())
	if p.seenBelow() < end {
		return false
	}
	if r := p.firstReady(); r == nil || r.first >= end {
		return true
	}
	if p.HeldKeys() == 0 {
		return false
	}
	_, _, some := p.nextTurn()
	return !some
}

// endLap gives the records of the lap their places back.
func (p *Partition) endLap() {
	next := p.start
	p.lap.records.lasts.Scan(func(first, last int64) bool {
		for next = max(next, first); next <= last; {
			r := p.runs.at(next)
			next = r.last + 1
			if r.page != nil {
				p.rewrite(r, func(b *Batch) { b.blocked = false })
			} else if r.blocked {
				p.block(r.first, r.last, false)
			}
		}
		return true
	})
	p.lap = lap{}
}
