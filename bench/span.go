package bench

import (
	"context"
	"math"
	"sync/atomic"
	"time"
)

// overtime is how long a run goes on after its duration if it has measured no record yet.
const overtime = 10 * time.Second

// span is the time that counts. It is set while writers already write.
type span struct {
	from, to atomic.Int64 // Unix nanoseconds
	measured atomic.Bool  // a record that was due in it has been acknowledged
}

func (s *span) holds(at time.Time) bool {
	n := at.UnixNano()
	return n >= s.from.Load() && n < s.to.Load()
}

// acked adds the time that a record took, if it was due in the span.
func (s *span) acked(due time.Time, times *Timings) {
	if !s.holds(due) {
		return
	}
	times.Add(time.Since(due))
	if !s.measured.Load() { // most records only read the shared flag
		s.measured.Store(true)
	}
}

// pass waits for the load's warm-up and then for its duration. It returns how much the counter
// has grown after the warm-up, and in what time.
func (s *span) pass(ctx context.Context, l *Load, counter *atomic.Int64) (grown int64, took time.Duration, err error) {
	if pause(ctx, time.Now().Add(l.Warmup), l.Watch.Done) != nil {
		return 0, 0, context.Cause(ctx)
	}
	l.Watch.begin()
	defer l.Watch.end()
	before, began := counter.Load(), time.Now()
	s.from.Store(began.UnixNano())
	s.to.Store(math.MaxInt64)
	if pause(ctx, time.Now().Add(l.Duration), l.Watch.Done) != nil {
		return 0, 0, context.Cause(ctx)
	}
	// The broker or this machine may have stalled for the whole duration.
	limit := time.Now().Add(overtime)
	for !s.measured.Load() && !l.Watch.done() && time.Now().Before(limit) {
		if pause(ctx, time.Now().Add(time.Millisecond), nil) != nil {
			return 0, 0, context.Cause(ctx)
		}
	}
	ended := time.Now()
	s.to.Store(ended.UnixNano())
	return counter.Load() - before, ended.Sub(began), nil
}
