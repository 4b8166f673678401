package share

import "time"

// With Config.Dedup, the caller claims each record's deduplication id before it passes the record to See or
// Acquire. Claims are not stored here, and are repeated after a restore.

// mayBeDuplicate reports whether a run in memory is waiting for its first delivery. A record that has been
// delivered or redriven is never dropped as a duplicate.
func (r *run) mayBeDuplicate() bool {
	return r.available() && r.deliveries == 0 && !r.cause.redriven()
}

// MayBeDuplicate reports whether a record must claim its id.
func (p *Partition) MayBeDuplicate(offset int64) bool {
	return offset >= p.end || offset >= p.start && p.at(offset).mayBeDuplicate()
}

// NextClaim skips the records, starting at from, that need not claim an id, and returns the first offset that may have to.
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

// DropDuplicates finishes records whose ids were claimed by other records. offsets must be in ascending order.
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

// Stored reports whether all changes that must be durable have been stored. If not, Written returns the token once they are.
func (p *Partition) Stored(token any) (done bool) { return p.awaitAll(token) }
