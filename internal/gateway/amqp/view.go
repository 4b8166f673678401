package amqp

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// view is the metadata at one moment.
type view struct {
	*route.View
	defs front.Definitions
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
	if last.defs == defs {
		return last
	}
	next := &view{defs: defs, View: last.With(func(yield func(string, route.Definition) bool) {
		for key := range defs.ChangedSince(last.defs) {
			if d, _ := defs.Get(key); !yield(key, route.Definition{Value: d.Value, Version: d.Version}) {
				return
			}
		}
	})}
	g.view.Store(next)
	return next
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

// topicOf returns the topic of a queue of Fanfold, or nil if the topic or its group is missing.
func (v *view) topicOf(name string) *cluster.Topic {
	if reset := v.defs.GroupConfigs(name)[queuewire.ConfigReset]; reset == "" || reset == queuemake.ResetDeleted {
		return nil
	}
	return v.defs.Topic(name)
}

// queueIn returns the queue with a name, or nil. It may have been made by another protocol. An exclusive
// queue counts only while its node is heard from.
func (g *Gateway) queueIn(v *view, name route.Name) *Queue {
	switch q := v.Queue(name); {
	case q == nil:
	case q.Exclusive && (q.Node == g.node && g.memoryQueue(name) != nil || q.Node != g.node && g.queues.Alive(q.Node)):
		return q
	case !q.Exclusive && v.topicOf(q.Topic) != nil:
		return q
	}
	if topic := aclOf(name).Topic; name.Name != "" && v.topicOf(topic) != nil {
		return &Queue{VirtualHost: name.VirtualHost, Name: name.Name, Durable: true, Topic: topic, Rules: route.NoRules}
	}
	return nil
}

// findQueue is queueIn for a queue that is said to be missing for good.
func (g *Gateway) findQueue(ctx context.Context, name route.Name) (*Queue, error) {
	return find(ctx, g, func(v *view) *Queue { return g.queueIn(v, name) })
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
func aclOf(name route.Name) front.Queue {
	if name.Name == "" {
		name.Name = defaultExchangeName
	}
	return front.Name(name).Queue()
}

// fanfoldQueue returns the topic and the group of a queue. An exclusive one has only their ACLs.
func fanfoldQueue(q *Queue) front.Queue {
	if q.Topic == "" {
		return aclOf(q.ID())
	}
	return front.Queue{Topic: q.Topic, Group: q.Topic}
}

func need(op front.Operation, virtualHost, name string) front.Need {
	return front.Need{Op: op, Queue: aclOf(route.Name{VirtualHost: virtualHost, Name: name})}
}

// needOf is need for a queue that may exist, whose topic may then be another one.
func (g *Gateway) needOf(op front.Operation, name route.Name) front.Need {
	if q := g.current().Queue(name); q != nil {
		return front.Need{Op: op, Queue: fanfoldQueue(q)}
	}
	return front.Need{Op: op, Queue: aclOf(name)}
}

// hostOwners returns the owners of all that is in a virtual host.
func hostOwners(virtualHost string, more ...front.Owner) []front.Owner {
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
		case n < mostAttempts && (kind == front.Outdated || kind == front.NotFound):
		case kind == front.Outdated && time.Now().Before(until):
			time.Sleep(roundBackoff.Pause(0))
		default:
			return done && err == nil, translate(err)
		}
	}
}
