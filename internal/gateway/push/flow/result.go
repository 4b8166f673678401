package flow

import (
	"slices"
	"time"
)

// Kind is what the end of a request says about its job and the endpoint.
type Kind int8

// The kinds.
const (
	// Answered is the handler's own verdict on the job, such as 500. The endpoint works.
	Answered Kind = iota
	Succeeded
	// Throttled is 429, or a failure that an unproven secret may have caused. It never counts as an attempt.
	Throttled
	// Unavailable is 502 and above, or a broken connection. Either the job or the endpoint is at fault.
	Unavailable
	// TimedOut is like Unavailable, but the request has occupied its slot for long.
	TimedOut
	// Refused means that no connection could be made. The job is not at fault, so this never counts as an attempt.
	Refused
	// CutOff means that the caller ended the request, which reveals nothing about the job or the endpoint.
	CutOff
)

// IsFailure reports whether End decides what becomes of the job.
func (k Kind) IsFailure() bool { return k >= Throttled && k <= Refused }

// streak tracks the consecutive failures that are attributed to the endpoint.
type streak struct {
	failures int
	// inWindow counts the failures since the window was last halved.
	inWindow int
	began    time.Time
	// multipleJobs is true if more than one job has failed.
	multipleJobs bool
	// refused is true if the last failure was a refused connection.
	refused bool
	// down is true while the endpoint receives only probes.
	down bool
	// probes counts the probes that have been started.
	probes int
	// keys lists the first few keys that have failed or were probed early. See addKey.
	keys []uint64
}

// addKey adds a key to the streak. It returns false if the key is already there or the streak's key list is full.
func (s *streak) addKey(key uint64) bool {
	const fewKeys = downAfter / 2
	if len(s.keys) >= fewKeys || slices.Contains(s.keys, key) {
		return false
	}
	s.keys = append(s.keys, key)
	return true
}

// End notes the result of a request. After a failure it returns how the job waits, unless the failure counts as an attempt.
func (f *Flow) End(now time.Time, r *Request, kind Kind, retryAfter time.Duration) (w Wait, counts bool) {
	f.release(now, r)
	switch kind {
	case CutOff:
	case Answered, Succeeded:
		f.answered(now, r, kind)
	case Refused:
		f.endpointFailed(now, r, kind, 0)
		// A job that has failed before may be what crashes the handler, so it must not be the first after each restart.
		if j := f.jobs[r.job.Place]; j != nil && j.ambiguous > 0 {
			w = Wait{Delay: backoff.Pause(j.failures), Behind: true}
			f.expect(r.job.Place, now.Add(w.Delay))
		}
		if w.Delay == 0 {
			f.expect(r.job.Place, f.nextProbe)
		}
	default:
		return f.failed(now, r, kind, retryAfter)
	}
	return w, false
}

// answered ends an outage, and widens the window by one slot.
func (f *Flow) answered(now time.Time, r *Request, kind Kind) {
	k := f.key(r.job.Key)
	k.failing = false
	k.timedOut = false
	k.took = now.Sub(r.at)
	if k.took >= f.longest || now.Sub(f.longestAt) > longestKept {
		f.longest = max(k.took, time.Nanosecond)
		f.longestAt = now
	}
	if kind == Succeeded {
		// Record when the successful request began, not when it ended, because a server that is shutting down still
		// finishes older requests.
		f.succeeded = max(f.succeeded, r.began)
		k.succeeded = max(k.succeeded, r.began)
		k.hasSucceeded = true
		f.tally.successes++
		if f.jobs[r.job.Place] != nil {
			f.recovered = now
		}
		if !r.probe {
			f.search.endBadRunAt(r.job.Place)
		}
	}
	f.setKey(r.job.Key, k)
	delete(f.jobs, r.job.Place)
	f.streak = streak{}
	f.withheld = max(0, f.Slots-f.window()-1)
}

// failed applies rules 1 and 2 to the job, and rule 3 to the endpoint.
func (f *Flow) failed(now time.Time, r *Request, kind Kind, retryAfter time.Duration) (w Wait, counts bool) {
	k := f.key(r.job.Key)
	k.failing = true
	k.timedOut = kind == TimedOut
	k.hasSucceeded = k.hasSucceeded || r.job.Published.Before(f.began) // the key's earlier results are not known here
	f.setKey(r.job.Key, k)

	j := f.jobs[r.job.Place]
	if j == nil || j.counted && r.job.Attempt == 1 { // a redriven job starts again
		j = &failedJob{}
		if kind != TimedOut { // timeouts always slow the queue down, because the endpoint may be overloaded
			j.failed = f.search.skippedAt(r.job.Place)
		}
	}
	// The job is at fault if other jobs have succeeded since its last request. The exception is an endpoint that fails
	// at random, as at a rate limit, which shows as many failures whose retries succeed.
	byChance := now.Sub(f.recovered) <= maxPause && !f.tally.mostlySucceeds(j.before)
	jobsFault := j.failed != 0 && r.succeeded > j.failed && !byChance
	switch {
	case !jobsFault:
		f.endpointFailed(now, r, kind, retryAfter)
	case f.streak.failures == 0: // after a pause, a long row of bad jobs must not be worked through in one or two slots
		f.withheld = max(0, f.withheld-1)
	}
	partialOutage := f.tally.isPartialOutage(j.before)
	f.tally.failures++
	if j.failures == 0 && len(f.jobs) < maxTrackedJobs { // otherwise it may have failed before
		f.tally.firstFailures++
	}
	j.before = f.tally
	if kind != Throttled {
		keyIsDown := k.hasSucceeded && r.keySucceeded < j.failed
		evidence := jobsFault && !keyIsDown && !partialOutage
		counts = j.recordAmbiguous(now, evidence, f.Grace)
		j.counted = j.counted || counts
	}

	w.Delay = max(backoff.Pause(j.failures), retryAfter)
	w.Behind = j.failures > 0 || jobsFault || kind == TimedOut
	j.failures++
	f.lastFailed = r.job.Place
	j.failed = r.began
	if len(f.jobs) < maxTrackedJobs || f.jobs[r.job.Place] != nil {
		f.jobs[r.job.Place] = j
	} else { // it must not take the time of the jobs whose failures can count
		w = Wait{Delay: max(maxPause, retryAfter), Behind: true}
	}
	f.expect(r.job.Place, now.Add(w.Delay))
	return w, counts
}

// recordAmbiguous is rule 2: it reports whether a failure that could be an outage counts. Evidence is needed twice, because
// a single success may lie between two outages.
func (j *failedJob) recordAmbiguous(now time.Time, evidence bool, grace time.Duration) (counts bool) {
	if j.ambiguous == 0 {
		j.ambiguousSince = now
	}
	j.ambiguous++
	if evidence {
		j.suspicious++
	}
	return j.ambiguous > freeFailures && (evidence && j.suspicious >= freeFailures || now.Sub(j.ambiguousSince) >= grace)
}

// endpointFailed records a failure of the endpoint. It halves the window once the failures outnumber its slots. If
// failures continue with a single slot, the endpoint is considered down.
func (f *Flow) endpointFailed(now time.Time, r *Request, kind Kind, retryAfter time.Duration) {
	s := &f.streak
	if s.failures == 0 {
		s.began = now
	}
	s.multipleJobs = s.multipleJobs || s.failures > 0 && f.lastFailed != r.job.Place
	s.refused = kind == Refused
	s.addKey(r.job.Key)
	s.failures++
	s.inWindow++
	switch window := f.window(); {
	case s.down:
		// Honour Retry-After, because some rate limiters count rejected requests too. The first probe is exempt,
		// because it is simply the next job.
		if at := now.Add(retryAfter); r.probe && s.probes > 1 && retryAfter <= maxProbeRetryAfter && at.After(f.nextProbe) {
			f.nextProbe = at
		}
	case s.refused, window == 1 && s.failures >= downAfter:
		s.down = true
		f.withheld = f.Slots - 1
		f.nextProbe = now.Add(firstPause)
		f.search = search{began: f.nextEvent(), skippedTo: map[int32]int64{}}
	case s.inWindow > window:
		s.inWindow = 0
		f.withheld = f.Slots - window/2
	}
}

// window returns how many requests may be open, unless the endpoint is down.
func (f *Flow) window() int { return max(1, f.Slots-f.withheld) }
