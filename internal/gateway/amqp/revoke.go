package amqp

import (
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// recheckAfter is how long after a change of the metadata the rights of all connections are checked.
const recheckAfter = time.Second

// recheckRights ends the deliveries to clients that have lost their user or a right. Exclusive queues
// and direct replies ask for no right when they deliver.
func (g *Gateway) recheckRights() {
	for {
		changed := g.queues.Changed()
		if !wait.For(g.open, recheckAfter) {
			return
		}
		g.recheckLogins()
		g.recheckConsumers()
		g.recheckBindings()
		g.recheckStreams()
		select {
		case <-changed:
		case <-g.open.Done():
			return
		}
	}
}

func (g *Gateway) recheckLogins() {
	g.mu.Lock()
	conns := slices.Collect(maps.Keys(g.mu.conns))
	g.mu.Unlock()
	for _, c := range conns {
		if !c.loggedIn.Load() {
			continue
		}
		if err := g.queues.Revoked(c.caller); err != nil {
			c.fail(errorf(ConnectionForced, "%v", err))
		}
	}
}

func (g *Gateway) recheckConsumers() {
	g.mu.Lock()
	exclusive, feeds := slices.Collect(maps.Values(g.mu.exclusive)), slices.Collect(maps.Values(g.mu.feeds))
	g.mu.Unlock()
	var consumers []*consumer
	for _, q := range exclusive {
		q.mu.Lock()
		consumers = append(consumers, q.mu.consumers...)
		q.mu.Unlock()
	}
	for _, f := range feeds { // a feed checks one connection of each user, but an ACL may name a host
		f.mu.Lock()
		consumers = append(consumers, f.mu.consumers...)
		f.mu.Unlock()
	}
	for _, k := range consumers {
		if err := g.queues.Allow(k.channel.c.caller, queueapi.Need{Op: queueapi.OpTake, Queue: fanfoldQueue(k.queue)}); err != nil {
			k.channel.fail(err)
		}
	}
}

// recheckBindings closes a connection whose exclusive queue is bound to an exchange that it may no longer
// read. Only that connection can have made the binding. Those of stored queues stay.
func (g *Gateway) recheckBindings() {
	g.mu.Lock()
	exclusive := maps.Clone(g.mu.exclusive)
	g.mu.Unlock()
	defs := g.queues.Definitions()
	for _, q := range exclusive {
		for key := range defs.OwnedBy(cluster.DefinitionOwner(q.queue.DefinitionKey())) {
			x, isBinding := route.SourceOfKey(key)
			if !isBinding || !q.defined.Load() {
				continue
			}
			if err := g.queues.Allow(q.owner.caller, need(queueapi.OpRead, x.VirtualHost, x.Name)); err != nil {
				q.owner.fail(errorf(ConnectionForced, "exclusive %s is bound to %s, but %v", q.queue, route.Describe("exchange", x.VirtualHost, x.Name), err))
			}
		}
	}
}
