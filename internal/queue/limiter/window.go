package limiter

import (
	"time"

	"github.com/fanfold/fanfold/internal/machine"
)

// window has the starts that count against a rate, oldest first.
type window struct {
	kind byte
	fifo[start]
	byKey map[uint64]recent
}

// start says that jobs of a key have started, at a time or before.
type start struct {
	key  uint64
	at   int64 // Unix milliseconds
	jobs uint32
	next uint32 // the lower bits of the number of the key's next start
}

// recent sums the starts of a key. first and last are the lower bits of their numbers.
type recent struct{ jobs, first, last uint32 }

// maxStarts bounds the memory of a window. While it is full, keys that are not in it must wait.
const maxStarts = 4_000_000

// Margin returns how much longer than Per a start counts, because one job may take longer than another
// from the broker to its first call.
func (l Limit) Margin() time.Duration { return min(l.Per/50, 10*time.Second) }

// lengthOf returns for how many milliseconds a start counts.
func lengthOf(l Limit) int64 {
	if l.Rate == 0 {
		return 0
	}
	return (l.Per + l.Margin()).Milliseconds() + 1
}

func (w *window) numbered(lower uint32) *start {
	return w.at(w.first + int64(lower-uint32(w.first)))
}

// add notes the starts of one record.
func (w *window) add(starts []start) {
	if w.byKey == nil {
		w.byKey = map[uint64]recent{}
	}
	for i, s := range starts {
		r, known := w.byKey[s.key]
		if known {
			w.numbered(r.last).next = uint32(w.end)
		} else {
			r.first = uint32(w.end)
		}
		w.byKey[s.key] = recent{r.jobs + s.jobs, r.first, uint32(w.end)}
		w.push(s, i == 0)
	}
}

// gone removes the oldest start from byKey.
func (w *window) gone(s *start) {
	switch r := w.byKey[s.key]; {
	case w.len() == 1:
		w.byKey = nil // a map does not shrink
	case r.first == r.last:
		delete(w.byKey, s.key)
	default:
		w.byKey[s.key] = recent{r.jobs - s.jobs, s.next, r.last}
	}
}

// write adds starts at a time, and stores them.
func (w *window) write(group string, at int64, starts []start, out *machine.Effects) {
	if len(starts) == 0 {
		return
	}
	for i := range starts {
		starts[i].at = at
	}
	out.Commit(machine.Record{Key: numberedKey(w.kind, group, nil, w.end), Value: appendStarts(nil, starts)})
	w.add(starts)
}

// mostTombstones is how many records one step deletes, so that it stays short.
const mostTombstones = 20_000

// expire deletes the starts that no longer count.
func (w *window) expire(group string, now int64, l Limit, out *machine.Effects) {
	if w.len() > 0 && max(w.at(w.first).at, w.at(w.end-1).at) > now { // the clock was set back
		for number := w.first; number < w.end; number++ {
			s := w.at(number)
			s.at = min(s.at, now)
		}
	}
	for n := 0; n < mostTombstones && w.len() > 0 && w.at(w.first).at+lengthOf(l) <= now; n++ {
		out.Commit(machine.Record{Key: numberedKey(w.kind, group, nil, w.first)})
		w.popRecord(w.gone)
	}
}

// used returns how many jobs of a key count, and when the first of them stops to count.
func (w *window) used(key uint64, l Limit) (jobs, until int64) {
	switch r, known := w.byKey[key]; {
	case known:
		return int64(r.jobs), w.numbered(r.first).at + lengthOf(l)
	case w.len() >= maxStarts:
		return l.Rate, w.at(w.first).at + lengthOf(l)
	}
	return 0, 0
}
