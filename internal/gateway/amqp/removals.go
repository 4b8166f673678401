package amqp

import (
	"context"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// The queue's service counts what a change removes. It cannot know of the things that this gateway does by
// itself: it deletes unused queues, keeps exclusive ones in memory, and routes dead letters.

// wouldRemove is a queueapi.GatewayRemovals.
func (g *Gateway) wouldRemove(ctx context.Context, before, after queueapi.Definitions) (all []queuewire.Removal, _ queueapi.DeadEnds) {
	was := g.current().at(before)
	is := was.at(after)
	keys := slices.Collect(after.ChangedSince(before))
	ofPolicy := slices.ContainsFunc(keys, route.IsPolicyKey)
	deletes := slices.ContainsFunc(keys, func(key string) bool {
		_, stays := after.Get(key)
		return !stays
	})
	ends := queueapi.DeadEnds{Before: was.isDeadEnd, After: is.isDeadEnd}
	if ofPolicy || deletes { // not for each declaration, because it looks at all queues
		for q := range is.Queues() {
			if !q.Exclusive && is.dropsDeadLetters(q) && !was.dropsDeadLetters(was.Queue(q.ID())) {
				ends.Topics = append(ends.Topics, q.Topic)
			}
		}
	}
	if ofPolicy || before.Hold() == cluster.HoldAll && after.Hold() != cluster.HoldAll {
		all = g.ownRemovals(ctx, was, is)
	}
	return all, ends
}

func (v *view) isDeadEnd(name queueapi.Queue) bool {
	e := v.defs.Queue(name)
	if !e.Works() {
		return false
	}
	q := v.Queue(inAMQP(e.FullName()))
	return v.dropsDeadLetters(q) && deadLetterNeed(q).Topic == e.DeadLetterTarget() // an operator may have set another target
}

// dropsDeadLetters reports whether a queue has a dead-letter exchange that passes none of its messages to a queue.
func (v *view) dropsDeadLetters(q *Queue) bool {
	if q == nil || q.Rules.DeadExchange == nil {
		return false
	}
	x := v.Exchange(q.VirtualHost, *q.Rules.DeadExchange)
	switch key := q.Rules.DeadKey; {
	case x == nil:
		return true
	case x.Name == "" && key != nil:
		target := Name{VirtualHost: q.VirtualHost, Name: *key}
		return v.Queue(target) == nil && v.stored(target) == nil
	case key != nil:
		if to := v.Route(x, []string{*key}, nil); !to.ByHeaders {
			return len(to.Queues) == 0
		}
	}
	return x.Name != "" && len(v.Reachable(x)) == 0
}

// ownRemovals counts the messages of unused and of exclusive queues.
func (g *Gateway) ownRemovals(ctx context.Context, was, is *view) (all []queuewire.Removal) {
	var queues []*Queue
	for q := range is.Queues() {
		old := was.Queue(q.ID())
		if old != nil && (isShorter(q, old) || is.deletesUnused(q) && !was.deletesUnused(old)) {
			queues = append(queues, q)
		}
	}
	uses, nodes := g.usesOf(ctx, queues)
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	var mu sync.Mutex
	wait.Each(queues, countedTogether, func(q *Queue) error {
		r := g.removalOf(ctx, is, q, uses[slices.Index(queues, q)])
		r.Unknown = r.Unknown || q.Exclusive && q.Node != g.node && !nodes.answered
		mu.Lock()
		defer mu.Unlock()
		if r.Count > 0 || r.Unknown {
			all = append(all, r)
		}
		return nil
	})
	return all
}

// deletesUnused reports whether a queue is deleted if nobody uses it for some time.
func (v *view) deletesUnused(q *Queue) bool {
	return goesUnused(q) && lifetime(q) > 0 && (q.Exclusive || v.defs.Hold() != cluster.HoldAll)
}

// isShorter reports whether a queue gets less time without use, or an exclusive one less room.
func isShorter(q, old *Queue) bool {
	is, was := q.Rules, old.Rules
	lower := func(is, was int64) bool { return is >= 0 && (was < 0 || is < was) }
	lessRoom := lower(is.MaxLength, was.MaxLength) || lower(is.MaxBytes, was.MaxBytes) || was.Overflow != route.DropHead
	return lower(int64(is.Expires), int64(was.Expires)) || q.Exclusive && is.Overflow == route.DropHead && lessRoom
}

func (g *Gateway) removalOf(ctx context.Context, v *view, q *Queue, u use) queuewire.Removal {
	name := aclOf(q.ID())
	r := queuewire.Removal{Topic: name.Topic, Group: name.Group, UpTo: true, Causes: []string{"deletion of an unused queue"}}
	unused := v.deletesUnused(q) && u.consumers == 0 && u.idle >= lifetime(q)-queueapi.Soon
	switch stored := v.stored(q.ID()); {
	case unused && q.Exclusive:
		r.Count = u.ready + u.unacknowledged
	case unused && stored != nil && !stored.IsStream():
		name = fanfoldQueue(stored)
		n, err := g.queues.Count(ctx, queueapi.Itself(""), name)
		r.Topic, r.Group = name.Topic, name.Group
		r.Count = n.Ready + n.Delayed + n.Blocked + n.Locked
		r.Unknown = err != nil && kindOf(err) != queueapi.NotFound
	case q.Exclusive && q.Rules.Overflow == route.DropHead:
		r.Causes = []string{"length limit"}
		r.UpTo = q.Rules.MaxBytes >= 0
		if r.UpTo {
			r.Count = u.ready
		} else if q.Rules.MaxLength >= 0 {
			r.Count = max(0, u.ready-q.Rules.MaxLength)
		}
		if q.Rules.DeadExchange != nil && !v.dropsDeadLetters(q) {
			r.DeadLetters = r.Count
		}
	}
	return r
}
