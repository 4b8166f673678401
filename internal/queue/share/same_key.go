package share

import (
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// With Limits.SameKey, a member gets the first record of a key together with the key's following records. All of
// them are then marked as ahead in the key's line (see order). A group that is read in this way follows two more
// rules of SQS FIFO queues:
//
//   - A locked record hides only the records behind it. If the first of a batch fails, it is delivered
//     again although the others are still locked: clients skip those, and let their locks run out.
//   - If the group is fair, keys have their turns in the order in which they became ready.

// inBatches reports whether the group is read with Limits.SameKey, so that the rules above apply.
func (p *Partition) inBatches() bool { return p.order != nil && p.order.batches }

// BeginBatches enables the rules above. Call it before Next for each fetch with Limits.SameKey. The first call
// unblocks any retry that a new leader has blocked behind the rest of its batch.
func (p *Partition) BeginBatches() {
	o := p.order
	if o == nil || o.batches {
		return
	}
	o.batches = true
	for _, offset := range slices.Sorted(maps.Keys(o.ahead)) {
		at, _ := o.keys.From(spill.Pair{A: offset, B: math.MinInt64}) // each record in ahead has a key
		if next, ok := p.unblocked(at.B); ok && !o.ahead[next] {
			p.setBlocked(next, false)
			p.pageOutIfMany()
		}
	}
	p.restartTurns()
}

// unblocked returns the record of a key that may be delivered: the first in its line, or a retry that
// belongs before all records in order.ahead. A redriven record has no deliveries, so it waits for those.
func (p *Partition) unblocked(key int64) (offset int64, ok bool) {
	o := p.order
	first, ok := o.first(key)
	if !ok || !o.batches || !o.ahead[first] {
		return first, ok
	}
	retry, ok := o.earliest(0, place{key: key, rank: unknownOriginal})
	if !ok || retry < p.start || !o.place(key, retry).before(o.fence(key)) || p.at(retry).deliveries == 0 {
		return first, true
	}
	return retry, true
}

// fence returns the earliest position that any of the key's records in o.ahead would have if it had not been moved
// ahead. If there are no such records, it returns a position after the whole line.
func (o *order) fence(key int64) place {
	fence := place{key, math.MaxInt64, math.MaxInt64}
	at, ok := o.lines.From(spill.Pair{A: key, B: math.MinInt64})
	for ; ok && at.A == key && at.B < 0; at, ok = o.lines.From(spill.Pair{A: key, B: at.B + 1}) {
		offset := at.B & offsetMask
		if own := (place{key, o.rank(offset), offset}); own.before(fence) {
			fence = own
		}
	}
	return fence
}

// takeKey acquires the record at offset, which is ready and in r, and the next ones with its key. It
// stops at one that is locked, held back or cannot be read. It returns how many records of r it has
// dealt with.
func (a *acquisition) takeKey(r *run, offset int64) int64 {
	if a.lock(r, offset, offset) == 0 {
		return 0
	}
	o := a.p.order
	at, ok := o.keys.From(spill.Pair{A: offset, B: math.MinInt64})
	if !ok || at.A != offset {
		return 1
	}
	key, fence := at.B, o.fence(at.B)
	for a.more() {
		next, ok := o.next(key, offset)
		// After a redriven copy, the key's next record may have a lower offset, and the member would process the two in
		// the wrong order.
		if !ok || next < offset || next >= a.seen || fence.before(o.place(key, next)) {
			break
		}
		r := a.p.at(next)
		if r == nil || !r.available() || r.held() || r.round != 0 || a.p.cfg.LimitAtTake && a.p.usedUp(r) {
			break
		}
		if _, ok := a.readable(next); !ok || a.lock(r, next, next) == 0 {
			break
		}
		o.move(key, offset, true)
		o.move(key, next, true)
		offset = next
	}
	return 1
}
