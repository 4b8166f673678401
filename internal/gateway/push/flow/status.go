package flow

import "time"

// Status says why jobs wait.
type Status struct {
	// Idle is true if no request is open, and no job is waiting to be retried.
	Idle bool
	// Down is true if several jobs have failed or connections are refused, and no job has succeeded since.
	Down bool
	// Alone is true if Job is the only job being tried, and it keeps failing.
	Alone bool
	// Since is the time of the first failure, if Down or Alone is set.
	Since time.Time
	// Next is the time of the next attempt, if Down or Alone is set.
	Next time.Time

	// Silent is how long all slots have been busy without a response. It is 0 until that reaches maxPause.
	Silent time.Duration
	// Blocked is like Silent, but is also set while the last slot is kept free because the waiting jobs' key hangs.
	Blocked time.Duration
	// Longest is the duration of the slowest recent request that got a response. It is 0 before the first response.
	Longest time.Duration
	// Hanging counts the open requests of keys whose other jobs are being skipped.
	Hanging int
	// Jobs counts the jobs that are waiting after a failure.
	Jobs int
	// Job is the job that failed most recently.
	Job Place
}

// Status reports why jobs are waiting. Its cost is proportional to the number of failed jobs.
func (f *Flow) Status(now time.Time) (s Status) {
	if f.open == 0 && now.Sub(f.lastDue) > maxPause && now.Sub(f.nextProbe) > maxPause {
		return Status{Idle: true}
	}
	s.Longest = f.longest
	s.Job = f.lastFailed
	s.Since = f.streak.began
	s.Next = f.lastDue
	for _, j := range f.jobs {
		if now.Sub(j.due) > firstPause {
			continue
		}
		s.Jobs++
		if j.due.Before(s.Next) {
			s.Next = j.due
		}
	}
	if f.streak.down && (f.streak.multipleJobs || f.streak.refused) && f.nextProbe.After(now) {
		s.Next = f.nextProbe
	}
	if silent := now.Sub(f.lastEnd); f.open >= f.Slots && silent >= maxPause {
		s.Silent = silent
	}
	for key, k := range f.busy {
		if f.hangs(now, key) && now.Sub(f.skippedUntil) < maxPause {
			s.Hanging += k.open
		}
	}
	if s.Silent > 0 || s.Hanging > 0 && f.open >= f.Slots-1 {
		s.Blocked = now.Sub(f.lastEnd)
	}
	// A short pause among successes, as at a rate limit, is not an outage.
	failing := f.streak.failures > freeFailures && now.Sub(f.streak.began) > firstPause
	s.Down = f.streak.refused || failing && f.streak.multipleJobs
	s.Alone = failing && !s.Down
	return s
}
