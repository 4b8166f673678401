package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// Locks use the monotonic clock, so that setting the machine's clock neither ends nor extends them.
// Delays use the wall clock, because producers name a time of day, and because the next leader must
// end them at the same time. Each call measures the difference between the two clocks again.

// instant is a time in nanoseconds since this partition was made, by the monotonic clock if
// there is one. 0 means no time.
type instant int64

// timer is the end of the lock or delay of the run that begins at first. at is an instant for a
// lock, and Unix milliseconds for a delay.
type timer struct{ at, first int64 }

type timers = sorted.TreeField[timer]

func newTimers() *timers {
	return sorted.NewTree(func(a, b timer) bool {
		return a.at < b.at || a.at == b.at && a.first < b.first
	})
}

// storeLockAfter is the age at which a lock is stored, so that it survives a crash of the leader.
// Shorter jobs cost no write for their lock, and little work is lost if they run again.
const storeLockAfter = 2 * time.Second

// timerOf returns the timer of a run and the index that has it, or nil.
func (p *Partition) timerOf(r *run) (*timers, timer) {
	switch {
	case r.lock != 0:
		next := r.lock
		if !r.lockStored {
			next = min(next, r.since+instant(storeLockAfter))
		}
		if at, ok := p.overrunsAt(r); ok {
			next = min(next, at)
		}
		if r.cutOffAt != 0 {
			next = min(next, r.cutOffAt)
		}
		return p.locks, timer{int64(next), r.first}
	case r.held():
		return p.delays, timer{r.notBefore, r.first}
	case r.page != nil && r.page.due != 0:
		return p.delays, timer{r.page.due, r.first}
	}
	return nil, timer{}
}

// after returns the instant that is d from now.
func (p *Partition) after(d time.Duration) instant { return p.now + instant(d) }

// wall returns the time of an instant by the wall clock.
func (p *Partition) wall(at instant) time.Time { return time.Unix(0, p.wallZero+int64(at)) }

// heldFor returns the notBefore of a run that is held back for that long.
func (p *Partition) heldFor(d time.Duration) int64 {
	if d <= 0 {
		return 0
	}
	return p.wall(p.after(d + time.Millisecond - 1)).UnixMilli()
}

// SetWallOffset says how far the wall clock is ahead of the times that the caller passes in. Locks go by those
// times, so a new offset neither ends nor extends a lock.
func (p *Partition) SetWallOffset(offset time.Duration) { p.step = offset }

// FollowStalls has locks last longer by the time in which the process stands still from now on. No member can
// renew or acknowledge meanwhile. total returns the sum of all stalls up to a time.
func (p *Partition) FollowStalls(now time.Time, total func(time.Time) time.Duration) {
	p.stalls, p.stalled = total, total(now)
}

// longestSleep limits how far ahead Deadline may be, because the wall clock may be set meanwhile.
const longestSleep = time.Hour

// Deadline returns when Tick should be called next. ok is false if there is no lock, delay or expiry.
func (p *Partition) Deadline() (at time.Time, ok bool) {
	next := p.nextExpiry()
	if t, ok := sorted.Tree(p.locks).Min(); ok {
		next = min(next, instant(t.at))
	}
	if t, ok := sorted.Tree(p.delays).Min(); ok {
		next = min(next, p.after(min(time.UnixMilli(t.at).Sub(p.wall(p.now)), longestSleep)))
	}
	return p.born.Add(time.Duration(next)), next != math.MaxInt64
}

// Tick handles expired timers: it stores or ends locks, makes delayed records available, and ends
// expired ones.
func (p *Partition) Tick(now time.Time) {
	p.setClock(now)
	p.tickLocks()
	for t, ok := sorted.Tree(p.delays).Min(); ok; t, ok = sorted.Tree(p.delays).Min() {
		wall := p.wall(p.now).UnixMilli()
		if t.at > wall {
			break
		}
		p.endDelay(p.runs.at(t.first), wall)
	}
	p.expireDue()
	if p.turns != nil {
		p.tidyTurns()
	}
	p.pageOutIfMany()
}

// tickLocks stops the deliveries that have run for too long, and stores or ends locks.
func (p *Partition) tickLocks() {
	for t, ok := sorted.Tree(p.locks).Min(); ok && instant(t.at) <= p.now; t, ok = sorted.Tree(p.locks).Min() {
		r := p.runs.at(t.first)
		switch {
		case p.overruns(r):
			p.stop(r.first, r.last, Overran)
		case r.lock > p.now && r.cutOffAt != 0 && r.cutOffAt <= p.now:
			p.markCutOff(r)
		case r.lock > p.now:
			p.storeLocks(r.first, r.last)
		default:
			if r.stop == 0 {
				p.timedOut = p.now
			}
			p.abandon(r, &p.counters.TimedOut, lockExpiredText)
		}
	}
}

// TimedOutWithin reports whether a lock has run out within d before the last Tick.
func (p *Partition) TimedOutWithin(d time.Duration) bool {
	return p.timedOut != 0 && p.now-p.timedOut <= instant(d)
}

// endDelay makes those records of a run available whose time has come.
func (p *Partition) endDelay(r *run, wall int64) {
	if r.page == nil {
		p.due = p.due || r.round == p.round
		p.changeInMemory(r.first, r.last, (*run).endDelay)
		return
	}
	p.rewrite(r, func(b *Batch) {
		if b.NotBefore.UnixMilli() <= wall {
			b.endDelay()
		}
	})
}

func (b *Batch) endDelay() {
	b.NotBefore = time.Time{}
	b.Cause &^= onHold | snoozed
}

func (p *Partition) setClock(now time.Time) {
	if p.stalls != nil {
		if total := p.stalls(now); total > p.stalled {
			p.ExtendLocks(total - p.stalled)
			p.stalled = total
		}
	}
	before := p.wallZero
	p.now = max(1, instant(now.Sub(p.born)))
	p.wallZero = now.UnixNano() + int64(p.step) - int64(p.now)
	if back := time.Duration(before - p.wallZero); back > time.Second {
		p.shortenRetries(back)
	}
}

// shortenRetries moves the retries earlier after the wall clock was set back. A backoff is a
// duration, not a time of day, so it must not grow when the clock changes.
func (p *Partition) shortenRetries(by time.Duration) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		switch {
		case r.page != nil && r.page.retries > 0:
			p.rewrite(r, func(b *Batch) {
				if !b.NotBefore.IsZero() && (b.Deliveries > 0 || b.Cause.IsSnoozed()) {
					b.NotBefore = time.UnixMilli(b.NotBefore.UnixMilli() - by.Milliseconds())
				}
			})
		case r.held() && (r.deliveries > 0 || r.cause.IsSnoozed()):
			p.unindex(r)
			r.notBefore -= by.Milliseconds()
			p.index(r)
		}
	}
}
