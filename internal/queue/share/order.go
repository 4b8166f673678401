package share

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
)

// order delivers records with the same key one at a time, in order. The unfinished records of a key
// form a queue, called a line here, and all but the first are blocked. A record enters its line
// when its key has been read (see.go).
type order struct {
	lines *spill.Set // (key, rank) of each record that is not in copyLines; see place
	keys  *spill.Set // (offset, key) of all records, to find a record's line
	// ahead has the records that are first in their line although one with an earlier place is in it too.
	// This happens if a worker holds a record when an earlier one with its key enters the line.
	ahead map[int64]bool
	// copies has the rank of each record that was moved ahead: the offset of its original, or unknownOriginal.
	copies map[int64]int64
	// copyLines has the places of these records, unless they are in ahead. They do not fit into lines,
	// because several records may have the same rank. It is nil until there is a copy.
	copyLines *sorted.TreeField[place]
	// after is the round that must be stored before any record is delivered. That round may finish
	// records of Partition.running whose keys were never read. Until it is stored, a crash could deliver them
	// again.
	after uint64
	// batches says that members take several records of a key together (same_key.go). It is not stored, so
	// it is set from the start for a queue of SQS: a new leader finds batches that are already locked.
	batches bool
}

// newOrder starts with empty lines. They fill as the records are read again.
func (p *Partition) newOrder() *order {
	p.running = append(p.locked(), p.movedAhead()...)
	return &order{
		lines: spill.NewSet(p.pages), keys: spill.NewSet(p.pages), ahead: map[int64]bool{}, copies: map[int64]int64{},
		batches: p.cfg.LimitAtTake,
	}
}

const (
	offsetMask      = math.MaxInt64 // the bits of a rank in order.lines that have the record's offset
	unknownOriginal = -1            // the rank of a copy that comes before all originals
)

// place is where a record is in the line of its key. A line is sorted by rank, and then by offset. So an
// original that is in the line again comes before its copies, and an older copy before a newer one.
type place struct{ key, rank, offset int64 }

func (a place) before(b place) bool {
	return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.rank, b.rank), cmp.Compare(a.offset, b.offset)) < 0
}

// ofCopy reports whether the place belongs into order.copyLines.
func (a place) ofCopy() bool { return a.rank&offsetMask != a.offset }

// place returns where a record is now. If it is in ahead, its rank is its offset made negative, so that
// it sorts first.
func (o *order) place(key, offset int64) place {
	if o.ahead[offset] {
		return place{key, offset + math.MinInt64, offset}
	}
	return place{key, o.rank(offset), offset}
}

// rank returns the rank that a record has while it is not in ahead.
func (o *order) rank(offset int64) int64 {
	if original, ok := o.copies[offset]; ok {
		return original
	}
	return offset
}

func (o *order) add(at place) {
	if !at.ofCopy() {
		o.lines.Add(spill.Pair{A: at.key, B: at.rank})
		return
	}
	if o.copyLines == nil {
		o.copyLines = sorted.NewTree(place.before)
	}
	sorted.Tree(o.copyLines).Set(at)
}

func (o *order) remove(at place) {
	if !at.ofCopy() {
		o.lines.Remove(spill.Pair{A: at.key, B: at.rank})
	} else if o.copyLines != nil {
		sorted.Tree(o.copyLines).Delete(at)
	}
}

// first returns the first record in the line of a key.
func (o *order) first(key int64) (offset int64, ok bool) {
	return o.earliest(math.MinInt64, place{key: key, rank: math.MinInt64})
}

// next returns the record that follows another in the line of its key, without regard to ahead.
func (o *order) next(key, after int64) (offset int64, ok bool) {
	rank := o.rank(after)
	return o.earliest(rank+1, place{key, rank, after + 1})
}

// earliest looks in lines from rank on, and in copyLines from the place from on. It returns the
// record with the key of from that comes first.
func (o *order) earliest(rank int64, from place) (offset int64, ok bool) {
	at, ok := o.lines.From(spill.Pair{A: from.key, B: rank})
	offset, ok = at.B&offsetMask, ok && at.A == from.key
	if len(o.copies) == 0 || o.copyLines == nil {
		return offset, ok
	}
	sorted.Tree(o.copyLines).Ascend(from, func(c place) bool {
		if c.key == from.key && (!ok || c.rank < at.B) {
			offset, ok = c.offset, true
		}
		return false
	})
	return offset, ok
}

// move puts a record into the line of its key, or at another place in it.
func (o *order) move(key, offset int64, ahead bool) {
	if ahead != o.ahead[offset] {
		o.remove(o.place(key, offset))
		if delete(o.ahead, offset); ahead {
			o.ahead[offset] = true
		}
	}
	o.add(o.place(key, offset))
}

// seeKeys puts the unfinished records of a span into their lines, if the group delivers in order by
// key.
func (p *Partition) seeKeys(b *Read, s span) {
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
	for _, k := range b.Keys {
		if k.Offset < s.first || k.Offset > s.last || !p.enqueue(int64(k.Key), k.Offset, b.Copies) {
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
func (p *Partition) enqueue(key, offset int64, copies []Copy) (waits bool) {
	o, r := p.order, p.at(offset)
	status := r.status
	if status != Available && status != Acquired {
		return false
	}
	before, some := p.unblocked(key)
	if r.cause.is(movedAhead) && o.rank(offset) == offset {
		o.remove(o.place(key, offset))
		o.copies[offset] = originalOf(copies, offset)
	}
	some = some && before != offset
	if some && o.place(key, offset).before(o.place(key, before)) && !p.isAvailable(before) {
		o.move(key, before, true)
	}
	o.keys.Add(spill.Pair{A: offset, B: key})
	o.move(key, offset, status == Acquired || o.ahead[offset]) // advanceLines moves a released record back
	if !some {
		return false
	}
	first, _ := p.unblocked(key)
	if first != before {
		p.setBlocked(before, true)
	}
	return first != offset
}

// Copy is a record that claims to be the copy of an earlier one in its partition. Any client can claim
// that, so it counts only for a record that MoveAhead has marked.
type Copy struct{ Offset, Original int64 }

// originalOf returns the rank of a record that was moved ahead. It is always below the record's offset.
func originalOf(copies []Copy, offset int64) int64 {
	i, ok := slices.BinarySearchFunc(copies, offset, func(c Copy, offset int64) int { return cmp.Compare(c.Offset, offset) })
	if !ok || copies[i].Original < 0 || copies[i].Original >= offset {
		return unknownOriginal
	}
	return copies[i].Original
}

// isFirstOfKey reports whether an unfinished record is known to be the first in the line of its key.
func (p *Partition) isFirstOfKey(r *run, offset int64) bool {
	_, isUnseen := p.unseen.within(offset, offset)
	_, mayBePassed := p.unseenRunning() // a record that was moved ahead may have this key
	return !r.blocked && !isUnseen && !mayBePassed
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
// that was in ahead moves back to the place of its rank.
func (p *Partition) advanceLines(first, last int64) {
	o := p.order
	for at, ok := o.keys.From(spill.Pair{A: first, B: math.MinInt64}); ok && at.A <= last; at, ok = o.keys.From(spill.Pair{A: at.A + 1, B: math.MinInt64}) {
		offset, key := at.A, at.B
		switch {
		case p.finishedDurably(offset):
			o.leave(key, offset)
			p.forgetWaiting(key, offset)
		case o.ahead[offset] && p.isAvailable(offset):
			o.move(key, offset, false)
			p.setBlocked(offset, true)
		default:
			continue
		}
		p.unblockNext(key)
	}
}

// leave removes a record from the line of its key, if it is there.
func (o *order) leave(key, offset int64) {
	o.remove(o.place(key, offset))
	o.keys.Remove(spill.Pair{A: offset, B: key})
	delete(o.ahead, offset)
	delete(o.copies, offset)
}

// unblockNext unblocks the record whose turn it is in the line of a key.
func (p *Partition) unblockNext(key int64) {
	if next, ok := p.unblocked(key); ok {
		p.setBlocked(next, false)
		p.pageOutIfMany()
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

// MoveAhead gives the unfinished records from first to last the places of their originals (Read.Copies) among the
// records with their keys. A record whose original is not known comes first. None passes a record that is locked.
// It is for the copy of a dead letter, which is at the end of the log but older than the records that wait.
// Otherwise they are like records that were brought back. Written returns the token as for Acknowledge.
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
			p.change(offset, end, func(r *run) { r.cause = movedAhead | r.cause&(snoozed|rescheduled) })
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
