package amqp

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/front"
)

// maxExclusive is how many exclusive queues a node has.
const maxExclusive = 100_000

func (g *Gateway) memoryQueue(name route.Name) *memoryQueue {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.exclusive[name]
}

// createExclusive makes a queue in memory, and a definition by which other nodes find it. The caller holds
// the lock of the name.
func (g *Gateway) createExclusive(ctx context.Context, owner *conn, v *view, q *Queue) error {
	needs := creationNeeds(q, aclOf(q.ID()))
	if err := g.queues.Allow(owner.caller, needs...); err != nil {
		return err
	}
	q.Node = g.node
	m := &memoryQueue{g: g, queue: q, owner: owner}
	g.mu.Lock()
	old, full := g.mu.exclusive[q.ID()], len(g.mu.exclusive) >= maxExclusive
	g.mu.Unlock()
	if full {
		return errorf(ResourceError, "this node has %d exclusive queues, which is the limit; connect to another node", maxExclusive)
	}
	if old != nil { // another node has taken its name meanwhile
		g.dropExclusive(old)
	}
	g.mu.Lock()
	g.mu.exclusive[q.ID()], owner.exclusive[m] = m, struct{}{}
	g.mu.Unlock()
	_, run := g.queues.ThisRun()
	if err := g.define(ctx, owner.caller, needs, false, writing(replace(v, q), q, run)...); err != nil {
		g.dropExclusive(m)
		g.leaveOver(q.ID())
		return err
	}
	m.defined.Store(true)
	return nil
}

// dropExclusive frees a queue, and cancels its consumers.
func (g *Gateway) dropExclusive(m *memoryQueue) {
	g.mu.Lock()
	if delete(m.owner.exclusive, m); g.mu.exclusive[m.queue.ID()] == m {
		delete(g.mu.exclusive, m.queue.ID())
	}
	g.mu.Unlock()
	m.end()
}

// checkExclusive drops a queue whose name another node has taken, because it took this node for dead.
func (g *Gateway) checkExclusive(name route.Name) {
	if m := g.memoryQueue(name); m != nil && m.defined.Load() {
		if q := g.current().Queue(name); q == nil || !q.Exclusive || q.Node != g.node {
			g.dropExclusive(m)
		}
	}
}

// removeExclusive deletes queues. If their definitions cannot be removed now, the janitor does that.
func (g *Gateway) removeExclusive(ctx context.Context, queues ...*memoryQueue) {
	names := make([]route.Name, len(queues))
	for i, m := range queues {
		g.dropExclusive(m)
		names[i] = m.queue.ID()
	}
	if g.open.Err() == nil { // otherwise they count no more, and go with this run of the node
		g.undefine(ctx, names)
	}
}

// undefine removes this node's definitions of exclusive queues that it does not have.
func (g *Gateway) undefine(ctx context.Context, names []route.Name) (done bool) {
	done = true
	for some := range slices.Chunk(names, mostChanges) {
		var changes []front.Change
		v := g.current() // first, because a queue is in memory before it is defined
		for _, name := range some {
			if q := v.Queue(name); q != nil && q.Exclusive && q.Node == g.node && g.memoryQueue(name) == nil {
				changes = append(changes, replace(v, q))
			}
		}
		if len(changes) > 0 && g.define(ctx, front.Caller{}, nil, false, changes...) != nil {
			g.leaveOver(some...)
			done = false
		}
	}
	return done
}

func (g *Gateway) leaveOver(names ...route.Name) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.mu.leftovers) == 0 {
		signal(g.tidy)
	}
	for _, name := range names {
		g.mu.leftovers[name] = true
	}
}

func (g *Gateway) removeLeftovers(ctx context.Context) (done bool) {
	g.mu.Lock()
	var names []route.Name
	for name := range g.mu.leftovers {
		names = append(names, name)
	}
	g.mu.Unlock()
	if len(names) == 0 {
		return true
	}
	if _, err := g.queues.CatchUp(ctx); err != nil { // a definition whose outcome was not known may have been written
		return false
	}
	g.mu.Lock()
	for _, name := range names {
		delete(g.mu.leftovers, name)
	}
	g.mu.Unlock()
	return g.undefine(ctx, names)
}

// pushHere gives a message to an exclusive queue or a consumer of direct reply-to on this node. It returns
// false if that refuses it. A message for one that is gone is dropped.
func (g *Gateway) pushHere(to route.Name, m *message.Message, delay time.Duration) bool {
	g.mu.Lock()
	q, k := g.mu.exclusive[to], g.mu.replies[to]
	g.mu.Unlock()
	switch {
	case q != nil:
		return q.push(m, delay)
	case k != nil:
		_, sent := k.deliver(&job{message: m, deliveries: 1})
		return sent
	}
	return true
}
