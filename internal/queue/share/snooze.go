package share

import "time"

// Snoozed returns how many of the records that are held back were snoozed.
func (p *Partition) Snoozed() int64 { return p.snoozed }

// EndWaits makes snoozed and retrying records ready. It keeps the delays that producers and operators have set.
// The change is not stored for paged-out records, because there may be millions of them.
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
