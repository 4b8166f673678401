package share

// A member may acquire records only to look at them, and to snooze or return each. It starts none. So whatever
// becomes of that member or of the leader, no delivery is used up.

// lookLock ends before a lock would be stored.
const lookLock = storeLockAfter * 9 / 10

// endLooks takes the records away from such members, so that an operator's change reaches them.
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
