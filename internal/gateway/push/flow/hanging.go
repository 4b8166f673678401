package flow

import "time"

// A request that hangs fails only at its time-out. By then the jobs of its key could have taken every place.

const (
	// leastHang is the least time after which a key's requests count as hanging.
	leastHang = 2 * time.Second
	// slowestFor is how long the slowest success is remembered.
	slowestFor = time.Hour
)

// hanging notices the keys that get no answer for much longer than any success has taken.
type hanging struct {
	open        map[uint64]openRequests // by key
	slowest     time.Duration
	slowestAt   time.Time
	succeededAt time.Time
	breaker     breaker // it never trips, and has the line of the skipped jobs
}

type openRequests struct {
	count       int
	silentSince time.Time
}

func (h *hanging) begin(now time.Time, key uint64) {
	if key == 0 {
		return
	}
	o := h.open[key]
	if o.count == 0 {
		o.silentSince = now
	}
	o.count++
	h.open[key] = o
}

func (h *hanging) end(now time.Time, r *Request, kind Kind) {
	if took := now.Sub(r.began); kind == Succeeded && (took > h.slowest || now.Sub(h.slowestAt) > slowestFor) {
		h.slowest = took
		h.slowestAt = now
	}
	o := h.open[r.job.Key]
	o.count--
	if kind == Succeeded {
		h.succeededAt = now
		o.silentSince = now
	}
	if o.count > 0 {
		h.open[r.job.Key] = o
	} else {
		delete(h.open, r.job.Key)
	}
}

// holdsBack reports whether a key hangs while other jobs succeed.
func (h *hanging) holdsBack(now time.Time, key uint64) bool {
	o, some := h.open[key]
	limit := max(2*h.slowest, leastHang)
	return some && now.Sub(o.silentSince) > limit && now.Sub(h.succeededAt) < limit
}
