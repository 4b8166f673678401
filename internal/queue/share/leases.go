package share

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A lease is a temporary member that represents one take by a caller without a connection. Each take gets a new
// name, so an acknowledgement of an earlier delivery cannot affect a later delivery.

// StoreLocks stores the locks of a member at once. Written returns the token as for Acknowledge.
func (p *Partition) StoreLocks(now time.Time, member string, token any) (done bool) {
	p.Tick(now)
	var young []span
	if o := p.owners[holder{member: member}]; o != nil {
		for r := range o.runs {
			if !r.lockStored {
				young = append(young, span{r.first, r.last})
			}
		}
	}
	slices.SortFunc(young, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	for _, s := range young {
		p.storeLocks(s.first, s.last)
	}
	return p.awaitAll(token)
}

// Holds reports whether a member has the lock of a record.
func (p *Partition) Holds(now time.Time, member string, offset int64) bool {
	p.Tick(now)
	r := p.runs.at(offset)
	return r != nil && r.page == nil && r.status == Acquired && r.owner.takesAcks(member, Transaction{})
}

// Terms tighten or relax the conditions under which a lease may acknowledge a record. With the zero value, the
// lease only has to hold the lock.
type Terms struct {
	// Deliveries is the delivery count that the caller has seen, or 0 if it does not know that.
	Deliveries int16
	// Exact accepts the acknowledgement only for the delivery given by Deliveries, because a lease whose name is
	// reused may hold a later delivery. It also limits the lock to queuewire.MaxLock after the delivery, unless a
	// change of leader has lost the delivery time.
	Exact bool
	// Late accepts the acknowledgement after the lock has expired, if no other member holds the record. With Exact, it
	// does so even after the lease has itself released the record, as in SQS.
	Late bool
	// NextTake, unless it is 0, is the take (Worker.Take) whose locks an ack should be stored with.
	NextTake uint64
}

// Standing says whether a lease may acknowledge a record. The numbers are sent between nodes.
type Standing byte

// The standings. Finished and TooLong need Terms.Exact.
const (
	Lost     Standing = 0
	Held     Standing = 1
	Finished Standing = 2 // the record is finished, for any reason
	TooLong  Standing = 3 // the lease holds the lock, but the renewal exceeds the limit of Terms.Exact
	// With these two, the lease holds the lock, but the delivery is stopped (stop.go) and the verdict is refused.
	HasOverrun  Standing = 4
	IsCancelled Standing = 5
)

// HasLock reports whether the caller of Stand must acknowledge the record. That also ends a stopped delivery.
func (s Standing) HasLock() bool { return s == Held || s == HasOverrun || s == IsCancelled }

// Stand checks whether a lease may acknowledge a record. If it accepts a late acknowledgement, it locks the record
// again, so the caller must acknowledge the record whenever the result is Held.
func (p *Partition) Stand(now time.Time, member string, offset int64, v Verdict, o *Options, terms Terms) Standing {
	if p.Holds(now, member, offset) {
		return p.standingOfHolder(p.runs.at(offset), v, o, terms)
	}
	if !terms.Exact && !terms.Late || offset >= p.end {
		return Lost
	}
	r := p.at(offset)
	isFinished := offset < p.start || r.status.finished() || r.status == Archiving
	switch {
	case isFinished && terms.Exact:
		return Finished
	case isFinished, !terms.Late, !p.acceptsLate(r, offset, v, terms):
		return Lost
	}
	owner := p.owner(holder{member: member})
	p.changeInMemory(offset, offset, func(r *run) {
		r.status, r.owner, r.notBefore, r.lock, r.lockStored = Acquired, owner, 0, p.after(p.cfg.LockDuration), true
		r.began = p.now
		r.started = p.wall(p.now).UnixMilli()
	})
	return Held
}

// standingOfHolder is Stand for a lease that has the lock of r.
func (p *Partition) standingOfHolder(r *run, v Verdict, o *Options, terms Terms) Standing {
	switch {
	case terms.Exact && r.deliveries != terms.Deliveries:
		return Lost
	case r.stop == Cancelled && r.stop.Refuses(v, o):
		return IsCancelled
	case r.stop.Refuses(v, o):
		return HasOverrun
	case terms.Exact && v.Extends() && p.exceedsMaxLock(r, cmp.Or(o.Lock, p.cfg.LockDuration)):
		return TooLong
	}
	return Held
}

// exceedsMaxLock reports whether a new lock would end more than queuewire.MaxLock after the delivery of r.
func (p *Partition) exceedsMaxLock(r *run, lock time.Duration) bool {
	return r.since != 0 && time.Duration(p.now-r.since).Truncate(time.Second)+lock > queuewire.MaxLock
}

// acceptsLate reports whether a verdict is accepted from a lease that has lost its lock on an unfinished record.
func (p *Partition) acceptsLate(r *run, offset int64, v Verdict, terms Terms) bool {
	switch {
	case v == Ack && p.isOnlyProlonged(r, offset): // the current holder's own lock time is over
		return true
	case r.status != Available || r.deliveries < max(terms.Deliveries, 1):
		return false
	case !terms.Exact && r.wasNacked(terms.Deliveries): // an ack after a nack must not cancel the retry
		return false
	case p.order != nil: // an SQS FIFO queue refuses an expired receipt handle
		return v == Ack && !terms.Exact && p.isFirstOfKey(r, offset)
	case v == Ack:
		return true
	case r.reason == queuewire.RanTooLong: // this verdict would have been refused even with the lock
		return false
	case r.cause.IsSnoozed(): // a later delivery snoozed it, which the delivery count does not show
		return false
	case r.deliveries != terms.Deliveries || p.cfg.Limits.Queue.On() || p.cfg.KeyLimits: // it was redelivered, or would run without a permit
		return false
	}
	return !v.Extends() || p.cfg.MaxRunning == 0 // an extension would restart the running time
}

// Prolong handles an Extend from a late lease whose record has since been redelivered. It prevents further
// deliveries for the duration lock. It never shortens a lock or a delay, and the record stays with its current
// holder. On success it returns Held, but the caller must not acknowledge the record. If lock is None, nothing
// changes.
func (p *Partition) Prolong(now time.Time, offset int64, lock time.Duration, terms Terms) Standing {
	p.Tick(now)
	if !terms.Late || p.order != nil || offset < p.start || offset >= p.end {
		return Lost
	}
	r := p.at(offset)
	isLocked := r.status == Acquired && r.deliveries >= terms.Deliveries // the counts are equal if a delivery was not counted
	isWaiting := r.status == Available && r.deliveries > terms.Deliveries
	lock = cmp.Or(lock, p.cfg.LockDuration)
	switch {
	case !isLocked && !isWaiting:
		return Lost
	case lock == None:
	case isWaiting:
		if until := p.heldFor(lock); until > r.notBefore {
			p.change(offset, offset, func(r *run) { r.notBefore, r.cause = until, r.cause&^onHold })
		}
	case !r.owner.works() || p.StopOf(offset) != 0: // this delivery is about to end
	case p.exceedsMaxLock(r, lock):
		return TooLong
	case p.after(lock) > r.lock:
		p.noteProlonged(r, offset, p.after(lock))
		p.change(offset, offset, func(r *run) { r.lock, r.lockStored = p.after(lock), true })
	}
	return Held
}

// prolonged describes a lock that Prolong has extended. It is not stored, so a new leader attributes the whole
// lock to the current holder.
type prolonged struct {
	own  instant // when the lock would have ended without Prolong
	lock instant // the end that Prolong set; if the run's lock differs, the holder has renewed it since
}

func (p *Partition) noteProlonged(r *run, offset int64, lock instant) {
	if p.prolonged == nil {
		p.prolonged = map[int64]prolonged{}
	}
	if len(p.prolonged) > 2*int(p.counts[Acquired]) {
		maps.DeleteFunc(p.prolonged, func(at int64, l prolonged) bool { return at < p.start || p.at(at).lock != l.lock })
	}
	own := r.lock
	if before, found := p.prolonged[offset]; found && before.lock == r.lock {
		own = before.own
	}
	p.prolonged[offset] = prolonged{own, lock}
}

// isOnlyProlonged reports whether a record would be available if no earlier lease had prolonged its lock.
func (p *Partition) isOnlyProlonged(r *run, offset int64) bool {
	l, found := p.prolonged[offset]
	return found && r.status == Acquired && l.lock == r.lock && l.own <= p.now && r.owner.works() && p.StopOf(offset) == 0
}

// Renew extends all locks of a member, and returns its records. Written returns the token as for
// Acknowledge.
func (p *Partition) Renew(now time.Time, member string, lock time.Duration, token any) (has []Delivery, done bool) {
	p.Tick(now)
	for _, s := range p.owners[holder{member: member}].spans() {
		if p.StopOf(s.first) != 0 {
			continue
		}
		has = append(has, Delivery{First: s.first, Last: s.last, Deliveries: p.runs.at(s.first).deliveries})
		p.acknowledge(s.first, s.last, Extend, &Options{Lock: lock})
	}
	return has, len(has) == 0 || p.awaitAll(token)
}

// Clear is Discard for all records up to last, and also finishes locked records. It keeps only records that are in
// a transaction or are waiting for their dead letter or result.
func (p *Partition) Clear(now time.Time, last int64, token any) (done bool) {
	p.Tick(now)
	for _, s := range p.locked() {
		if p.runs.at(s.first).owner.works() {
			p.change(s.first, s.last, (*run).finish)
		}
	}
	return p.Discard(now, 0, last, token)
}

// ReturnAll releases everything that a member has acquired, and does not count the deliveries.
func (p *Partition) ReturnAll(now time.Time, member string) {
	p.Tick(now)
	for _, s := range p.owners[holder{member: member}].spans() {
		p.answer(s.first, s.last, Return, &Options{})
	}
	p.advance()
}

// ReturnTake is ReturnAll for the leases of a take (Worker.Take), which must not be 0.
func (p *Partition) ReturnTake(now time.Time, take uint64) {
	var members []string
	for h, o := range p.owners {
		if o.worker.Take == take && h.works() {
			members = append(members, h.member)
		}
	}
	slices.Sort(members)
	for _, member := range members {
		p.ReturnAll(now, member)
	}
}

// mostOwnersSearched bounds the work of AwaitsLocks.
const mostOwnersSearched = 256

// AwaitsLocks reports whether StoreLocks has not yet been called for any record of a take (Worker.Take).
// It returns false if there are too many owners to search.
func (p *Partition) AwaitsLocks(take uint64) bool {
	if len(p.owners) > mostOwnersSearched {
		return false
	}
	for _, o := range p.owners {
		if o.worker.Take != take {
			continue
		}
		for r := range o.runs {
			if r.lockStored {
				return false
			}
		}
	}
	return true
}
