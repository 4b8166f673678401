package share

// A delay from a record's header is in the state only if the leader has read the record, and is stored only if a
// write has followed. Turning delays off ends all header delays, so that the result does not depend on what
// happens to have been read or stored.

// isHeaderDelay reports whether a record that is held back waits because of its own header, and not for
// a retry, a snooze or a time that an operator has set.
func isHeaderDelay(deliveries int16, c Cause) bool {
	return deliveries == 0 && c&(snoozed|onHold|rescheduled) == 0 && !c.redriven()
}

// headerDelays counts the records of a run that wait because of their own header.
func (r *run) headerDelays() int64 {
	switch {
	case r.page != nil:
		return r.page.byHeader
	case r.held() && isHeaderDelay(r.deliveries, r.cause):
		return r.size()
	}
	return 0
}

// HeaderDelays counts the seen records that Config.EndDelays would make ready.
func (p *Partition) HeaderDelays() (records int64) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		records += r.headerDelays()
	}
	return records
}

// endHeaderDelays ends all delays that come from headers. The change is not stored, because the next leader repeats it.
func (p *Partition) endHeaderDelays() {
	for offset := p.start; offset < p.end && p.held > 0; {
		r := p.runs.at(offset)
		offset = r.last + 1
		switch {
		case r.headerDelays() == 0:
		case r.page == nil:
			p.endDelay(r, r.notBefore)
		default:
			p.rewrite(r, func(b *Batch) {
				if isHeaderDelay(b.Deliveries, b.Cause) {
					b.endDelay()
				}
			})
		}
	}
}
