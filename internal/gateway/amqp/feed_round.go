package amqp

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/message"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// renewEvery is how often leases are extended. One is at most twice as old then.
	renewEvery = front.HoldFor / 5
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
	settlements []front.Settlement
	demand      front.Demand
	caller      front.Caller // for whom it takes
	gets        int          // it takes for so many of the first gets, and not for consumers
	syncs       int          // so many of the first syncs were there before it
}

// pace is what a feed's goroutine knows of its last rounds.
type pace struct {
	drained    bool      // nothing was left, so the next take waits for Holder.Ready
	leftAt     time.Time // when it last got none of the ready jobs, which may be for other nodes
	notBefore  time.Time // a quota allows no take for consumers until then
	idleSince  time.Time
	failures   int
	syncRounds int
}

func (f *feed) run() {
	defer f.retire()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for p := (pace{idleSince: time.Now()}); f.g.running.Err() == nil; {
		active, look := f.followClaim()
		r, due, next, over := f.plan(&p, active)
		if over {
			return
		}
		if due {
			result, err := f.holder.Round(f.g.running, r.caller, r.settlements, r.demand)
			if kindOf(err) == front.NotFound {
				return
			}
			if f.apply(&p, &r, &result, err); p.failures > 0 {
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
	if f.g.mu.feeds[f.topic] == f {
		delete(f.g.mu.feeds, f.topic)
	}
}

// plan returns the next round, and whether it is due. If not, next is when to look again, or zero.
// active says that consumers may get messages, and over that the feed is not needed any more.
func (f *feed) plan(p *pace, active bool) (r round, due bool, next time.Time, over bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, now := &f.mu, time.Now()
	if len(m.consumers)+len(m.held)+len(m.pending)+len(m.gets)+len(m.syncs) > 0 || f.claim.held {
		p.idleSince = now
	} else if next = p.idleSince.Add(feedStays); !now.Before(next) {
		m.gone = true
	}
	if m.gone {
		return r, false, next, true
	}
	if !m.renewAt.IsZero() && !now.Before(m.renewAt) {
		r.settlements = f.renewals(now)
	}
	switch {
	case len(m.gets) > 0:
		r.caller = m.gets[0].channel.c.caller
		for r.gets < min(len(m.gets), front.MaxHeld) && m.gets[r.gets].channel.c.caller.Principal == r.caller.Principal {
			r.gets++
		}
		r.demand.Most = r.gets
	case now.Before(p.notBefore):
		next = earliest(next, p.notBefore)
	case active:
		r.caller, r.demand = f.demand()
	}
	settle := len(m.pending) > 0 && !now.Before(m.settleAt)
	if due = settle || len(r.settlements)+len(m.gets)+len(m.syncs) > 0 || r.demand.Most > 0 && !p.drained; due {
		r.settlements, r.syncs, m.pending = append(m.pending, r.settlements...), len(m.syncs), nil
	} else if len(m.pending) > 0 {
		next = earliest(next, m.settleAt)
	}
	return r, due, earliest(next, m.renewAt), false
}

// demand returns the room of the consumer whose turn it is, and of the others with its user and priority.
// Rights and quotas are a user's, so one take is for one user. The caller holds mu.
func (f *feed) demand() (c front.Caller, d front.Demand) {
	var first *consumer
	for _, k := range f.mu.active() {
		if first != nil && (k.priority != first.priority || d.Consumers == front.MaxHeld) {
			break
		}
		if first != nil && k.channel.c.caller.Principal != c.Principal {
			continue
		}
		room := k.free()
		if first == nil && room > 0 {
			first, c, d.Priority = k, k.channel.c.caller, k.priority
		}
		d.Most, d.Consumers = min(d.Most+room, front.MaxHeld), d.Consumers+min(room, 1)
	}
	return c, d
}

// renewals returns the leases to extend, and closes the channels that have kept a message for too long.
// The caller holds mu.
func (f *feed) renewals(now time.Time) (all []front.Settlement) {
	for place, h := range f.mu.held {
		if now.After(h.deadline) {
			h.channel.fail(errorf(PreconditionFailed, "delivery acknowledgement on channel %d timed out for %s. "+
				"The time can be set with x-consumer-timeout; the default is 30 minutes", h.channel.id, f.queue))
		}
		if now.Sub(h.extended) >= renewEvery {
			h.extended = now
			f.mu.held[place], all = h, append(all, front.Settlement{Place: place, Verdict: front.Extend})
		}
	}
	if f.mu.renewAt = now.Add(renewEvery); len(f.mu.held) == 0 {
		f.mu.renewAt = time.Time{}
	}
	return all
}

// apply takes the result of a round.
func (f *feed) apply(p *pace, r *round, result *front.Round, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, now := &f.mu, time.Now()
	if m.gone {
		return
	}
	for _, s := range result.Unsettled {
		if s.Verdict != front.Extend {
			f.toSettle(s.Place, s.Verdict)
		} else if h, ok := m.held[s.Place]; ok {
			h.extended = time.Time{}
			m.held[s.Place], m.renewAt = h, now
		}
	}
	for _, place := range result.Lost {
		f.lose(place)
	}
	returned := f.handOut(r, result, err, now)
	if p.failures++; err == nil || len(result.Jobs) > 0 {
		p.failures = 0
	}
	switch pause := throttledFor(result.Refused); {
	case r.gets > 0:
		p.drained = false
	case pause > 0:
		p.notBefore = now.Add(pause)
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

// handOut gives the jobs of a round to gets or consumers. It reports whether some have to go back. The caller holds mu.
func (f *feed) handOut(r *round, result *front.Round, err error, now time.Time) (returned bool) {
	m := &f.mu
	var msg message.Message
	answered := 0
	for i := range result.Jobs {
		taken := &result.Jobs[i]
		msg.FromRecord(f.queue.Name, taken.Key, taken.Value, taken.Headers)
		j := &job{&msg, front.Place{Partition: taken.Partition, Offset: taken.Offset}, int(taken.Deliveries)}
		f.lose(j.place)
		h, noAck := hold{extended: now}, false
		if r.gets > 0 {
			get := m.gets[answered]
			answered++
			if h.tag, get.found = get.channel.answerGet(f, f.queue, j, result.Ready+int64(len(result.Jobs)-i-1), get.noAck); get.found {
				h.channel, h.deadline, noAck = get.channel, now.Add(timeoutOf(f.queue)), get.noAck
			}
			get.done <- nil
		} else if !returned { // later ones must not pass one that goes back
			if k, tag := m.offer(j, &r.caller.Principal); k != nil {
				h.channel, h.tag, h.deadline, noAck = k.channel, tag, now.Add(k.timeout), k.noAck
			}
		}
		switch {
		case h.channel == nil:
			f.toSettle(j.place, front.Return)
			returned = true
		case noAck:
			f.toSettle(j.place, front.Ack)
		default:
			m.held[j.place], m.renewAt = h, earliest(m.renewAt, now.Add(renewEvery))
		}
	}
	for ; len(result.Jobs) == 0 && answered < r.gets && (err == nil || now.After(m.gets[answered].until)); answered++ {
		if result.Refused != nil {
			err = result.Refused
		}
		m.gets[answered].done <- err
	}
	m.gets = slices.Delete(m.gets, 0, answered)
	return returned
}

// lose tells a channel that has a message that its lease has run out. The caller holds mu.
func (f *feed) lose(place front.Place) {
	if h, ok := f.mu.held[place]; ok {
		delete(f.mu.held, place)
		h.channel.fail(errorf(PreconditionFailed, "delivery %d on channel %d is not this client's any more: its node could not reach %s for %v, or an operator has removed it",
			h.tag, h.channel.id, f.queue, front.HoldFor))
	}
}

// refuse closes the channels of a caller that has lost its right to consume. The caller holds mu.
func (f *feed) refuse(c front.Caller, why error) {
	for _, k := range f.mu.consumers {
		if k.channel.c.caller == c {
			k.channel.fail(why)
		}
	}
}
