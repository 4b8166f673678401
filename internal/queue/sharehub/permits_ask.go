package sharehub

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/sorted"
	"github.com/fanfold/fanfold/protocol"
)

const (
	// reportEvery is how often a partition that has permits reports to the limiter. It gives back
	// those that it has not used for that long.
	reportEvery = 50 * time.Millisecond
	// takeWithin is how long a take may need to arrive after the answer of a watch.
	takeWithin = 250 * time.Millisecond
	// longestLinger bounds limiter.Request.Linger, so that a crash does not stop a queue with a long
	// lock duration for hours.
	longestLinger = 30 * time.Second
	// undecidedWait is how long a take waits for the limiter, even if it is not a long poll.
	undecidedWait = time.Second
)

// askPermits sends a request to the limiter if one is due. The caller holds mu.
func (p *Partition) askPermits(l *permits) {
	l.unstarted = append(l.unstarted, p.mu.share.TakeUnstarted()...)
	l.due = l.due || len(l.unstarted) > 0
	if l.asking || !l.due && !l.changed {
		return
	}
	now := p.hub.now()
	if !l.due && now.Before(l.nextReport()) {
		return
	}
	if !p.mu.share.CountRunning(l.count) {
		p.follow() // reading finds the keys of the jobs that run
		return
	}
	l.number++
	r := &limiter.Request{
		Group: p.key.Group, Holder: limiter.Holder{Topic: p.key.Topic, Partition: p.key.Partition, Session: p.session},
		Epoch: p.epoch, Number: l.number, Limits: l.limits, Linger: min(p.mu.config.LockDuration, longestLinger),
	}
	if l.stored && (p.leaving.Load() > 0 || p.hub.stopping.Load()) {
		r.Linger, l.until = 0, time.Time{}
	}
	l.now, l.queue.running = now, p.mu.share.Running()
	p.reportRefunds(l, r)
	l.report(r, limiter.WholeQueue, &l.queue)
	for key, k := range l.keys {
		if !l.report(r, key, k) {
			delete(l.keys, key)
		}
	}
	if now.Sub(l.asked) >= reportEvery {
		l.ahead /= 2
	}
	l.short = false
	l.asking, l.asked, l.due, l.changed, l.locked = true, now, false, false, l.queue.running
	p.hub.wg.Go(func() {
		grants, err := p.hub.cfg.Limiter.Ask(p.ctx, r)
		p.granted(r, grants, err)
	})
}

// nextReport returns when changes are reported, unless a request is due before.
func (l *permits) nextReport() time.Time {
	if next := l.asked.Add(reportEvery); next.After(l.promised) {
		return next
	}
	return l.promised
}

// report adds a key's usage and demand to a request, and gives back unused permits. It returns false if the key no
// longer needs to be tracked.
func (l *permits) report(r *limiter.Request, key uint64, k *permit) (added bool) {
	limit := l.limits.Of(key)
	if !limit.On() {
		k.want = 0
	}
	if !l.now.Before(l.until) || k.want == 0 && l.now.Sub(k.used) >= reportEvery {
		k.slots, k.starts = 0, 0
	}
	u := limiter.Use{Key: key, Started: k.started, Slots: k.slots, Starts: k.starts, Waits: k.want > 0}
	// A fetch ends as soon as the permits of the queue or of one key run out. So a request for any of them also tops up
	// the few permits that the others have left over. Otherwise each remainder would cut one more fetch short.
	topUp := (l.wanted > 0 || l.queue.want > 0) && l.spare(k, limit) > 0 || l.short && k.slots > 0
	if limit.Concurrency > 0 {
		u.Running = k.running
		if u.Waits {
			u.WantSlots = k.running + k.want
		} else if topUp {
			u.WantSlots = k.running + l.demand
		}
	}
	if limit.Rate > 0 && (u.Waits || k.starts > 0 || l.now.Sub(k.used) < reportEvery && r.Linger > 0) {
		u.WantStarts = max(k.want, 3*k.started) // enough until the answer to the next report
		if k.started > 0 || topUp {
			u.WantStarts = max(u.WantStarts, l.demand) // and for a full fetch
		}
	}
	if k.started = 0; u == (limiter.Use{Key: key}) {
		return k.running > 0
	}
	r.Uses = append(r.Uses, u)
	return true
}

// granted applies the limiter's response.
func (p *Partition) granted(r *limiter.Request, grants []limiter.Grant, err error) {
	p.mu.Lock()
	defer p.unlock()
	l := p.mu.permits
	l.asking, l.now = false, p.hub.now()
	p.decided()
	switch {
	case p.usable() != nil:
		return
	case errors.Is(err, kerr.FencedLeaderEpoch):
		p.discard(err)
		return
	case err != nil:
		p.discard(protocol.Errorf(kerr.KafkaStorageError, "the limits of the share group cannot be reached: %v", err))
		return
	case r.Limits != l.limits:
		l.awaited = 0
		return // the next request is due
	}
	l.until = l.asked.Add(limiter.Validity)
	if r.Number == l.awaited {
		l.awaited = 0
		l.answered = l.now
	}
	for i, g := range grants {
		u := &r.Uses[i]
		k := l.of(u.Key)
		if g.Slots > u.Slots || g.Starts > u.Starts {
			k.used = l.now
		}
		k.slots, k.starts = g.Slots, max(0, g.Starts-k.started)
		l.changed = l.changed || max(g.Slots, g.Starts, u.Slots, u.Starts) > 0
		if u.Waits {
			k.capped = g.Slots < u.WantSlots || g.Starts < u.WantStarts
			p.endWait(u.Key, k, g)
			p.mu.flow.addAnswer(u.Key, g)
		}
	}
	l.queue.want = 0 // fetches that are still waiting set it again
}

// endWait applies the grant for a key that a fetch is waiting for. The caller holds mu.
func (p *Partition) endWait(key uint64, k *permit, g limiter.Grant) {
	l, s := p.mu.permits, p.mu.share
	k.want = 0
	if key == limiter.WholeQueue {
		l.retry = time.Time{}
		if g.Wait > 0 {
			l.retry, l.byRate = l.now.Add(g.Wait), g.Rate
		}
		return
	}
	l.wanted--
	if g.Wait == 0 {
		l.resume = append(l.resume, key)
		return
	}
	if !s.KeyHeld(key) {
		l.ahead = min(l.ahead+2, maxKeysAsked) // many more keys may be at their limits
	}
	s.HoldKey(key)
	sorted.Tree(l.refused).Set(refusal{l.now.Sub(l.began) + g.Wait, key})
}

// deadline returns when the permits need a tick, or at if that is earlier. ok says whether at is set.
func (l *permits) deadline(now, at time.Time, ok bool) (time.Time, bool) {
	earliest := func(t time.Time) {
		if !ok || t.Before(at) {
			at, ok = t, true
		}
	}
	if l.changed && !l.asking {
		earliest(now.Add(max(l.nextReport().Sub(now), time.Millisecond)))
	}
	if l.retry.After(l.now) {
		earliest(l.retry)
	}
	if r, some := sorted.Tree(l.refused).Min(); some {
		earliest(l.began.Add(r.until))
	}
	return at, ok
}

// decided wakes the takes that wait for an answer of the limiter. The caller holds mu.
func (p *Partition) decided() {
	if p.mu.decision != nil {
		close(p.mu.decision)
		p.mu.decision = nil
	}
}

// nextDecision returns a channel that decided closes. The caller holds mu.
func (p *Partition) nextDecision() <-chan struct{} {
	if p.mu.decision == nil {
		p.mu.decision = make(chan struct{})
	}
	return p.mu.decision
}

// awaitDecision waits for an answer of the limiter, and reports whether one has come before end.
func (p *Partition) awaitDecision(ctx context.Context, decision <-chan struct{}, end time.Time) bool {
	timer := time.NewTimer(time.Until(end))
	defer timer.Stop()
	select {
	case <-decision:
		return time.Now().Before(end)
	case <-p.ctx.Done():
		return true // the caller finds out why
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// awaitLimiter waits until done returns true. done is called with mu held, at first and after each
// answer of the limiter.
func (p *Partition) awaitLimiter(ctx context.Context, done func() bool) error {
	for {
		p.mu.Lock()
		if err := p.usable(); err != nil || done() {
			p.unlock()
			return err
		}
		decision := p.nextDecision()
		p.unlock()
		select {
		case <-decision:
		case <-p.ctx.Done():
		case <-ctx.Done():
			return errors.New("the node that decides on the group's limits and duplicates is not responding")
		}
	}
}

// Report tells the limiter which permits the partition uses, and returns when it has answered.
func (p *Partition) Report(ctx context.Context) error { return p.report(ctx, false) }

// report is like Report. stored says that all locks are stored for the next leader.
func (p *Partition) report(ctx context.Context, stored bool) error {
	if err := p.await(ctx); err != nil {
		return err
	}
	number := int64(0)
	return p.awaitLimiter(ctx, func() bool {
		l := p.mu.permits
		if l != nil && number == 0 {
			number, l.due, l.stored = l.number+1, true, l.stored || stored
		}
		return l == nil || l.number > number || l.number == number && !l.asking
	})
}

// limiterSlow is how long the limiter may take before View says that jobs wait for it.
const limiterSlow = 3 * time.Second

// limiterSilent reports whether jobs have been waiting for the limiter's answer for long. The caller
// holds mu.
func (p *Partition) limiterSilent() bool {
	l, c, now := p.mu.permits, &p.mu.claims, p.hub.now()
	return l != nil && l.asking && now.Sub(l.asked) > limiterSlow || !c.asked.IsZero() && now.Sub(c.asked) > limiterSlow
}
