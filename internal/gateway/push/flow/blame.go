package flow

import (
	"maps"
	"time"
)

const (
	// strikesToBlame is how often a job must fail again, with a success of another job each time in between.
	strikesToBlame = 2
	// strikesIfLimited replaces that while retries succeed: some servers answer 503 at their limit.
	strikesIfLimited = 12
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

	strikes int       // failures although another job had succeeded since the one before
	since   time.Time // from when on all its failures may have been its own; zero: the last one was not
}

// blames reports whether a failure that may be an outage uses up a delivery. s still has the failure before.
func (f *Flow) blames(now time.Time, s *suspect, kind Kind) bool {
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
	case f.lastRelief >= s.event && now.Sub(s.since) < f.Grace: // the failure before may have been part of an outage
		return false
	case f.lastSuccess > s.event:
		s.strikes++
		return s.strikes >= f.strikesNeeded(now)
	case kind == TimedOut && f.failsAlone(): // the handler may do its work each time
		return true
	}
	return f.lastUntried < s.event && now.Sub(s.since) >= f.Grace
}

// strikesNeeded stays well above the strikes after which other jobs have succeeded.
func (f *Flow) strikesNeeded(now time.Time) int {
	if now.Sub(f.acquittedAt) >= limitedFor {
		return strikesToBlame
	}
	return strikesIfLimited + 2*f.innocentStrikes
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
	s.job = job
	s.failures++
}

func (f *Flow) failsAlone() bool { return !f.streak.several && f.streak.failures >= aloneAfter }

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
