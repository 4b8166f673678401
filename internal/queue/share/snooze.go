package share

import (
	"cmp"
	"time"
)

// snooze makes acquired records available again after a delay. Their deliveries have not failed and do not
// count, and they keep the reason of their last failure. They go behind the records that wait: no limit ends
// snoozing, so a few records could otherwise take all the time of the members for ever.
func (p *Partition) snooze(first, last int64, o *Options) {
	p.counters.Snoozes += last - first + 1
	reason := ""
	if o.Refused {
		reason = p.failureOf(o.Reason)
	}
	notBefore := p.heldFor(max(o.Delay, time.Millisecond))
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		end := min(r.last, last)
		since := r.since
		r.owner.service.began = p.now // the next job of its prefetch begins now
		p.release(offset, end, &Options{NotStarted: true})
		p.changeInMemory(offset, end, func(r *run) {
			if r.status == Available { // the others have expired, or are no longer in the log
				r.notBefore = notBefore
				r.cause |= snoozed
				r.reason = cmp.Or(reason, r.reason)
			}
		})
		if p.cfg.BehindAfter > 0 && !p.cfg.Ordered && !o.InPlace && p.isAvailable(offset) {
			p.putBehind(offset, end, since, false)
		}
		offset = end + 1
	}
}

// Snoozed returns how many of the records that are held back were snoozed.
func (p *Partition) Snoozed() int64 { return p.snoozed }

// EndWaits makes the records ready that are snoozed or wait for a retry. The delays that producers and operators
// have chosen stay. For records that are paged out this is not stored, because they may be millions.
func (p *Partition) EndWaits(now time.Time) {
	p.Tick(now)
	waits := func(deliveries int16, c Cause) bool {
		return c&onHold == 0 && (c.IsSnoozed() || deliveries > 0 && !c.isRescheduled())
	}
	for offset := p.start; offset < p.end; {
		r := p.runs.at(offset)
		offset = r.last + 1
		switch {
		case r.page != nil && r.page.retries > 0:
			p.rewrite(r, func(b *Batch) {
				if waits(b.Deliveries, b.Cause) {
					b.endDelay()
				}
			})
		case r.held() && waits(r.deliveries, r.cause):
			p.change(r.first, r.last, (*run).endDelay)
		}
	}
}
