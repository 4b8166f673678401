package share

import "time"

// In a group with Config.Dedup, the caller lets each record claim its id before it passes the record
// to See or Acquire. Claims are not stored here: they are repeated after a restore.

// mayBeDuplicate reports whether a run in memory waits for its first delivery. A record that was
// delivered is a job already, and so is one that an operator has brought back.
func (r *run) mayBeDuplicate() bool {
	return r.available() && r.deliveries == 0 && !r.cause.redriven()
}

// MayBeDuplicate reports whether a record must claim its id.
func (p *Partition) MayBeDuplicate(offset int64) bool {
	return offset >= p.end || offset >= p.start && p.at(offset).mayBeDuplicate()
}

// NextClaim returns an offset from which records may have to claim their ids. Those between from and
// it need not.
func (p *Partition) NextClaim(from int64) int64 {
	from = max(from, p.start, p.logStart)
	for r := range overlapping(p.runs.at, from, p.end-1) {
		if r.page != nil && r.page.available() > r.page.tried || r.mayBeDuplicate() {
			break
		}
		from = r.last + 1
	}
	return from
}

// DropDuplicates finishes records that have lost their claims. offsets must ascend.
func (p *Partition) DropDuplicates(now time.Time, offsets []int64) {
	p.Tick(now)
	for i := 0; i < len(offsets); i++ {
		if !p.MayBeDuplicate(offsets[i]) {
			continue
		}
		first := offsets[i]
		for i+1 < len(offsets) && offsets[i+1] == offsets[i]+1 && p.MayBeDuplicate(offsets[i+1]) {
			i++
		}
		p.finishAvailable(first, offsets[i])
		p.counters.Duplicates += offsets[i] - first + 1
	}
	p.advance()
}

// Stored reports whether all changes that must be stored are. If not, Written returns the token when
// they are.
func (p *Partition) Stored(token any) (done bool) { return p.awaitAll(token) }
