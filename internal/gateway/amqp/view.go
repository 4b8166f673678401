package amqp

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// view is the metadata at one moment.
type view struct {
	*route.View
	defs  queueapi.Definitions
	found sync.Map // by route.Name: the *Queue that stored has returned
}

// current returns the newest view that this node has.
func (g *Gateway) current() *view {
	if v := g.view.Load(); v != nil && v.defs == g.queues.Definitions() {
		return v
	}
	g.updating.Lock()
	defer g.updating.Unlock()
	last, defs := g.view.Load(), g.queues.Definitions()
	if last == nil {
		last = &view{View: route.NewView()}
	}
	next := last.at(defs)
	g.view.Store(next)
	return next
}

// at returns the view of other definitions, which may be imagined ones.
func (v *view) at(defs queueapi.Definitions) *view {
	if v.defs == defs {
		return v
	}
	return &view{defs: defs, View: v.With(func(yield func(string, route.Definition) bool) {
		for key := range defs.ChangedSince(v.defs) {
			if d, _ := defs.Get(key); !yield(key, route.Definition{Value: d.Value, Version: d.Version}) {
				return
			}
		}
	})}
}

// find returns what look finds. If that is nothing, it catches up with the other nodes and looks again.
func find[T comparable](ctx context.Context, g *Gateway, look func(*view) T) (found T, _ error) {
	var none T
	if found = look(g.current()); found != none {
		return found, nil
	}
	if _, err := g.queues.CatchUp(ctx); err != nil {
		return none, err
	}
	return look(g.current()), nil
}

// stored returns the queue of Fanfold with a name, or nil. It may have been made by another protocol.
func (v *view) stored(name route.Name) *Queue {
	if q, ok := v.found.Load(name); ok {
		return q.(*Queue)
	}
	e := v.defs.Named(queueapi.Name(name))
	declared := v.Queue(name)
	if declared.IsStream() {
		return streamOn(v.defs.Topic(declared.Topic), declared)
	}
	if queueapi.IsDelayQueue(e) { // only its exchange writes to it
		return nil
	}
	if declared != nil && !declared.Exclusive && e.Works() && e.Topic != declared.Topic { // a later topic has taken the plain name
		e = cmp.Or(v.defs.Queue(queueapi.Queue{Topic: declared.Topic, Group: declared.Topic}), e)
	}
	// Until the backfill has given it an entry, it is only a guess that topic~group is a queue.
	if name.Name == "" || !e.Works() || e.Group != e.Topic && e.Version == 0 {
		return nil
	}
	q := &Queue{VirtualHost: name.VirtualHost, Name: name.Name, Durable: true, Topic: e.Topic, Rules: route.NoRules}
	if declared != nil && declared.Topic == e.Topic {
		*q = *declared
	}
	q.Entry = e
	v.found.Store(name, q)
	return q
}

// queueIn returns the queue with a name, or nil. An exclusive queue counts only while its node is heard from.
func (g *Gateway) queueIn(v *view, name route.Name) *Queue {
	q := v.Queue(name)
	if q != nil && q.Exclusive && (q.Node == g.node && g.memoryQueue(name) != nil || q.Node != g.node && g.queues.Alive(q.Node)) {
		return q
	}
	return v.stored(name)
}

// findQueue is queueIn for a queue that is said to be missing for good.
func (g *Gateway) findQueue(ctx context.Context, name route.Name) (*Queue, error) {
	if q := g.queueIn(g.current(), name); q != nil {
		return q, nil
	}
	if err := g.queues.CatchUpWith(ctx, queueapi.Name(name)); err != nil {
		return nil, err
	}
	return g.queueIn(g.current(), name), nil
}

// findExchange returns an exchange, or the error that it is missing.
func (g *Gateway) findExchange(ctx context.Context, virtualHost, name string) (*Exchange, error) {
	x, err := find(ctx, g, func(v *view) *Exchange { return v.Exchange(virtualHost, name) })
	if err == nil && x == nil {
		err = missing("exchange", virtualHost, name)
	}
	return x, err
}

// defaultExchangeName stands for the default exchange in ACLs.
const defaultExchangeName = "amq.default"

// aclOf returns the topic and the group whose ACLs hold for a name.
func aclOf(name route.Name) queueapi.Queue {
	if name.Name == "" {
		name.Name = defaultExchangeName
	}
	return queueapi.Name(name).Queue()
}

// fanfoldQueue returns the topic and the group of a queue. An exclusive one has only their ACLs.
func fanfoldQueue(q *Queue) queueapi.Queue {
	if q.Topic == "" {
		return aclOf(q.ID())
	}
	return q.Entry.Key()
}

func need(op queueapi.Operation, virtualHost, name string) queueapi.Need {
	return queueapi.Need{Op: op, Queue: aclOf(route.Name{VirtualHost: virtualHost, Name: name})}
}

// needOf is need for a queue that may exist, whose topic may then be another one.
func (g *Gateway) needOf(op queueapi.Operation, name route.Name) queueapi.Need {
	if q := g.current().stored(name); q != nil {
		return needOn(op, q)
	}
	return queueapi.Need{Op: op, Queue: aclOf(name)}
}

// hostOwners returns the owners of all that is in a virtual host.
func hostOwners(virtualHost string, more ...queueapi.Owner) []queueapi.Owner {
	if virtualHost == route.DefaultHost {
		return more
	}
	return append(more, cluster.DefinitionOwner(route.HostKey(virtualHost)))
}

// mostAttempts is how often a change is tried while what it needs is deleted.
const mostAttempts = 8

// repeated calls attempt again while it fails because a definition has changed meanwhile. Many clients may
// change the same one, and each failure is another one's success, so only the time limits that.
func repeated(attempt func() (bool, error)) (done bool, err error) {
	for n, until := 1, time.Now().Add(answerWithin); ; n++ {
		done, err = attempt()
		switch kind := kindOf(err); {
		case n < mostAttempts && (kind == queueapi.Outdated || kind == queueapi.NotFound):
		case kind == queueapi.Outdated && time.Now().Before(until):
			time.Sleep(roundBackoff.Pause(0))
		default:
			return done && err == nil, translate(err)
		}
	}
}
