package flow

import "time"

// Status says why jobs wait.
type Status struct {
	Idle  bool      // no request is open, and no job is expected back
	Down  bool      // different jobs have failed, or there is no connection, and no job has succeeded since
	Alone bool      // only Job is tried, and it keeps failing
	Since time.Time // of the first failure, if Down or Alone
	Next  time.Time // of the next attempt, if Down or Alone

	Silent  time.Duration // for how long all slots have been taken without a response, if that is long
	Hanging int           // the open requests of keys whose other jobs are skipped
	Jobs    int           // that wait after a failure
	Job     Place         // the last job that has failed
}

// Status takes time in proportion to the jobs that have failed.
func (f *Flow) Status(now time.Time) (s Status) {
	if f.open == 0 && now.Sub(f.lastDue) > longestPause && now.Sub(f.nextProbe) > longestPause {
		return Status{Idle: true}
	}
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
	if f.streak.down && (f.streak.several || f.streak.refused) && f.nextProbe.After(now) {
		s.Next = f.nextProbe
	}
	if silent := now.Sub(f.lastEnd); f.open >= f.Slots && silent >= longestPause {
		s.Silent = silent
	}
	for key, k := range f.busy {
		if f.hangs(now, key) && now.Sub(f.skippedUntil) < longestPause {
			s.Hanging += k.open
		}
	}
	// A short pause among successes, as at a rate limit, is not an outage.
	failing := f.streak.failures > freeFailures && now.Sub(f.streak.began) > firstPause
	s.Down = f.streak.refused || failing && f.streak.several
	s.Alone = failing && !s.Down
	return s
}
