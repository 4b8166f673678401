package queuebench

import (
	"sync"
	"time"
)

// window counts the jobs of the time that is measured. Slow jobs end in waves, so a plain count would depend
// on where that time is cut. Instead, a job counts with the share of its time that lies in the window.
type window struct {
	mu struct {
		sync.Mutex
		from, to time.Duration // since the run began
		jobs     float64
	}
}

func (w *window) set(from, to time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.from = from
	w.mu.to = to
}

func (w *window) add(end, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	took = max(took, time.Nanosecond)
	if inside := min(end, w.mu.to) - max(end-took, w.mu.from); inside > 0 {
		w.mu.jobs += float64(inside) / float64(took)
	}
}

func (w *window) jobs() float64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.jobs
}
