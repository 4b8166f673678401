package flow

import (
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// Kind is what the end of a request says about its job and the endpoint.
type Kind int8

// The kinds.
const (
	// Answered is the handler's own word about the job, such as 500. The endpoint works.
	Answered Kind = iota
	Succeeded
	// Throttled is 429. It never uses up a delivery.
	Throttled
	// Unavailable is 502 and above, or a broken connection. Either the job or the endpoint is at fault.
	Unavailable
	// TimedOut is like Unavailable, but the handler may have done the work.
	TimedOut
	// Refused has nothing to do with the job: there is no connection.
	Refused
	// CutOff says nothing, because the caller has ended the request.
	CutOff
)

// IsFailure reports whether End decides what becomes of the job.
func (k Kind) IsFailure() bool { return k >= Throttled && k <= Refused }

// backoff has the least delays of a job whose failures do not count.
var backoff = wait.Backoff{First: time.Second, Max: pauses.Max}

// End notes the result of a request. After a failure it returns how the job waits, unless that counts as a delivery.
func (f *Flow) End(now time.Time, r *Request, kind Kind, retryAfter time.Duration) (w Wait, counts bool) {
	f.hanging.end(now, r, kind)
	if kind.IsFailure() {
		f.failureTook = now.Sub(r.began)
	}
	r.lane.open--
	if r.key != nil {
		r.key.open--
	}
	if kind != CutOff && kind != Refused {
		f.odds.add(r, kind.IsFailure())
	}
	switch kind {
	case CutOff:
		r.lanePause.probeAgain(now)
		r.keyPause.probeAgain(now)
	case Answered, Succeeded:
		f.answered(now, r, kind)
	case Refused:
		f.refused(now, r)
	default:
		return f.failed(now, r, kind, retryAfter)
	}
	return Wait{}, false
}

// probeAgain is for a probe that has shown nothing. p may be nil.
func (p *pause) probeAgain(now time.Time) {
	if p != nil {
		p.probing = time.Time{}
		p.until = now
	}
}

// lastUntil lengthens a pause. p may be nil.
func (p *pause) lastUntil(at time.Time) {
	if p != nil && at.After(p.until) {
		p.until = at
	}
}

func (f *Flow) answered(now time.Time, r *Request, kind Kind) {
	k := f.keys[r.job.Key]
	if kind == Succeeded {
		f.succeeded(now, r, k)
	}
	f.endpoint.answered(now, f.Most)
	f.retries.answered(now, f.Most)
	if k != nil {
		k.answered(now, f.Most)
	}
	delete(f.suspects, r.job.Place)
	f.streak = streak{}
	f.refusing = false
	f.moveOn = false
}

// succeeded draws the lessons from a success. k is the job's key, or nil.
func (f *Flow) succeeded(now time.Time, r *Request, k *key) {
	f.lastSuccess = max(f.lastSuccess, r.event) // a server that shuts down still finishes its older requests
	if f.streak.unavailable && (f.endpoint.pause != nil || k != nil && k.pause != nil) {
		f.lastRelief = f.events
	}
	if s := f.suspects[r.job.Place]; s != nil {
		f.acquit(now, s)
	}
	f.noteGoodKey(r.job.Key)
	if (k == nil || now.Sub(k.failedAt) > time.Minute) && r.failures == 0 {
		f.healthyAt = now
	}
	if k != nil {
		k.learn(now, r.failures > 0)
	}
	byChance := r.failures > 0 && f.odds.retriesHelp()
	f.retries.learn(now, byChance)
	if !f.isTroubled(now, r.job.Key) {
		f.endpoint.learn(now, byChance)
	}
}

// isTroubled reports whether the results of a key's jobs are explained by that key.
func (f *Flow) isTroubled(now time.Time, hash uint64) bool {
	k := f.keys[hash]
	return k != nil && k.several && now.Sub(k.failedAt) < healthyFor && now.Sub(f.healthyAt) < healthyFor
}

// refused trips the endpoint's breaker at once: no other job would fare better.
func (f *Flow) refused(now time.Time, r *Request) {
	f.events++
	f.lastRefusal = f.events
	f.refusing = true
	f.streak = streak{}
	r.keyPause.probeAgain(now)
	f.endpoint.trip(now)
	f.retries.trip(now)
	r.lane.fail(now, r.lanePause)
	f.endpoint.pause.search = search{}
	f.endpoint.pause.lastUntil(r.lane.pause.until)
	f.expect(r.job.Place, f.endpoint.pause.until)
}

func (f *Flow) failed(now time.Time, r *Request, kind Kind, retryAfter time.Duration) (w Wait, counts bool) {
	f.events++
	f.refusing = false
	f.streak.add(now, r.job.Place, kind)
	stranger := r.lane == &f.endpoint && f.isStranger(r.job)
	cost := f.costOfFailure(now.Sub(r.began))
	switch {
	case f.streak.failures > 1 && !f.streak.several && r.lanePause == nil && r.keyPause == nil: // its own delay is enough
	case r.lane == &f.endpoint:
		f.failedFirst(now, r, kind, cost)
	default:
		f.retries.fail(now, r.lanePause)
	}
	f.follow(now, r, retryAfter)
	if p := f.endpoint.pause; p != nil && stranger {
		f.strangerAt = p.until
	}
	if r.failures == 0 && kind != Throttled {
		f.freshFailureAt = now
	}
	s := f.suspects[r.job.Place]
	if s == nil && len(f.suspects) >= mostRemembered {
		return Wait{Delay: max(retryAfter, f.retries.line.join(now, backoff.Max, cost)), Behind: true}, false
	}
	if s == nil {
		s = &suspect{}
		f.suspects[r.job.Place] = s
	}
	counts = f.blames(now, r.job, s, kind)
	w.Delay = backoff.Pause(s.failures)
	if s.failures > 0 && f.lastSuccess > s.event { // it competes with good jobs
		w.Delay = f.retries.line.join(now, w.Delay, cost)
	}
	w.Delay = max(w.Delay, retryAfter)
	w.Behind = !f.keepsPlace(now, r.job, s, cost)
	s.blamed = counts
	s.failures++
	s.event = f.events
	f.expect(r.job.Place, now.Add(min(w.Delay, time.Hour)))
	return w, counts
}

// follow applies a Retry-After to the breakers of its job. Retries wait with them.
func (f *Flow) follow(now time.Time, r *Request, retryAfter time.Duration) {
	followed := r.lane.follow(now, retryAfter)
	if k := f.keys[r.job.Key]; k != nil && k.follow(now, retryAfter) {
		followed = true
	}
	if followed && r.lane == &f.endpoint {
		f.retries.pause.lastUntil(now.Add(retryAfter + 2*candidateWithin))
	}
}

// keepsPlace reports whether a job that has failed comes before newer ones. That is fair if retries succeed. Otherwise
// only a sample does, to find out whether they would: behind a long backlog that would take too long.
func (f *Flow) keepsPlace(now time.Time, j Job, s *suspect, cost time.Duration) bool {
	switch k := f.keys[j.Key]; {
	case k != nil && k.window > 0 && f.wasUnlucky(now, j, s): // its key is at a limit
		return true
	case f.endpoint.pause != nil, s.failures < aloneAfter && f.retries.isLimited(now):
		return true
	case now.Sub(f.sampledAt) < cost:
		return false
	}
	f.sampledAt = now
	return true
}

// failedFirst counts the first failure of a job against its key, or against the endpoint, or both.
func (f *Flow) failedFirst(now time.Time, r *Request, kind Kind, cost time.Duration) {
	k := f.keys[r.job.Key]
	if k != nil && f.isGoodKey(r.job.Key) {
		f.streak.keyRecurs = true
	}
	if k == nil && r.job.Key != 0 && len(f.keys) < mostRemembered {
		k = &key{}
		f.keys[r.job.Key] = k
	}
	if r.failures == 0 && (k == nil || k.failures == 0 || k.firstEvent > f.lastSuccess) {
		f.streak.fresh++
	}
	byChance := f.isGoodKey(r.job.Key) && r.job.Key != f.lastKey // see luck.go
	f.lastKey = r.job.Key
	explained := k != nil && (k.failures > 0 && !byChance || f.isTroubled(now, r.job.Key))
	if !explained || f.endpoint.pause != nil {
		f.endpoint.fail(now, r.lanePause)
	}
	p := f.endpoint.pause
	if k != nil {
		if k.failures == 0 {
			k.firstEvent = f.events
		}
		if p == nil || k.pause != nil || k.failures == 0 || !f.isGoodKey(r.job.Key) {
			k.fail(now, r.keyPause)
		}
		f.paceKey(now, k, kind, cost)
		k.several = k.several || k.event != 0 && k.job != r.job.Place
		k.failedAt = now
		k.event = f.events
		k.job = r.job.Place
	}
	if p != nil {
		f.retries.trip(now)
	} else if k != nil {
		p = k.pause
	}
	if p != nil && pauses.Pause(p.probes) == pauses.Max { // in a long outage, one probe at a time is enough
		f.retries.pause.lastUntil(now.Add(pauses.Max + 2*candidateWithin))
	}
}

// paceKey adapts the pause of a key that has failed while other jobs succeed.
func (f *Flow) paceKey(now time.Time, k *key, kind Kind, cost time.Duration) {
	if k.pause == nil || f.lastSuccess < k.event {
		return
	}
	if kind != Throttled { // its jobs must be tried to become dead letters
		k.pause.probes = min(k.pause.probes, searchAfter)
	}
	k.pause.lastUntil(now.Add(cost))
}
