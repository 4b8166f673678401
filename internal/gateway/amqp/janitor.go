package amqp

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/sorted"
	"github.com/fanfold/fanfold/internal/wait"
)

// follow ends the consumers of queues that were deleted elsewhere, and tells feeds and the janitor that
// the metadata has changed.
func (g *Gateway) follow() {
	for last := g.queues.Definitions(); ; {
		changed := g.queues.Changed()
		now := g.checkNewFeeds()
		for key := range now.ChangedSince(last) {
			if name, ok := route.QueueOfKey(key); ok {
				g.checkExclusive(name)
			} else if of, ok := feedOfClaim(key); ok {
				if f := g.feedAt(of); f != nil {
					f.wake()
				}
			}
		}
		for _, e := range now.GoneSince(last) {
			if f := g.feedAt(feedKeyOf(e)); f != nil {
				f.endIfDeleted()
			}
		}
		if now != last {
			signal(g.tidy)
		}
		last = now
		select {
		case <-changed:
		case <-g.open.Done():
			return
		}
	}
}

// checkNewFeeds returns definitions from which on GoneSince reports the queues of all feeds but the unchecked ones.
func (g *Gateway) checkNewFeeds() queueapi.Definitions {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.queues.Definitions()
	for f := range g.mu.unchecked {
		if e := now.Current(f.queue.Entry); !e.Works() {
			f.end()
		} else if e.Version != 0 {
			delete(g.mu.unchecked, f)
		}
	}
	return now
}

const (
	// orphanFor is how long an auto-delete queue stays whose consumers have gone with their node.
	orphanFor = time.Minute
	// tidyPause is the least time between two rounds of the janitor, and tidyAgain the time after a failure.
	tidyPause = 50 * time.Millisecond
	tidyAgain = time.Second
)

// janitor deletes queues that have expired, and what could not be deleted at its time. It also passes
// policies on to queues. It sleeps while there is nothing of the kind.
func (g *Gateway) janitor() {
	plan, policies := newExpiries(), &following{}
	for wait.For(g.open, tidyPause) {
		followed := g.followPolicies(policies)
		g.planExpiries(plan)
		next := g.expire(g.open, plan)
		if removed := g.removeLeftovers(g.open); !g.deleteUnbound(g.open) || !removed || !followed && (next < 0 || next > tidyAgain) {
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
	if goesUnused(g.latest(q)) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if _, known := g.mu.used[q.ID()]; !known {
			g.mu.firstUsed = append(g.mu.firstUsed, q.ID())
			signal(g.tidy)
		}
		g.mu.used[q.ID()] = g.now()
	}
}

// expire deletes the queues whose time is over, and returns when to look again, or -1.
func (g *Gateway) expire(ctx context.Context, plan *expiries) (next time.Duration) {
	due := g.dueQueues(plan)
	uses, all := g.usesOf(ctx, due)
	decides := all.answered && all.first
	for i, q := range due {
		again := tidyAgain
		switch u := uses[i]; {
		case u.consumers > 0:
			g.touch(q)
			again = lifetime(q)
		case !q.Exclusive && g.queues.Definitions().Hold() == cluster.HoldAll:
			again = max(lifetime(q), tidyAgain)
		case u.idle < lifetime(q):
			again = lifetime(q) - u.idle
			g.mu.Lock()
			if at := g.now().Add(-u.idle); at.After(g.mu.used[q.ID()]) {
				g.mu.used[q.ID()] = at
			}
			g.mu.Unlock()
		case q.Exclusive || decides && !g.owesDeadLetters(ctx, q, u.idle-lifetime(q)):
			g.removeUnused(ctx, q, lifetime(q))
		}
		plan.set(q.ID(), g.now().Add(again))
	}
	if first, ok := sorted.Tree(plan.byTime).Min(); ok {
		return max(0, first.at.Sub(g.now()))
	}
	return -1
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
