package amqp

import (
	"cmp"
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// The lists have what the caller may describe. An empty virtual host means all.

// NumEntries returns about how many entries the longest list has, for any caller.
func (g *Gateway) NumEntries() int {
	v := g.current()
	return max(v.NumEntries(), v.defs.NumQueues(), g.Connections())
}

// VirtualHosts returns the virtual hosts in which the caller may describe something.
func (g *Gateway) VirtualHosts(c queueapi.Caller) []string {
	return slices.DeleteFunc(g.current().Hosts(), func(name string) bool {
		return name != route.DefaultHost && len(g.Exchanges(c, name)) == 0 && len(g.Queues(c, name)) == 0
	})
}

func (v *view) hosts(virtualHost string) []string {
	return slices.DeleteFunc(v.Hosts(), func(name string) bool { return virtualHost != "" && name != virtualHost })
}

// Exchanges returns exchanges, with the predeclared ones.
func (g *Gateway) Exchanges(c queueapi.Caller, virtualHost string) (all []Exchange) {
	v := g.current()
	for _, host := range v.hosts(virtualHost) {
		for x := range v.Exchanges(host) {
			if g.queues.May(c, need(queueapi.OpDescribe, host, x.Name)) {
				all = append(all, *x)
			}
		}
	}
	slices.SortFunc(all, func(a, b Exchange) int {
		return cmp.Or(cmp.Compare(a.VirtualHost, b.VirtualHost), cmp.Compare(a.Name, b.Name))
	})
	return all
}

// Bindings returns bindings, without those of the default exchange.
func (g *Gateway) Bindings(c queueapi.Caller, virtualHost string) (all []Binding) {
	v, sources := g.current(), g.Exchanges(c, virtualHost)
	for i := range sources {
		for b := range v.Bindings(&sources[i]) {
			exists := b.ToExchange || g.queueIn(v, route.Name{VirtualHost: b.VirtualHost, Name: b.Destination}) != nil
			if exists && g.queues.May(c, queueapi.Need{Op: queueapi.OpDescribe, Queue: g.bindingNeeds(b)[1].Queue}) {
				all = append(all, *b)
			}
		}
	}
	return all
}

// Queues returns queues, also those that other protocols have made.
func (g *Gateway) Queues(c queueapi.Caller, virtualHost string) (all []Queue) {
	for _, q := range g.allQueues(virtualHost) {
		if g.queues.May(c, needOn(queueapi.OpCount, q)) {
			all = append(all, *q)
		}
	}
	slices.SortFunc(all, func(a, b Queue) int {
		return cmp.Or(cmp.Compare(a.VirtualHost, b.VirtualHost), cmp.Compare(a.Name, b.Name))
	})
	return all
}

// MayDescribe refuses a caller from whom the lists would hide one of these. It does not say which one.
func (g *Gateway) MayDescribe(c queueapi.Caller, exchanges []Exchange, queues []Queue) error {
	hidesExchange := func(x Exchange) bool { return !g.queues.May(c, need(queueapi.OpDescribe, x.VirtualHost, x.Name)) }
	hidesQueue := func(q Queue) bool {
		return !g.queues.May(c, needOn(queueapi.OpCount, &q))
	}
	if slices.ContainsFunc(exchanges, hidesExchange) || slices.ContainsFunc(queues, hidesQueue) {
		return errorf(AccessRefused, "this needs permission to describe the topics and groups of all queues and exchanges")
	}
	return nil
}

func (g *Gateway) allQueues(virtualHost string) (all []*Queue) {
	v, seen := g.current(), map[route.Name]bool{}
	add := func(name route.Name) {
		if seen[name] || virtualHost != "" && name.VirtualHost != virtualHost || !v.HasHost(name.VirtualHost) {
			return
		}
		if q := g.queueIn(v, name); q != nil {
			all, seen[name] = append(all, q), true
		}
	}
	for q := range v.Queues() {
		add(q.ID())
	}
	for e := range v.defs.Queues(queueapi.Queue{}) {
		add(inAMQP(e.FullName()))
	}
	return all
}

// inAMQP returns a name with AMQP's spelling of the default virtual host.
func inAMQP(name queueapi.Name) route.Name {
	return route.Name{VirtualHost: cmp.Or(name.VirtualHost, route.DefaultHost), Name: name.Name}
}

// QueueState is a queue with its counts.
type QueueState struct {
	Queue
	Ready, Unacknowledged, Delayed int64
	Published                      int64 // into its topic, by any protocol; 0 for an exclusive queue
	Consumers                      int   // of AMQP, on all nodes that answer
	Err                            error // why the counts are not known
}

// Queue returns one queue with its counts.
func (g *Gateway) Queue(ctx context.Context, c queueapi.Caller, virtualHost, name string) (QueueState, error) {
	id := route.Name{VirtualHost: virtualHost, Name: name}
	if err := g.queues.Allow(c, g.needOf(queueapi.OpCount, id)); err != nil {
		return QueueState{}, translate(err)
	}
	q, err := g.findQueue(ctx, id)
	if q == nil {
		return QueueState{}, cmp.Or(translate(err), missing("queue", virtualHost, name))
	}
	s := g.stateOf(ctx, c, q)
	return s, s.Err
}

// stateOf is States for one queue, after this node's consumers have got what they can take.
func (g *Gateway) stateOf(ctx context.Context, c queueapi.Caller, q *Queue) QueueState {
	g.syncFeed(ctx, q)
	return g.States(ctx, c, []Queue{*q})[0]
}

// countedTogether is how many queues States counts at the same time.
const countedTogether = 16

// States returns the counts of queues that Queues has returned.
func (g *Gateway) States(ctx context.Context, c queueapi.Caller, queues []Queue) []QueueState {
	states, asked := make([]QueueState, len(queues)), make([]*Queue, len(queues))
	for i := range queues {
		asked[i] = &queues[i]
	}
	uses, _ := g.usesOf(ctx, asked)
	var counts []func()
	for i, u := range uses {
		s := &states[i]
		*s = QueueState{Queue: queues[i], Ready: u.ready, Unacknowledged: u.unacknowledged, Consumers: int(u.consumers)}
		if s.Exclusive {
			continue
		}
		if s.IsStream() {
			counts = append(counts, func() { g.countStream(ctx, c, s) })
			continue
		}
		counts = append(counts, func() {
			s.Err = translate(patiently(ctx, func() error {
				n, err := g.queues.Count(ctx, c, fanfoldQueue(&s.Queue))
				s.Ready, s.Unacknowledged, s.Delayed, s.Published = n.Ready+n.Blocked, n.Locked, n.Delayed, n.Offsets
				if kindOf(err) == queueapi.NotFound {
					return missing("queue", s.VirtualHost, s.Name)
				}
				return err
			}))
		})
	}
	wait.Parallel(counts, countedTogether)
	return states
}
