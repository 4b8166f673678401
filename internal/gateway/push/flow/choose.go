package flow

import "time"

// Room returns how many jobs to take now, unless the caller must first Look at some. If none, the caller asks again after the next End, or after the time.
func (f *Flow) Room(now time.Time) (jobs, look int, after time.Duration) {
	f.forget(now)
	jobs = f.free()
	switch p := f.endpoint.pause; {
	case p == nil:
		jobs = f.endpoint.room(jobs)
	case now.Before(p.until) && (!f.searches(now, &f.endpoint) || f.searched >= searchBudget):
		return 0, 0, p.until.Sub(now)
	default:
		jobs = min(jobs, 1)
	}
	// A look costs as much as a take, so it is left out while jobs succeed and a take in vain does no harm.
	expected := now.Sub(f.lastDue) < pauses.Max+2*f.Spacing && (f.HasRate || f.streak.failures >= leastPatience)
	if jobs > 0 && !f.refusing && (f.skipped > 0 || expected) {
		look = min(jobs+4*f.skipped, mostLookedAt)
	}
	return jobs, look, time.Minute
}

// searches reports whether a breaker chooses its next probe.
func (f *Flow) searches(now time.Time, b *breaker) bool {
	switch {
	case b.pause == nil, b == &f.endpoint && f.refusing:
		return false
	case b == &f.endpoint && f.streak.keyRecurs: // each key may have a limit of its own
		return true
	case b == &f.endpoint && b.isLimited(now):
		return b.pause.probes >= searchIfLimited
	}
	return b.pause.probes >= searchAfter
}

// breakerOf returns the breaker that decides about a job, and the job as a candidate for its probe.
func (f *Flow) breakerOf(now time.Time, j Job) (*breaker, candidate) {
	c := candidate{Place: j.Place}
	if s := f.suspects[j.Place]; s != nil {
		c.failures = s.failures
		if !f.wasUnlucky(now, j, s) {
			return &f.retries, c
		}
	}
	k := f.keys[j.Key]
	switch {
	case k == nil:
	case f.endpoint.pause == nil, k.pause != nil && !f.isGoodKey(j.Key) && !f.searches(now, &f.endpoint) && !f.refusing:
		return &k.breaker, c
	default:
		c.keyFailures = k.failures
		c.failedAt = k.failedAt
	}
	return &f.endpoint, c
}

// consider begins a Look or a Choose.
func (f *Flow) consider(now time.Time, jobs []Job) {
	for _, j := range jobs {
		b, c := f.breakerOf(now, j)
		if c.failures == 0 {
			f.lastUntried = f.events
		}
		if f.searches(now, b) {
			c.trusted = f.probes%2 == 0 && f.isGoodKey(j.Key) // they show best that an outage is over, and the others that it is none
			b.pause.search.consider(c)
		}
	}
	f.searched += takeWeight
}

// Look says how each job goes back, and how many of those without a delay the caller takes afterwards.
func (f *Flow) Look(now time.Time, jobs []Job) (waits []Wait, take int) {
	f.consider(now, jobs)
	f.skipped = 0
	waits = make([]Wait, len(jobs))
	passing := map[*breaker]int{}
	for i, j := range jobs {
		b, wait := f.waitOf(now, j)
		if wait == 0 && b != &f.endpoint && passing[b] > 0 && (b.pause != nil || passing[b] >= b.room(len(jobs))) {
			wait = leastDelay
		}
		if wait == 0 {
			passing[b]++
			take++
		} else {
			waits[i] = f.skip(now, j, b, wait)
		}
	}
	room, _, _ := f.Room(now)
	return waits, min(take, max(room, min(1, f.free())))
}

// Choose says what to do with each job of a take.
func (f *Flow) Choose(now time.Time, jobs []Job) []Choice {
	f.consider(now, jobs)
	choices := make([]Choice, len(jobs))
	for i, j := range jobs {
		switch b, wait := f.waitOf(now, j); {
		case wait > 0:
			choices[i].Wait = f.skip(now, j, b, wait)
		case f.free() > 0:
			choices[i].Request = f.begin(now, j, b)
		}
	}
	return choices
}

// waitOf returns the breaker that decides about a job, and how long that holds it back.
func (f *Flow) waitOf(now time.Time, j Job) (*breaker, time.Duration) {
	if f.hanging.holdsBack(now, j.Key) && 2*f.free() <= f.Most { // it may use places that nobody else needs
		return &f.hanging.breaker, leastHang
	}
	b, _ := f.breakerOf(now, j)
	if p := b.pause; b == &f.endpoint && p != nil && p.search.hasBest && f.isStranger(j) && !now.Before(f.strangerAt) {
		if p.search.wants(j.Place) || !p.search.best.failedAt.IsZero() {
			return b, 0
		}
	}
	return b, b.wait(now, j.Place)
}

// isStranger reports whether nothing speaks against a job's key. During a pause, such a job waits only for the
// failures of other such jobs: a few keys with many jobs must not keep it waiting.
func (f *Flow) isStranger(j Job) bool {
	return f.keys[j.Key] == nil
}

// skip returns how a job waits that a breaker holds back.
func (f *Flow) skip(now time.Time, j Job, b *breaker, wait time.Duration) Wait {
	if b == &f.endpoint && !f.searches(now, b) {
		return Wait{} // Room keeps all jobs waiting
	}
	f.skipped++
	f.searched += 1 + j.Bytes/skipBytes
	w := Wait{Delay: wait}
	if b.pause == nil || !b.pause.search.wants(j.Place) {
		w.Delay = (b.line.join(now, wait, costOfSkip(j)*time.Duration(f.skipping.count(now, &b.line))) + leastDelay - 1).Truncate(leastDelay) // so that one call serves many jobs
		w.Behind = f.moveOn || w.Delay >= mostDelay || f.HasRate && b != &f.endpoint
	}
	f.expect(j.Place, now.Add(w.Delay))
	return w
}

// expect notes when a job should come back.
func (f *Flow) expect(job Place, due time.Time) {
	if s := f.suspects[job]; s != nil {
		s.due = due
	}
	if due.After(f.lastDue) {
		f.lastDue = due
	}
}

func (f *Flow) begin(now time.Time, j Job, b *breaker) *Request {
	f.events++
	r := &Request{job: j, began: now, event: f.events}
	if s := f.suspects[j.Place]; s != nil {
		r.failures = s.failures
	}
	f.hanging.begin(now, j.Key)
	if b == &f.retries {
		r.lane = &f.retries
		r.lanePause = f.retries.pass(now, j.Place, mostDelay)
		return r
	}
	if p := f.endpoint.pause; p != nil {
		f.probes++
		f.moveOn = f.searched >= searchBudget && pauses.Pause(p.probes) == pauses.Max
	}
	f.searched = 0
	r.lane = &f.endpoint
	r.lanePause = f.endpoint.pass(now, j.Place, f.probeTime())
	if r.lanePause != nil && f.isStranger(j) {
		f.strangerAt = r.lanePause.until
	}
	if f.moveOn && r.lanePause != nil {
		r.lanePause.search.wasNewest = false
	}
	if k := f.keys[j.Key]; k != nil {
		r.key = k
		r.keyPause = k.pass(now, j.Place, mostDelay)
	}
	return r
}

// probeTime is how long the next probe of the endpoint waits for an open one. One that takes much longer than the
// failures have is probably being worked on.
func (f *Flow) probeTime() time.Duration { return min(max(4*f.failureTook, time.Second), pauses.Max) }
