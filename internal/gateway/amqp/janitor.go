package amqp

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/wait"
)

// follow ends the consumers of queues that were deleted elsewhere, and tells feeds and the janitor that
// the metadata has changed.
func (g *Gateway) follow() {
	for last := g.queues.Definitions(); ; {
		changed := g.queues.Changed()
		if v := g.current(); v.defs != last {
			for key := range v.defs.ChangedSince(last) {
				if name, ok := route.QueueOfKey(key); ok {
					g.checkExclusive(name)
				}
			}
			g.mu.Lock()
			feeds := slices.Collect(maps.Values(g.mu.feeds))
			g.mu.Unlock()
			for _, f := range feeds {
				f.metadataChanged(g.current())
			}
			last = v.defs
			signal(g.tidy)
		}
		select {
		case <-changed:
		case <-g.open.Done():
			return
		}
	}
}

const (
	// orphanFor is how long an auto-delete queue stays whose consumers have gone with their node.
	orphanFor = time.Minute
	// tidyPause is the least time between two rounds of the janitor, and tidyAgain the time after a failure.
	tidyPause = 50 * time.Millisecond
	tidyAgain = time.Second
)

// janitor deletes queues that have expired, and what could not be deleted at its time. It sleeps while
// there is nothing of the kind.
func (g *Gateway) janitor() {
	var others []int32
	for wait.For(g.open, tidyPause) {
		// Consumers that have gone with their node get time to come back to another one.
		now := g.queues.OtherNodes()
		lost := slices.ContainsFunc(others, func(node int32) bool { return !slices.Contains(now, node) })
		others = now
		next := g.expire(g.open, lost)
		if removed := g.removeLeftovers(g.open); !g.deleteUnbound(g.open) || !removed {
			next = tidyAgain
		}
		if next >= 0 {
			wait.OrWake(g.open, next, g.tidy)
			continue
		}
		select {
		case <-g.tidy:
		case <-g.open.Done():
		}
	}
}

// lifetime returns how long a queue stays without being used.
func lifetime(q *Queue) time.Duration {
	if q.Consumed && (q.Rules.Expires < 0 || q.Rules.Expires > orphanFor) {
		return orphanFor
	}
	return q.Rules.Expires
}

// goesUnused reports whether a queue is deleted after some time without use.
func goesUnused(q *Queue) bool { return q.Rules.Expires > 0 || q.AutoDelete && !q.Exclusive }

// touch notes that a queue is used.
func (g *Gateway) touch(q *Queue) {
	if goesUnused(q) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.mu.used[q.ID()] = time.Now()
	}
}

// expire deletes the queues whose time is over, and returns when to look again, or -1. renew starts all times anew.
func (g *Gateway) expire(ctx context.Context, renew bool) (next time.Duration) {
	due, next := g.dueQueues(renew)
	if len(due) == 0 {
		return next
	}
	uses, all := g.usesOf(ctx, due)
	for i, q := range due {
		switch u := uses[i]; {
		case u.consumers > 0:
			g.touch(q)
		case u.idle < lifetime(q):
			g.mu.Lock()
			if at := time.Now().Add(-u.idle); at.After(g.mu.used[q.ID()]) {
				g.mu.used[q.ID()] = at
			}
			g.mu.Unlock()
		case q.Exclusive || all.answered && all.first && !g.owesDeadLetters(ctx, q, u.idle-lifetime(q)):
			unlock := g.lockName(q.ID())
			if now := g.current().Queue(q.ID()); now != nil && now.Version == q.Version {
				g.removeUnused(ctx, q, lifetime(q))
			}
			unlock()
		}
	}
	if due, next = g.dueQueues(false); len(due) > 0 && (next < 0 || next > tidyAgain) {
		return tidyAgain
	}
	return next
}

// owesDeadLetters reports whether a stored queue whose time is over must stay for its messages. In a delay
// queue they expire before the queue does, but a burst or a failover can make them late. Dead letters keep
// it until they are routed. Other messages keep it for orphanFor at most, because new ones may go on coming.
func (g *Gateway) owesDeadLetters(ctx context.Context, q *Queue, overdue time.Duration) bool {
	if q.Rules.DeadExchange == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	n, err := g.queues.Count(ctx, declarerOf(q), fanfoldQueue(q))
	delays := q.Rules.TTL >= 0 && q.Rules.TTL < q.Rules.Expires
	return n.Dead > 0 || overdue < orphanFor && (err != nil || delays && n.Ready > 0)
}

// dueQueues returns the queues that this node has not used for their lifetime, and when the next one is due, or -1.
func (g *Gateway) dueQueues(renew bool) (due []*Queue, next time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	v, now, next := g.current(), time.Now(), time.Duration(-1)
	maps.DeleteFunc(g.mu.used, func(name route.Name, _ time.Time) bool { return v.Queue(name) == nil })
	for q := range v.Expiring() {
		if q.Exclusive && g.mu.exclusive[q.ID()] == nil || !q.Exclusive && v.topicOf(q.Topic) == nil {
			continue
		}
		if _, known := g.mu.used[q.ID()]; !known || renew && !q.Exclusive {
			g.mu.used[q.ID()] = now
		}
		if left := lifetime(q) - now.Sub(g.mu.used[q.ID()]); left <= 0 {
			due = append(due, q)
		} else if next < 0 || left < next {
			next = left
		}
	}
	return due, next
}
