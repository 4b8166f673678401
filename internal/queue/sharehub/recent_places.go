package sharehub

import "slices"

// recentPlaces caches the parts of the log that were read before the one in Partition.mu.places, newest last. A group
// that follows the log reads at the end of the log, but delivers from anywhere in it. Looking up each batch in the
// log's index would cost more than the rest of a delivery.
type recentPlaces struct {
	parts   []places
	batches int
}

// Bounds of recentPlaces, which then takes about 1.3 MB.
const (
	maxRecentParts   = 128
	maxRecentBatches = 32_000
)

// partBytes replaces fewBytes in a group that follows the log.
const partBytes = 128 << 10

func (s *places) has(offset int64) bool {
	return len(s.batches) > 0 && s.from <= offset && offset <= s.batches[len(s.batches)-1].last
}

// recall reports whether a cached part contains offset, and if so moves that part into current.
func (r *recentPlaces) recall(current *places, offset int64) bool {
	if current.has(offset) {
		return true
	}
	for i := len(r.parts) - 1; i >= 0; i-- {
		if r.parts[i].has(offset) {
			found := r.parts[i]
			r.remove(i)
			r.keep(current, 0)
			*current = found
			return true
		}
	}
	return false
}

// keep moves current into the cache. It evicts the oldest parts while the cache is too large, or while they end below
// the offset start.
func (r *recentPlaces) keep(current *places, start int64) {
	if len(current.batches) > 0 {
		r.parts, r.batches = append(r.parts, *current), r.batches+len(current.batches)
	}
	for *current = (places{}); len(r.parts) > 0; r.remove(0) {
		oldest := r.parts[0].batches
		if len(r.parts) <= maxRecentParts && r.batches <= maxRecentBatches && oldest[len(oldest)-1].last >= start {
			return
		}
	}
}

func (r *recentPlaces) remove(i int) {
	r.batches -= len(r.parts[i].batches)
	r.parts = slices.Delete(r.parts, i, i+1)
}
