package flow

import "time"

// overdueAfter is when jobs that have not come back are taken to be gone.
const overdueAfter = 5 * time.Second

// Status says why jobs wait.
type Status struct {
	Idle  bool      // no request is open, and no job is expected back
	Down  bool      // different jobs have failed, or there is no connection, and none has succeeded since
	Alone bool      // only Job is tried, and it keeps failing
	Next  time.Time // of the next attempt, if one of these is true

	Jobs int   // that wait after a failure
	Keys int   // whose jobs are held back
	Job  Place // one of those that have failed
}

// Status takes time in proportion to the jobs that have failed.
func (f *Flow) Status(now time.Time) (s Status) {
	if now.Sub(f.lastDue) > overdueAfter && f.free() == f.Most && (f.endpoint.pause == nil || now.Sub(f.endpoint.pause.until) > overdueAfter) {
		return Status{Idle: true}
	}
	var latest int64
	s.Next = f.lastDue
	for job, suspect := range f.suspects {
		if now.Sub(suspect.due) > overdueAfter {
			continue
		}
		s.Jobs++
		if suspect.event > latest {
			latest = suspect.event
			s.Job = job
		}
		if suspect.due.Before(s.Next) {
			s.Next = suspect.due
		}
	}
	for _, k := range f.keys {
		if k.pause != nil && now.Sub(k.pause.until) < overdueAfter {
			s.Keys++
			s.Job = k.job
		}
	}
	if p := f.endpoint.pause; p != nil && p.until.After(now) {
		s.Next = p.until
	}
	hopeless := f.free() == f.Most || f.endpoint.pause != nil || s.Keys > 0 && now.Sub(f.streak.began) > 2*f.hanging.slowest
	s.Down = f.refusing || hopeless && f.streak.fresh > 1 && now.Sub(f.streak.began) > time.Second // a short pause among successes is no outage
	s.Alone = f.failsAlone(now)
	if s.Alone {
		s.Down = false
		s.Job = f.streak.job
	}
	return s
}
