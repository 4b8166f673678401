package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// order delivers records with the same key one at a time, in order. The unfinished records of a key
// form a queue, called a line here, and all but the first are blocked. A record enters its line
// when its key has been read (see.go).
type order struct {
	lines *spill.Set // (key, position in the line) of each record; see place
	keys  *spill.Set // (offset, key) of the same records, to find a record's line
	// ahead has the records that are first in their line although an earlier offset is in it too.
	// This happens if a worker holds a record when an earlier one with its key enters the line.
	ahead map[int64]bool
	// copies has the records that were moved ahead. They come next, in the order of their offsets.
	copies map[int64]bool
	// after is the round that must be stored before any record is delivered. That round may finish
	// records of Partition.running whose keys were never read. Until it is stored, a crash could deliver them
	// again.
	after uint64
}

// newOrder starts with empty lines. They fill as the records are read again.
func (p *Partition) newOrder() *order {
	p.running = append(p.locked(), p.movedAhead()...)
	return &order{lines: spill.NewSet(p.pages), keys: spill.NewSet(p.pages), ahead: map[int64]bool{}, copies: map[int64]bool{}}
}

const (
	offsetMask = math.MaxInt64 / 2 // the bits of a rank that have the record's offset
	copyRank   = math.MinInt64 / 2
)

// place returns a record's entry in lines. Its rank is its offset, made negative if the record is
// in ahead or in copies, so that it sorts first.
func (o *order) place(key, offset int64) spill.Pair {
	if o.ahead[offset] {
		offset += math.MinInt64
	} else if o.copies[offset] {
		offset += copyRank
	}
	return spill.Pair{A: key, B: offset}
}

// first returns the first record in the line of a key.
func (o *order) first(key int64) (offset int64, ok bool) {
	at, ok := o.lines.From(spill.Pair{A: key, B: math.MinInt64})
	return at.B & offsetMask, ok && at.A == key
}

// move puts a record into the line of its key, or at another place in it.
func (o *order) move(key, offset int64, ahead bool) {
	if ahead != o.ahead[offset] {
		o.lines.Remove(o.place(key, offset))
		if delete(o.ahead, offset); ahead {
			o.ahead[offset] = true
		}
	}
	o.lines.Add(o.place(key, offset))
}

// seeKeys puts the unfinished records of a span into their lines, if the group delivers in order by
// key.
func (p *Partition) seeKeys(keys []Keyed, s span) {
	for offset := s.first; offset <= s.last && p.wasOrdered; { // they may still be blocked from before ordering was turned off
		r := p.at(offset)
		last := min(r.last, s.last)
		if r.blocked {
			p.block(offset, last, false)
		}
		offset = last + 1
	}
	if p.order == nil {
		return
	}
	waiting := span{0, -1} // neighbours are blocked together
	for _, k := range keys {
		if k.Offset < s.first || k.Offset > s.last || !p.enqueue(int64(k.Key), k.Offset) {
			continue
		}
		if k.Offset != waiting.last+1 {
			p.block(waiting.first, waiting.last, true)
			waiting.first = k.Offset
		}
		waiting.last = k.Offset
	}
	p.block(waiting.first, waiting.last, true)
}

// enqueue puts a record into the line of its key, and reports whether another record is before it.
func (p *Partition) enqueue(key, offset int64) (waits bool) {
	o, r := p.order, p.at(offset)
	status := r.status
	if status != Available && status != Acquired {
		return false
	}
	before, some := o.first(key)
	if r.cause.is(movedAhead) && !o.copies[offset] {
		o.lines.Remove(o.place(key, offset))
		o.copies[offset] = true
	}
	if some = some && before != offset; some && o.place(key, before).B > o.place(key, offset).B && !p.isAvailable(before) {
		o.move(key, before, true)
	}
	o.keys.Add(spill.Pair{A: offset, B: key})
	o.move(key, offset, status == Acquired || o.ahead[offset]) // advanceLines moves a released record back
	if !some {
		return false
	}
	if first, _ := o.first(key); first != offset {
		return true
	}
	p.setBlocked(before, true)
	return false
}

func (p *Partition) isAvailable(offset int64) bool {
	return offset >= p.start && p.at(offset).status == Available
}

// block sets whether the records from first to last are blocked. They must not be finished.
func (p *Partition) block(first, last int64, blocked bool) {
	if first <= last {
		p.changeInMemory(first, last, func(r *run) { r.blocked = blocked })
	}
}

// setBlocked is like block for one record, but does nothing if the record is finished.
func (p *Partition) setBlocked(offset int64, blocked bool) {
	if r := p.at(offset); r != nil && (r.status == Available || r.status == Acquired) && r.blocked != blocked {
		p.block(offset, offset, blocked)
	}
}

// unblock unblocks the records of a run after order by key was turned off.
func (p *Partition) unblock(r *run) {
	switch {
	case p.order != nil || !p.wasOrdered:
	case r.page != nil && r.page.blocked+r.page.held > 0:
		p.rewrite(r, func(b *Batch) { b.blocked = false })
	case r.blocked:
		p.block(r.first, r.last, false)
	}
}

// advanceLines updates the lines after changes to the records from first to last were stored.
// Finished records leave their lines, which unblocks the next record of each key. A released record
// that was in ahead moves back to the place of its offset.
func (p *Partition) advanceLines(first, last int64) {
	o := p.order
	for at, ok := o.keys.From(spill.Pair{A: first, B: math.MinInt64}); ok && at.A <= last; at, ok = o.keys.From(spill.Pair{A: at.A + 1, B: math.MinInt64}) {
		offset, key := at.A, at.B
		switch {
		case p.finishedDurably(offset):
			o.lines.Remove(o.place(key, offset))
			o.keys.Remove(at)
			delete(o.ahead, offset)
			delete(o.copies, offset)
		case o.ahead[offset] && p.isAvailable(offset):
			o.move(key, offset, false)
			p.setBlocked(offset, true)
		default:
			continue
		}
		if next, ok := o.first(key); ok {
			p.setBlocked(next, false)
			p.pageOutIfMany()
		}
	}
}

// finishedDurably reports whether the stored state says that a record will not be delivered again.
func (p *Partition) finishedDurably(offset int64) bool {
	if offset < p.start {
		return offset < p.stored
	}
	r := p.at(offset)
	return r.round == 0 && (r.status.finished() || r.status == Archiving)
}

// MoveAhead puts the unfinished records from first to last before the other records with their keys, except one
// that is locked. It is for the copy of a dead letter, which is at the end of the log but older than the records
// that wait. Otherwise they are like records that were brought back. Written returns the token as for Acknowledge.
func (p *Partition) MoveAhead(now time.Time, first, last int64, token any) (done bool) {
	p.Tick(now)
	if first = max(first, p.start, p.logStart); first > last {
		return true
	}
	p.extend(last)
	for offset := first; offset <= last; {
		r := p.at(offset)
		end := min(r.last, last)
		if r.status == Available || r.status == Acquired {
			p.change(offset, end, func(r *run) { r.cause = movedAhead | r.cause&rescheduled })
		}
		offset = end + 1
	}
	if p.order != nil {
		p.unseen.add(first, last)
		p.running = append(p.running, span{first, last})
	}
	return p.awaitAll(token)
}

// movedAhead returns the records that were moved ahead, with the others in their pages.
func (p *Partition) movedAhead() (all []span) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		if r.cause.is(movedAhead) || r.page != nil && r.page.movedAhead > 0 {
			all = append(all, span{r.first, r.last})
		}
	}
	return all
}
