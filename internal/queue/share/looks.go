package share

// In a look, a member acquires records only to inspect them, and then snoozes or returns each one. It never starts
// them, so a look does not count as an attempt even if the member or the leader fails.

// lookLock is the lock duration of a look. It is short enough that the lock is never stored.
const lookLock = storeLockAfter * 9 / 10

// endLooks returns all records that are held for a look, so that an operator's change applies to them too.
func (p *Partition) endLooks() {
	for _, o := range p.owners {
		if !o.looks {
			continue
		}
		for _, s := range o.spans() {
			p.answer(s.first, s.last, Return, &Options{})
		}
	}
}
