package limiter

import "time"

// Refund reports that workers have returned jobs without starting them.
type Refund struct {
	Key  uint64
	Jobs int64
	Age  time.Duration // how long before Request.Sent the jobs were delivered
}

// refunded identifies the last request of a leader that had refunds, so that a repeated request refunds nothing.
type refunded struct {
	number int64
	at     int64 // Unix milliseconds
}

// refund removes the starts of returned jobs from the windows. It stores nothing, so the next machine counts these
// starts again, which can only delay jobs.
func (g *group) refund(now int64, r *Request) {
	if len(r.Refunds) == 0 || r.Number <= g.refunded[r.Holder].number {
		return
	}
	g.refunded[r.Holder] = refunded{r.Number, now}
	// A delivery must not seem later than it was, whether the request was delayed or the leader's clock is ahead.
	sent := min(r.Sent, now)
	for _, f := range r.Refunds {
		limit := r.Limits.Of(f.Key)
		delivered := sent - f.Age.Milliseconds()
		if delivered+limit.Per.Milliseconds() > now { // otherwise the jobs' own start may have expired
			g.starts[min(f.Key, 1)].remove(f.Key, f.Jobs, delivered-limit.Margin().Milliseconds())
		}
	}
}

// forgetRefunds forgets the requests that are too old to refund anything if they are repeated.
func (g *group) forgetRefunds(now int64, l *Limits) {
	for who, last := range g.refunded {
		if now-last.at > max(l.Queue.Per, l.Key.Per).Milliseconds() {
			delete(g.refunded, who)
		}
	}
}

// remove subtracts jobs from the earliest starts of a key that are not older than from. If such a start belongs to
// another job, the returned job's own start counts in its place, and that one expires no sooner.
func (w *window) remove(key uint64, jobs, from int64) {
	r, known := w.byKey[key]
	if !known {
		return
	}
	for number := r.first; jobs > 0; {
		s := w.numbered(number)
		if s.at >= from {
			n := uint32(min(jobs, int64(s.jobs)))
			s.jobs -= n
			r.jobs -= n
			jobs -= int64(n)
		}
		if number == r.last {
			break
		}
		number = s.next
	}
	w.byKey[key] = r
}
