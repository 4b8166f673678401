package amqp

import (
	"cmp"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/sorted"
)

// expiries says when the janitor looks at each queue that can expire. So a round costs as much as has
// changed or is due, however many queues there are. Only the janitor uses it.
type expiries struct {
	seen   queueapi.Definitions
	byName map[route.Name]time.Time
	byTime *sorted.TreeField[expiry]
}

type expiry struct {
	at   time.Time
	name route.Name
}

func newExpiries() *expiries {
	return &expiries{byName: map[route.Name]time.Time{}, byTime: sorted.NewTree(func(a, b expiry) bool {
		return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.name.Name, b.name.Name), cmp.Compare(a.name.VirtualHost, b.name.VirtualHost)) < 0
	})}
}

func (e *expiries) set(name route.Name, at time.Time) {
	e.remove(name)
	e.byName[name] = at
	sorted.Tree(e.byTime).Set(expiry{at, name})
}

func (e *expiries) remove(name route.Name) {
	sorted.Tree(e.byTime).Delete(expiry{e.byName[name], name})
	delete(e.byName, name)
}

// planExpiries follows the queues that were declared or deleted.
func (g *Gateway) planExpiries(plan *expiries) {
	g.mu.Lock()
	defer g.mu.Unlock()
	v, now, names := g.current(), g.now(), g.mu.firstUsed
	for key := range v.defs.ChangedSince(plan.seen) {
		if name, ok := route.QueueOfKey(key); ok {
			names = append(names, name)
		}
	}
	plan.seen, g.mu.firstUsed = v.defs, nil
	for _, name := range names {
		plan.remove(name)
		if q := v.Queue(name); q == nil || !goesUnused(q) || q.Exclusive && q.Node != g.node {
			delete(g.mu.used, name)
		} else if lifetime(q) > 0 {
			g.mu.used[name] = now
			plan.set(name, now.Add(lifetime(q)))
		}
	}
}

// dueQueues takes from the plan the queues that this node has not used for their lifetime.
func (g *Gateway) dueQueues(plan *expiries) (due []*Queue) {
	for v, now := g.current(), g.now(); ; {
		first, ok := sorted.Tree(plan.byTime).Min()
		if !ok || first.at.After(now) {
			return due
		}
		plan.remove(first.name)
		q := g.queueIn(v, first.name)
		if q == nil || lifetime(q) <= 0 {
			continue
		}
		if g.queues.Definitions().IsMirror(q.Topic) { // it is used at the source, and gets most of its time after the promotion
			g.touch(q)
			plan.set(first.name, now.Add(max(lifetime(q)/10, tidyAgain)))
			continue
		}
		g.mu.Lock()
		at := g.mu.used[first.name].Add(lifetime(q))
		g.mu.Unlock()
		if at.After(now) {
			plan.set(first.name, at)
		} else {
			due = append(due, q)
		}
	}
}
