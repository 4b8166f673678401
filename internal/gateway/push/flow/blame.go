package flow

import (
	"maps"
	"time"
)

const (
	// strikesToBlame is how often a job must fail again, with a success of another job each time in between.
	strikesToBlame = 2
	// strikesIfLimited replaces that while retries succeed: some servers answer 503 at their limit.
	strikesIfLimited = 6
	// aloneAfter is how many failures of one job in a row show that the queue gives no other.
	aloneAfter = 3
	// mostRemembered limits the jobs with failures, and the keys. Others count as not tried.
	mostRemembered = 10_000
)

// suspect is a job that has failed. Events are ordered by Flow.events, because several may have the same time.
type suspect struct {
	failures int
	event    int64     // of its last failure
	due      time.Time // when it should come back

	blamed  bool      // its last failure has counted, so it may be dead
	strikes int       // failures although another job had succeeded since the one before
	since   time.Time // from when on all its failures may have been its own; zero: the last one was not
}

// blames reports whether a failure that may be an outage uses up a delivery. s still has the failure before.
func (f *Flow) blames(now time.Time, j Job, s *suspect, kind Kind) bool {
	if kind == Throttled {
		s.since = time.Time{}
		return false
	}
	if s.since.IsZero() || s.event < f.lastRefusal {
		s.since = now
	}
	switch {
	case s.failures == 0:
		return false
	case f.lastSuccess > s.event && f.mayBeOutage(now, j, s) && now.Sub(s.since) < f.Grace:
		return false
	case f.lastSuccess > s.event:
		s.strikes++
		return s.strikes >= f.strikesNeeded(now)
	case kind == TimedOut && f.failsAlone(now): // the handler may do its work each time
		return true
	}
	return f.lastUntried < s.event && now.Sub(s.since) >= f.Grace
}

// mayBeOutage reports whether a job's failures may not be its own, although other jobs succeed. A handler whose
// database is down still succeeds with the jobs that do not need it.
func (f *Flow) mayBeOutage(now time.Time, j Job, s *suspect) bool {
	const manyFail = 0.3
	if k := f.keys[j.Key]; k != nil && k.pause != nil && k.several && f.isGoodKey(j.Key) { // all jobs of a key that has worked
		return true
	}
	return f.lastRelief >= s.event || f.odds[0] > manyFail && now.Sub(f.freshFailureAt) < pauses.Max
}

// strikesNeeded stays well above the strikes after which other jobs have succeeded.
func (f *Flow) strikesNeeded(now time.Time) int {
	if now.Sub(f.acquittedAt) >= limitedFor {
		return strikesToBlame
	}
	return strikesIfLimited + 3*f.innocentStrikes
}

// acquit notes that a job has succeeded after failures.
func (f *Flow) acquit(now time.Time, s *suspect) {
	if s.since.IsZero() { // 429 says nothing about the meaning of 503
		return
	}
	if now.Sub(f.acquittedAt) >= limitedFor {
		f.innocentStrikes = 0
	}
	f.acquittedAt = now
	f.innocentStrikes = max(f.innocentStrikes, s.strikes)
}

// streak has the failures since the last answer that was none.
type streak struct {
	failures    int
	began       time.Time
	job         Place // of the last one
	repeats     int   // the last ones that are all of that job
	several     bool  // they are of different jobs
	fresh       int   // those that are the first of their job, and whose key has not failed beside successes
	keyRecurs   bool  // the key of one has had successes and failures before
	unavailable bool  // the last one was no 429
}

func (s *streak) add(now time.Time, job Place, kind Kind) {
	s.unavailable = kind != Throttled
	if s.failures == 0 {
		s.began = now
	}
	s.several = s.several || s.failures > 0 && s.job != job
	if s.job != job {
		s.repeats = 0
	}
	s.repeats++
	s.job = job
	s.failures++
}

// failsAlone reports whether one job keeps failing, and no other is expected back.
func (f *Flow) failsAlone(now time.Time) bool {
	if f.streak.repeats < aloneAfter {
		return false
	}
	for job, s := range f.suspects {
		if job != f.streak.job && s.event > f.lastSuccess && !s.blamed && now.Sub(s.due) < overdueAfter {
			return false
		}
	}
	return true
}

// forget drops the jobs and keys that have not come back. Nobody says when a job is cancelled, or dead.
func (f *Flow) forget(now time.Time) {
	if now.Sub(f.forgotAt) < time.Minute {
		return
	}
	f.forgotAt = now
	keep := 2 * time.Hour // the queue's backoff, or a long backlog, may keep a job away
	if len(f.suspects) >= mostRemembered {
		keep = mostDelay
	}
	maps.DeleteFunc(f.suspects, func(_ Place, s *suspect) bool { return now.Sub(s.due) > keep })
	maps.DeleteFunc(f.keys, func(_ uint64, k *key) bool {
		return k.open == 0 && now.Sub(k.failedAt) > 2*mostDelay && now.After(k.line.end)
	})
}
