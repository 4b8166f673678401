package share

import "github.com/fanfold/fanfold/internal/queue/spill"

// In a group with Config.KeyLimits, the caller can make all records of a key wait. Their state does
// not change, so they count as ready. Holds are not stored, and they end when Config.Priorities, Fair
// or KeyLimits changes. The key 0 stands for the records without a key.

// HoldKey suspends the delivery of a key's current and future records until ResumeKey.
func (p *Partition) HoldKey(key uint64) {
	if p.cfg.KeyLimits {
		p.turns.held[key] = struct{}{}
	}
}

// ResumeKey undoes HoldKey. The key keeps its position in the delivery order.
func (p *Partition) ResumeKey(key uint64) {
	if !p.KeyHeld(key) {
		return
	}
	t, from := p.turns, spill.Pair{A: int64(laneOf(key, 255))}
	delete(t.held, key)
	for at, ok := t.parked.From(from); ok && lane(at.A).key() == key; at, ok = t.parked.From(from) {
		t.parked.Remove(at)
		l := lane(at.A)
		if p.cfg.Fair {
			t.heads.Add(spill.Pair(headOf(l, at.B)))
		} else if first, ok := t.firstStart(l); ok {
			p.enter(l, first)
		}
	}
}

// KeyHeld reports whether the records of a key wait for ResumeKey.
func (p *Partition) KeyHeld(key uint64) (held bool) {
	if p.turns != nil {
		_, held = p.turns.held[key]
	}
	return held
}

// HeldKeys returns how many keys are held.
func (p *Partition) HeldKeys() int {
	if p.turns == nil {
		return 0
	}
	return len(p.turns.held)
}

func (t *turns) isParked(l lane) bool {
	at, ok := t.parked.From(spill.Pair{A: int64(l)})
	return ok && at.A == int64(l)
}

// KeyAt returns the key of a record that is unfinished, or whose finished state is not stored yet. All unfinished
// records from offset to last have the same key. ok is false if the record has not been seen, or is no longer in
// the log.
func (p *Partition) KeyAt(offset int64) (key uint64, last int64, ok bool) {
	if p.turns == nil || offset >= p.end || offset < p.logStart {
		return 0, 0, false
	}
	l, last := p.turns.lanes.at(offset)
	last = min(last, p.end-1)
	if s, some := p.unseen.within(offset, last); some {
		last = s.first - 1
	}
	return l.key(), last, last >= offset
}

// NextKeys yields keys in delivery order, for the seen records of the highest priority. The caller may call
// HoldKey on a yielded key.
func (p *Partition) NextKeys(yield func(key uint64) bool) {
	if p.turns == nil {
		return
	}
	h, _, ok := p.nextTurn()
	priority, some := h.lane().priority(), false
	for ok && (!some || h.lane().priority() == priority) {
		key := h.lane().key()
		if !yield(key) {
			return
		}
		priority = h.lane().priority()
		some = some || !p.KeyHeld(key)
		h, _, ok = p.turnFrom(h.after())
	}
}

// Deliverable counts the ready records whose keys are not held. The result is capped by most. While any key is
// held, unseen records do not count.
func (p *Partition) Deliverable(most int64) (records int64) {
	if p.HeldKeys() == 0 {
		return min(most, p.Ready())
	}
	t := p.turns
	p.listOffers(p.seenBelow())
	for at, ok := t.heads.From(spill.Pair{}); ok && records < most; at, ok = t.heads.From(spill.Pair{A: at.A, B: at.B + 1}) {
		if l := head(at).lane(); !p.KeyHeld(l.key()) {
			records += p.readyInLane(l, most-records)
		}
	}
	return min(records, most)
}

// readyInLane counts the ready records of a lane, and stops early once the count reaches most.
func (p *Partition) readyInLane(l lane, most int64) (records int64) {
	t := p.turns
	for at, ok := t.starts.From(spill.Pair{A: int64(l)}); ok && at.A == int64(l) && records < most; at, ok = t.starts.From(at) {
		next := at.B
		for r, first := p.readyFrom(next); r != nil && first < t.listedTo && records < most; r, first = p.readyFrom(next) {
			recordLane, last := t.lanes.at(first)
			if recordLane != l {
				break
			}
			next = min(last, r.last, t.listedTo-1) + 1
			records += next - first
		}
		at.B = max(next, at.B+1)
	}
	return records
}

// admit asks Limits.Admit how many of the n ready records at offset the member may acquire. It holds their key if
// the result is 0.
func (a *acquisition) admit(offset, n int64) int64 {
	if a.limits.Admit == nil || !a.p.cfg.KeyLimits {
		return n
	}
	l, _ := a.p.turns.lanes.at(offset)
	if n = min(n, a.limits.Admit(l.key(), n)); n == 0 {
		a.p.HoldKey(l.key())
	} else if n < 0 {
		a.room = 0
	}
	return max(n, 0)
}
