package amqp

import (
	"context"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// The queue's service counts what a change removes. It cannot know of the two things that this gateway does by
// itself: it deletes unused queues, and it keeps exclusive ones in memory.

// wouldRemove is a queueapi.GatewayRemovals.
func (g *Gateway) wouldRemove(ctx context.Context, before, after queueapi.Definitions) (all []queuewire.Removal) {
	resumes := before.Hold() == cluster.HoldAll && after.Hold() != cluster.HoldAll
	if !resumes && !slices.ContainsFunc(slices.Collect(after.ChangedSince(before)), route.IsPolicyKey) {
		return nil
	}
	was := g.current().at(before)
	is := was.at(after)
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
		if q.Rules.DeadExchange != nil {
			r.DeadLetters = r.Count
		}
	}
	return r
}
