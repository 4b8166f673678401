package amqp

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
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
	if err := g.checkHost(ctx, q.VirtualHost); err != nil {
		return err
	}
	needs := creationNeeds(q, aclOf(q.ID()))
	if err := g.queues.Allow(owner.caller, needs...); err != nil {
		return err
	}
	q.Node = g.node
	m := &memoryQueue{g: g, queue: q, owner: owner}
	m.mu.ruled = v.Ruled(q)
	g.mu.Lock()
	old, full := g.mu.exclusive[q.ID()], len(g.mu.exclusive) >= maxExclusive
	g.mu.Unlock()
	if full {
		return errorf(ResourceError, "this node has %d exclusive queues, which is the limit; connect to another node", maxExclusive)
	}
	if old != nil { // another node has fenced it, or taken its name
		old.closeFenced()
		g.dropExclusive(old)
	}
	g.mu.Lock()
	g.mu.exclusive[q.ID()], owner.exclusive[m] = m, struct{}{}
	g.mu.Unlock()
	_, run := g.queues.ThisRun()
	if err := g.define(ctx, owner.caller, needs, false, writing(v, q, run)...); err != nil {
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

// removeExclusive deletes queues. If their definitions cannot be removed now, the janitor does that.
func (g *Gateway) removeExclusive(ctx context.Context, queues ...*memoryQueue) {
	names := make([]route.Name, len(queues))
	for i, m := range queues {
		g.dropExclusive(m)
		names[i] = m.queue.ID()
	}
	switch {
	case !g.queues.HearsMajority(): // the client must not wait for that
		g.leaveOver(names...)
	case g.open.Err() == nil, g.queues.NumNodes() > 1: // publishers on other nodes would wait for a node that has stopped
		g.undefine(ctx, names)
	}
}

// undefine removes this node's definitions of exclusive queues that it does not have.
func (g *Gateway) undefine(ctx context.Context, names []route.Name) (done bool) {
	done = true
	for some := range slices.Chunk(names, mostChanges) {
		var changes []queueapi.Change
		v := g.current() // first, because a queue is in memory before it is defined
		for _, name := range some {
			if q := v.Queue(name); q != nil && q.Exclusive && q.Node == g.node && g.memoryQueue(name) == nil {
				changes = append(changes, replace(v, q))
			}
		}
		if len(changes) > 0 && g.define(ctx, queueapi.Caller{}, nil, false, changes...) != nil {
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

// formerOwnerWithin is how long a node takes to remove the exclusive queues of a client that it has dismissed.
const formerOwnerWithin = 2 * time.Second

// awaitFormerOwner waits a moment while an exclusive queue may be that of a connection which has just been closed.
// Its client may be the one that declares it again.
func (g *Gateway) awaitFormerOwner(ctx context.Context, name route.Name) {
	for until := time.Now().Add(formerOwnerWithin); time.Now().Before(until); {
		q, m := g.queueIn(g.current(), name), g.memoryQueue(name)
		if q == nil || !q.Exclusive || m != nil && m.owner.ctx.Err() == nil || !wait.For(ctx, tidyPause) {
			return
		}
	}
}
