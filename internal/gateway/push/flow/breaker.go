package flow

import (
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// The bounds of breaker.patience.
	leastPatience = 3
	mostPatience  = 1000
	// limitedFor is how long the success of a retry is taken as a sign that the endpoint limits its requests.
	limitedFor = 5 * time.Minute
	// waryFor is how many successes such an endpoint must have after a pause before it gets more requests at a time.
	waryFor = 8
	// mostFollowed is the longest Retry-After that may hold up other jobs than its own.
	mostFollowed = 2 * time.Minute
	// againWithin tells a limit, at which pauses follow each other, from an outage.
	againWithin = 5 * time.Second
)

// pauses are the times between the probes of a breaker.
var pauses = wait.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}

// breaker is a circuit breaker for some of the jobs. The zero value lets all pass.
//
// Failures among successes have two causes, which ask for the opposite. If the endpoint limits its requests, it should
// get fewer. If some jobs are bad, the next ones should follow at once. Retries tell them apart, because they succeed
// only in the first case. So a breaker grows more patient as long as no retry succeeds.
type breaker struct {
	failures    int // since the last success
	patience    int // so many failures trip it; 0: leastPatience
	wary        int // for so many more successes, one failure trips it
	recoveredAt time.Time
	reopenedAt  time.Time     // the end of the last pause
	lastPause   time.Duration // how long it took

	open   int // requests that have passed it, and have not ended
	window int // the most of them; 0: no limit of its own

	pause *pause // nil unless it has tripped
	line  line   // of the jobs that it skips
}

// pause is the state of a breaker that has tripped.
type pause struct {
	again   bool // it has come soon after another one, so the endpoint gets its requests back one by one
	began   time.Time
	until   time.Time // of the next probe
	probes  int       // that have failed
	probing time.Time // when the open probe began; zero: there is none
	search  search    // for the next probe
}

func (b *breaker) isLimited(now time.Time) bool { return now.Sub(b.recoveredAt) < limitedFor }

// room returns how many more requests fit into the window, up to most.
func (b *breaker) room(most int) int {
	if b.window == 0 {
		return most
	}
	return max(0, min(most, b.window-b.open))
}

// wait returns how long a job must wait, or 0 if it may pass.
func (b *breaker) wait(now time.Time, job Place) time.Duration {
	p := b.pause
	switch {
	case p == nil && b.room(1) > 0:
		return 0
	case p == nil:
		return leastDelay
	case !p.probing.IsZero() && now.Before(p.until): // the longer a probe has taken, the longer it will take
		return max(leastDelay, now.Sub(p.probing))
	case p.search.wantsOther(job) && now.Before(p.until.Add(candidateWithin)):
		return max(p.until.Sub(now), 0) + leastDelay
	}
	return max(p.until.Sub(now), 0)
}

// pass notes a request. If that is a probe, it returns the pause.
func (b *breaker) pass(now time.Time, job Place, longest time.Duration) *pause {
	b.open++
	p := b.pause
	if p != nil {
		p.probing = now
		p.until = now.Add(longest)
		p.search.restart(job)
	}
	return p
}

// fail notes a failure. probeOf is what pass has returned. Requests that fail together lengthen a pause only once.
func (b *breaker) fail(now time.Time, probeOf *pause) {
	b.failures++
	switch p := b.pause; {
	case p == nil && b.wary == 0 && b.failures < max(b.patience, leastPatience):
		return
	case p == nil:
		b.trip(now)
	case p == probeOf:
		p.probes++
		p.probing = time.Time{}
		p.until = now.Add(b.gap(now, p.probes))
	}
	b.window = max(1, b.open) // the endpoint has not refused these
}

// gap returns the time until the next probe. At a limit, a pause will take about as long as the last one did.
func (b *breaker) gap(now time.Time, probes int) time.Duration {
	if !b.isLimited(now) {
		return pauses.Pause(probes)
	}
	usual := min(b.lastPause/3, time.Second)
	return max(usual, pauses.Pause(probes-searchIfLimited+1))
}

// follow has a pause end at Retry-After, once that is probably about all of the breaker's jobs. Some limits count
// refused requests too, so probes would keep them shut. It reports whether it has done so.
func (b *breaker) follow(now time.Time, retryAfter time.Duration) bool {
	p := b.pause
	if p == nil || retryAfter == 0 || retryAfter > mostFollowed {
		return false
	}
	switch ready := now.Add(max(retryAfter, leastDelay)); {
	case p.probes >= searchIfLimited:
		p.lastUntil(ready)
	case p.again && b.isLimited(now):
		p.until = ready
	default:
		return false
	}
	return true
}

func (b *breaker) trip(now time.Time) {
	if b.pause != nil {
		return
	}
	b.pause = &pause{again: now.Sub(b.reopenedAt) < againWithin || b.window > 0, began: now, until: now.Add(b.gap(now, 0))}
	b.window = max(1, b.open)
	if b.wary == 0 && b.pause.again && b.isLimited(now) {
		b.wary = waryFor
	}
}

// answered ends the pause, and widens the window towards most.
func (b *breaker) answered(now time.Time, most int) {
	if b.pause != nil {
		b.lastPause = now.Sub(b.pause.began)
		b.reopenedAt = now
		if !b.pause.again {
			b.window = 0
		}
	}
	b.pause = nil
	b.failures = 0
	switch {
	case b.wary > 0:
		b.wary--
	case b.window >= most:
		b.window = 0
	case b.window > 0:
		b.window++
	}
}

// learn adapts the patience to a success, before answered.
func (b *breaker) learn(now time.Time, ofRetry bool) {
	patience := max(b.patience, leastPatience)
	switch {
	case ofRetry:
		b.recoveredAt = now
		patience = leastPatience
	case b.pause != nil && b.pause.search.found && !b.isLimited(now): // there is a long row of bad jobs to get through
		patience *= 8
	case b.failures == 0:
		patience -= patience / 16
	case b.pause == nil || !b.isLimited(now):
		patience++
	}
	b.patience = min(patience, mostPatience)
}
