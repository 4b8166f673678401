package amqp

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// renewEvery is how often leases are extended. Those of less than half that age are left for the next time.
	renewEvery = queueapi.HoldFor / 5
	// feedStays is how long a feed without work waits for the next get or consumer.
	feedStays = 2 * time.Second
	// turnPause is how long a feed lets other nodes take their share, before it asks again.
	turnPause = 2 * time.Millisecond
	// mostSyncRounds is how many rounds a sync waits while consumers keep taking messages, or takes fail.
	mostSyncRounds = 3
)

var roundBackoff = wait.Backoff{First: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// round is one call to the queue.
type round struct {
	began       time.Time
	settlements []queueapi.Settlement
	demand      queueapi.Demand
	caller      queueapi.Caller // for whom it takes
	gets        int             // it takes for so many of the first gets, and not for consumers
	syncs       int             // so many of the first syncs were there before it

	ahead    bool           // its jobs go to feed.mu.ahead
	returns  int            // as ahead.returns when it was planned
	reserved []*reservation // at the connections of its consumers
}

// pace is what a feed's goroutine knows of its last rounds.
type pace struct {
	drained    bool                              // nothing was left, so the next take waits for Holder.Ready
	leftAt     time.Time                         // when it last got none of the ready jobs, which may be for other nodes
	throttled  map[principal.Principal]time.Time // until when their quotas allow no take for these users
	sweptAt    time.Time                         // when it last called forgetGetters
	idleSince  time.Time
	failures   int
	syncRounds int

	ready    int64 // about how many jobs the last take has left
	jobBytes int   // the average size of the last jobs; 0: there were none yet
	expected int   // bytes that the next take may bring for each consumer
}

// noteTake remembers the size of a take.
func (p *pace) noteTake(r *round, result *queueapi.Round, err error) {
	p.ready = result.Ready
	if jobs := len(result.Jobs); jobs > 0 {
		p.jobBytes, p.expected = max(result.Bytes/jobs, 1), result.Bytes/max(r.demand.Consumers, 1)
	} else if err != nil || p.jobBytes == 0 {
		p.expected = 0
	}
}

func (f *feed) run() {
	defer f.retire()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for p := (pace{idleSince: time.Now(), expected: queueapi.MaxHeldBytes, throttled: map[principal.Principal]time.Time{}}); f.g.running.Err() == nil; {
		began := time.Now() // before the claim is looked at, which a stall can make outdated
		active, look := f.followClaim()
		r, due, next, over := f.plan(&p, active)
		if over {
			return
		}
		if r.began = began; due {
			if !f.carryOut(&p, &r) {
				return
			}
			if p.failures > 0 {
				wait.For(f.g.running, roundBackoff.Pause(p.failures-1))
			}
			continue
		}
		var ready <-chan struct{}
		if r.demand.Most > 0 {
			ready = f.holder.Ready()
		} else {
			f.holder.Rest()
		}
		var timeout <-chan time.Time
		if next = earliest(next, look); !next.IsZero() {
			timer.Reset(time.Until(next))
			timeout = timer.C
		}
		select {
		case <-ready:
			p.drained = false
			wait.For(f.g.running, turnPause-time.Since(p.leftAt))
		case <-f.woken:
		case <-timeout:
		case <-f.g.running.Done():
		}
	}
}

// carryOut does a round. It returns false if the queue is gone.
func (f *feed) carryOut(p *pace, r *round) (exists bool) {
	result, err := f.holder.Round(f.g.running, r.caller, r.settlements, r.demand)
	if r.demand.Most > 0 {
		p.noteTake(r, &result, err)
	}
	if exists = kindOf(err) != queueapi.NotFound; exists {
		f.apply(p, r, &result, err)
	}
	for _, reserved := range r.reserved {
		reserved.release()
	}
	return exists
}

// earliest ignores a time that is zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func (f *feed) retire() {
	f.holder.Rest()
	f.end()
	f.g.mu.Lock()
	defer f.g.mu.Unlock()
	delete(f.g.mu.unchecked, f)
	if f.g.mu.feeds[f.key] == f {
		delete(f.g.mu.feeds, f.key)
	}
}

// plan returns the next round, and whether it is due. If not, next is when to look again, or zero.
// active says that consumers may get messages, and over that the feed is not needed any more.
func (f *feed) plan(p *pace, active bool) (r round, due bool, next time.Time, over bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, now := &f.mu, time.Now()
	if m.claimed = f.claim.held; now.Sub(p.sweptAt) >= feedStays {
		p.sweptAt = now
		f.forgetGetters(now)
	}
	if len(m.consumers)+len(m.held)+len(m.bursts)+len(m.pending)+len(m.gets)+len(m.syncs) > 0 || f.claim.held {
		p.idleSince = now
	} else if len(m.getters) > 0 {
		next = p.sweptAt.Add(feedStays)
	} else if next = p.idleSince.Add(feedStays); !now.Before(next) {
		m.gone = true
	}
	if m.gone {
		return r, false, next, true
	}
	next = earliest(next, f.failDueBursts(now))
	if !m.renewAt.IsZero() && !now.Before(m.renewAt) {
		r.settlements = f.renewals(now)
	}
	if len(m.gets)+len(m.syncs) > 0 || !active {
		f.returnAhead()
	}
	f.deliverAhead(now)
	due = len(m.pending) > 0 && !now.Before(m.settleAt) || len(r.settlements)+len(m.gets)+len(m.syncs) > 0
	switch {
	case len(m.gets) > 0:
		r.caller = m.gets[0].channel.c.caller
		for r.gets < min(len(m.gets), queueapi.MaxHeld) && m.gets[r.gets].channel.c.caller.Principal == r.caller.Principal {
			r.gets++
		}
		r.demand.Most = r.gets
	case active:
		next = earliest(next, p.endThrottles(now))
		next = earliest(next, f.demand(p, &r, due || !p.drained, now))
		f.planAhead(p, &r, due)
		next = earliest(next, m.ahead.deadline())
	}
	if due = due || r.demand.Most > 0 && !p.drained; due {
		r.settlements, r.syncs, m.pending = append(m.pending, r.settlements...), len(m.syncs), nil
	} else if len(m.pending) > 0 {
		next = earliest(next, m.settleAt)
	}
	return r, due, earliest(next, m.renewAt), false
}

// endThrottles forgets the users that may take again, and returns when the next one may, or zero.
func (p *pace) endThrottles(now time.Time) (next time.Time) {
	for user, until := range p.throttled {
		if now.Before(until) {
			next = earliest(next, until)
		} else {
			delete(p.throttled, user)
		}
	}
	return next
}

// demand asks for the room of the consumer whose turn it is, and of the others with its user and priority.
// Rights and quotas are a user's, so one take is for one user. takes says that a round follows if there is
// room. again is when to ask again at the latest, or zero. The caller holds mu.
func (f *feed) demand(p *pace, r *round, takes bool, now time.Time) (again time.Time) {
	d := &r.demand
	reserves := takes && p.expected >= leastReserved && len(f.mu.syncs) == 0 // a sync must not end without a take
	var first *consumer
	for _, k := range f.mu.active() {
		if first != nil && (k.priority != first.priority || d.Consumers == queueapi.MaxHeld) {
			break
		}
		user := k.channel.c.caller.Principal
		if _, waits := p.throttled[user]; waits || first != nil && user != r.caller.Principal {
			continue
		}
		room := k.free()
		if reserves && room > 0 {
			reserved := k.channel.c.reserveBacklog(f, p.expected, now)
			if reserved == nil {
				again = now.Add(reservedFor)
				continue
			}
			r.reserved = append(r.reserved, reserved)
		}
		if first == nil && room > 0 {
			first, r.caller, d.Priority = k, k.channel.c.caller, k.priority
		}
		d.Most, d.Consumers = min(d.Most+room, queueapi.MaxHeld), d.Consumers+min(room, 1)
	}
	return again
}

// renewals returns the leases to extend, and closes the channels that have kept a message for too long.
// The caller holds mu.
func (f *feed) renewals(now time.Time) (all []queueapi.Settlement) {
	ran, ofQueue := f.g.now(), f.g.timeoutOf(f.queue)
	started := f.started()
	for place, h := range f.mu.held {
		timeout := ofQueue
		if k := h.by.consumer; k != nil && k.timeout > 0 {
			timeout = k.timeout
		}
		if ran.Sub(h.delivered) > timeout {
			h.by.channel.fail(errorf(PreconditionFailed, "delivery acknowledgement on channel %d timed out for %s after %v. "+
				"Raise x-consumer-timeout, a policy's consumer-timeout, or amqp.consumer.timeout.ms", h.by.channel.id, f.queue, timeout))
		}
		if now.Sub(h.confirmed) >= renewEvery/2 {
			all = append(all, queueapi.Settlement{Place: place, Verdict: extension(started(h))})
		}
	}
	if f.mu.renewAt = now.Add(renewEvery); len(f.mu.held) == 0 {
		f.mu.renewAt = time.Time{}
	}
	return all
}

// apply takes the result of a round.
func (f *feed) apply(p *pace, r *round, result *queueapi.Round, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, now := &f.mu, time.Now()
	if m.gone {
		return
	}
	f.noteSettled(r, result, now)
	if len(result.Jobs) > 0 && now.Sub(r.began) >= giveUpAfter { // others may have them by now
		for i := range result.Jobs {
			f.toSettle(placeOf(&result.Jobs[i]), queueapi.Return)
		}
		result.Jobs, err = nil, errorf(InternalError, "%s responded too late; try again", f.queue)
	}
	returned := f.handOut(r, result, err, now)
	if p.failures++; err == nil || len(result.Jobs) > 0 {
		p.failures = 0
	}
	switch pause := throttledFor(result.Refused); {
	case r.gets > 0:
		p.drained = false
	case pause > 0:
		p.throttled[r.caller.Principal] = now.Add(pause)
	case result.Refused != nil:
		f.refuse(r.caller, result.Refused)
	case r.demand.Most > 0:
		if p.drained = err == nil && !result.More && !returned; len(result.Jobs) == 0 && result.Ready > 0 {
			p.leftAt = now
		}
	case len(r.settlements) > 0 && r.syncs > 0:
		p.drained = false
	}
	if r.syncs == 0 || len(result.Unsettled) > 0 {
		return
	}
	served := err == nil && r.gets == 0 && !returned && (len(result.Jobs) == 0 || p.drained && len(m.pending) == 0)
	if p.syncRounds++; served || p.syncRounds >= mostSyncRounds {
		for _, done := range m.syncs[:r.syncs] {
			close(done)
		}
		m.syncs, p.syncRounds = slices.Delete(m.syncs, 0, r.syncs), 0
	}
}

// noteSettled notes which leases a round has extended or lost, and repeats what it could not store. The caller holds mu.
func (f *feed) noteSettled(r *round, result *queueapi.Round, now time.Time) {
	failed := map[int32]bool{} // a partition stores all of its settlements, or none
	for _, s := range result.Unsettled {
		if failed[s.Partition] = true; s.Verdict.Extends() {
			f.mu.renewAt = now
		} else {
			f.toSettle(s.Place, s.Verdict)
		}
	}
	for _, place := range result.Lost {
		f.lose(place)
	}
	for _, s := range r.settlements {
		if !s.Verdict.Extends() || failed[s.Partition] {
			continue
		}
		if h, ok := f.mu.held[s.Place]; ok {
			h.confirmed = r.began
			f.mu.held[s.Place] = h
		}
	}
}

// handOut gives the jobs of a round to gets or consumers. It reports whether some have to go back. The caller holds mu.
func (f *feed) handOut(r *round, result *queueapi.Round, err error, now time.Time) (returned bool) {
	if r.ahead {
		return f.keepAhead(r, result.Jobs, now)
	}
	m := &f.mu
	var msg message.Message
	answered, ran := 0, f.g.now()
	for i := range result.Jobs {
		j := f.jobOf(&result.Jobs[i], &msg)
		f.lose(j.place)
		h, noAck := hold{confirmed: r.began, delivered: ran}, false
		if r.gets > 0 {
			get := m.gets[answered]
			answered++
			if h.tag, get.found = get.channel.answerGet(f, f.queue, &j, result.Ready+int64(len(result.Jobs)-i-1), get.noAck); get.found {
				h.by, noAck = get.worker, get.noAck
			}
			get.done <- nil
		} else if !returned { // later ones must not pass one that goes back
			if k, tag := m.offer(&j, &r.caller.Principal); k != nil {
				h.by, h.tag, noAck = k.worker, tag, k.noAck
			}
		}
		if h.by != nil {
			f.noteDelivered(j.place, h, noAck, now)
		} else {
			f.toSettle(j.place, queueapi.Return)
			returned = true
		}
	}
	for ; len(result.Jobs) == 0 && answered < r.gets && (err == nil || ran.After(m.gets[answered].until)); answered++ {
		if result.Refused != nil {
			err = result.Refused
		}
		m.gets[answered].done <- err
	}
	m.gets = slices.Delete(m.gets, 0, answered)
	return returned
}

func placeOf(j *queueapi.Job) queueapi.Place {
	return queueapi.Place{Partition: j.Partition, Offset: j.Offset}
}

// jobOf decodes a record into m.
func (f *feed) jobOf(taken *queueapi.Job, m *message.Message) job {
	m.FromRecord(f.queue.Name, taken.Key, taken.Value, taken.Headers)
	return job{m, placeOf(taken), int(taken.Deliveries)}
}

// noteDelivered notes that a message was sent. The caller holds mu.
func (f *feed) noteDelivered(place queueapi.Place, h hold, noAck bool, now time.Time) {
	if noAck {
		h.by.finished++
		f.toSettle(place, queueapi.Ack)
		return
	}
	h.since = f.g.queues.WallClock().At(now).UnixMilli()
	h.by.begin(now, h.tag)
	f.mu.held[place], f.mu.renewAt = h, earliest(f.mu.renewAt, h.confirmed.Add(renewEvery))
}

// refuse closes the channels of a caller that has lost its right to consume. The caller holds mu.
func (f *feed) refuse(c queueapi.Caller, why error) {
	f.returnAhead()
	for _, k := range f.mu.consumers {
		if k.channel.c.caller == c {
			k.channel.fail(why)
		}
	}
}
