package flow

import "time"

// Room returns how many jobs to take now, and whether to Look at the next jobs first. If no slot is free, the caller
// asks again after the next End, or after the returned time.
func (f *Flow) Room(now time.Time) (jobs int, look bool, after time.Duration) {
	f.pruneJobs(now)
	jobs = f.free(now)
	if jobs > 0 && f.open+jobs == f.Slots && now.Before(f.reservedUntil) && !f.hangs(now, f.reservedFrom) {
		jobs--
	}
	after = firstPause
	if now.Before(f.nextProbe) {
		after = min(after, f.nextProbe.Sub(now))
	}
	if f.searches() {
		// While a probe is open, it may still end the outage. Jobs that were skipped meanwhile would wait for a whole pause.
		pause := f.nextProbe.Sub(now)
		worthLooking := pause > 0 && (f.open == 0 || pause <= firstPause) && f.search.skipped < maxTrackedJobs
		return jobs, jobs > 0 || worthLooking, after
	}
	return jobs, jobs > 0 && f.skipping, after
}

// free returns how many requests may start. A probe does not wait for open requests, because these may hang. Nor does the
// window stay small after an outage just because jobs take long.
func (f *Flow) free(now time.Time) int {
	switch {
	case !f.streak.down && f.open-f.openSlow < f.window() && f.open < f.Slots: // rule 4 limits the slow ones
		return min(f.window()+f.openSlow, f.Slots) - f.open
	case f.open < f.Slots && !now.Before(f.nextProbe) && (f.streak.down || f.streak.failures == 0):
		return 1
	}
	return 0
}

// Look decides how each inspected job returns to the queue, and how many of the undelayed jobs the caller should then
// take.
func (f *Flow) Look(now time.Time, jobs []Job) (waits []Wait, take int) {
	waits = f.skip(now, jobs)
	for _, w := range waits {
		if w.Delay == 0 {
			take++
		}
	}
	room, _, _ := f.Room(now)
	return waits, min(take, room)
}

// Choose says what to do with each job of a take.
func (f *Flow) Choose(now time.Time, jobs []Job) []Choice {
	choices := make([]Choice, len(jobs))
	for i, w := range f.skip(now, jobs) {
		switch j := jobs[i]; {
		case w.Delay > 0, f.free(now) == 0:
			choices[i].Wait = w
		case f.atKeyLimit(j.Key): // one of its requests will probably end soon, so the job keeps its place
			f.reservedFrom = j.Key
			f.reservedUntil = now.Add(firstPause)
			// Taking the job again to check would count against the rate limit.
			if f.HasRate {
				f.reservedUntil = now.Add(maxPause)
			}
		default:
			choices[i].Request = f.begin(now, j)
		}
	}
	return choices
}

// atKeyLimit implements rule 4: a key with an open request may not take the last slot. After a timeout, it may not take
// any of the last half of the slots. All timed-out keys together get at most half of the slots.
func (f *Flow) atKeyLimit(key uint64) bool {
	kept, timedOut := 1, f.key(key).timedOut
	if timedOut {
		kept = f.Slots / 2
	}
	return f.busy[key].open > 0 && f.Slots-f.open <= kept || timedOut && f.openSlow >= max(1, f.Slots/2)
}

// hangs reports whether a key is at its slot limit and unlikely to free a slot soon, because its requests take
// much longer than before.
func (f *Flow) hangs(now time.Time, key uint64) bool {
	k := f.key(key)
	return f.atKeyLimit(key) && (k.timedOut || now.Sub(f.busy[key].silentSince) >= max(firstPause, 2*k.took))
}

// skip returns a delay for each job that must make way for the jobs behind it.
func (f *Flow) skip(now time.Time, jobs []Job) []Wait {
	for _, j := range jobs {
		if f.searches() && !f.hangs(now, j.Key) {
			f.consider(j)
			f.probeEarly(now, j)
		}
	}
	f.skipping = false
	waits := make([]Wait, len(jobs))
	for i, j := range jobs {
		if f.hangs(now, j.Key) {
			waits[i] = f.waitForKey(now, j)
		} else if f.searches() {
			waits[i] = f.waitForProbe(now, j)
		}
		if waits[i].Delay > 0 {
			f.skipping = true
			f.expect(j.Place, now.Add(waits[i].Delay))
		}
	}
	return waits
}

// waitForKey returns the delay for a job whose key is hanging. Delays are staggered, so that any backlog costs at most
// maxTrackedJobs skips per maxPause. They are whole seconds, so that one call can settle many jobs.
func (f *Flow) waitForKey(now time.Time, j Job) Wait {
	delay := max(f.skippedUntil.Sub(now), 0) + time.Duration(weightOf(j))*maxPause/maxTrackedJobs
	f.skippedUntil = now.Add(delay)
	return Wait{Delay: delay.Truncate(firstPause) + firstPause}
}

func (f *Flow) begin(now time.Time, j Job) *Request {
	r := &Request{job: j, began: f.nextEvent(), at: now, probe: f.streak.down, succeeded: f.succeeded, keySucceeded: f.key(j.Key).succeeded}
	if j.Key != f.reservedFrom {
		f.reservedUntil = time.Time{}
	}
	if r.probe {
		f.streak.probes++
		f.search.best = nil
		f.search.skipped = 0
	}
	f.nextProbe = now.Add(backoff.Pause((f.streak.probes - 1) / 2)) // twice for each pause: once by rank, once at random
	if f.open == 0 {
		f.lastEnd = now
	}
	f.open++
	if f.key(j.Key).timedOut {
		r.slow = true
		f.openSlow++
	}
	if j.Key != 0 {
		k := f.busy[j.Key]
		if k.open == 0 {
			k.silentSince = now
		}
		k.open++
		f.busy[j.Key] = k
	}
	return r
}

// release frees the slot of a request.
func (f *Flow) release(now time.Time, r *Request) {
	key := r.job.Key
	f.lastEnd = now
	f.open--
	if r.slow {
		f.openSlow--
	}
	if open := f.busy[key].open - 1; open > 0 {
		f.busy[key] = busyKey{open: open, silentSince: now}
		return
	}
	delete(f.busy, key)
	if key == f.reservedFrom && !f.HasRate {
		f.reservedUntil = time.Time{}
	}
}
