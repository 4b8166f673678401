package register

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// shortestWait separates a worker that waits from one whose take is merely under way.
const shortestWait = 250 * time.Millisecond

// Wait is a period in which a worker has free capacity and gets no jobs.
type Wait struct {
	register  *Register
	of        *workers
	began     time.Time // by the clock without stalls
	forMemory bool
}

// BeginWait records that a worker asks for jobs. The caller must call End.
func (r *Register) BeginWait(q Queue) *Wait { return r.beginWait(q, false) }

// BeginMemoryWait records that an idle worker cannot get jobs until the node has memory for them. The
// caller must call End.
func (r *Register) BeginMemoryWait(q Queue) *Wait { return r.beginWait(q, true) }

func (r *Register) beginWait(q Queue, forMemory bool) *Wait {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &Wait{register: r, of: r.workersOf(q), began: r.clock.Now(), forMemory: forMemory}
	w.of.openWaits[w] = struct{}{}
	return w
}

// End ends the wait. empty means that the worker was told that there are no jobs. w may be nil.
func (w *Wait) End(empty bool) {
	if w == nil {
		return
	}
	w.register.mu.Lock()
	defer w.register.mu.Unlock()
	delete(w.of.openWaits, w)
	w.addTo(&w.of.endedWaits, w.register.clock.Now())
	if empty {
		w.of.endedWaits.Empty++
	}
}

// addTo adds the wait to a sum, and reports whether it was long enough to count.
func (w *Wait) addTo(sum *queuewire.Waits, now time.Time) bool {
	lasted := now.Sub(w.began)
	if lasted < shortestWait {
		return false
	}
	sum.Seconds += lasted.Seconds()
	if w.forMemory {
		sum.MemorySeconds += lasted.Seconds()
	}
	return true
}

// waits returns the totals, including the open waits. The caller holds Register.mu.
func (w *workers) waits(now time.Time) queuewire.Waits {
	sum := w.endedWaits
	for open := range w.openWaits {
		if open.addTo(&sum, now) && open.forMemory {
			sum.ForMemory++
		}
	}
	return sum
}
