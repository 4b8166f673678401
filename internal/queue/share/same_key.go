package share

import (
	"math"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// With Limits.SameKey, a member gets the first record of a key together with those behind it. All of
// them are then ahead in their line (see order). So a record that is released waits for those that the
// member still has, and after that the first unfinished record of the key comes first again.

// takeKey acquires the record at offset, which is ready and in r, and the next ones with its key. It
// stops at one that is held back or not in the reading. It returns how many records of r it has dealt
// with.
func (a *acquisition) takeKey(r *run, offset int64) int64 {
	if a.lock(r, offset, offset) == 0 {
		return 0
	}
	o := a.p.order
	at, ok := o.keys.From(spill.Pair{A: offset, B: math.MinInt64})
	if !ok || at.A != offset {
		return 1
	}
	for key := at.B; a.more(); {
		next, ok := o.next(key, offset)
		// After a copy, the next record may have a lower offset. The member would get that one first.
		if !ok || next < offset || next >= a.seen || a.read.batchOf(next) == nil {
			break
		}
		r := a.p.at(next)
		if r == nil || !r.available() || r.held() || r.round != 0 || a.p.cfg.LimitAtTake && a.p.usedUp(r) {
			break
		}
		if a.lock(r, next, next) == 0 {
			break
		}
		o.move(key, offset, true)
		o.move(key, next, true)
		offset = next
	}
	return 1
}
