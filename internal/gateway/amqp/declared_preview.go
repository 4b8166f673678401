package amqp

import (
	"cmp"
	"context"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// WithRoute returns the definitions with a new exchange, queue or binding, as far as routing needs it. It changes nothing.
func (g *Gateway) WithRoute(base queueapi.Definitions, e declared.Entry) (queueapi.Definitions, error) {
	v := g.current().at(base)
	var change queueapi.Change
	switch t := e.Thing.(type) {
	case *declared.Exchange:
		x := Exchange{VirtualHost: e.VirtualHost, Name: e.Name, Type: cmp.Or(t.Type, route.Direct), Arguments: TableOf(t.Arguments)}
		if err := cmp.Or(unmet(x.CheckType()), unmet(x.Check())); err != nil {
			return base, err
		}
		change = queueapi.Change{Key: x.DefinitionKey(), Value: x.DefinitionValue()}
	case *declared.AMQPQueue:
		q := Queue{VirtualHost: e.VirtualHost, Name: e.Name, Durable: true, Rules: route.NoRules}
		if v.stored(q.ID()) != nil {
			return base, nil
		}
		q.Topic = aclOf(q.ID()).Topic
		change = queueapi.Change{Key: q.DefinitionKey(), Value: q.DefinitionValue()}
	case *declared.Binding:
		b, _ := v.bindingsOfEntry(t)
		if source := v.Exchange(b.VirtualHost, b.Source); source == nil || b.Check(source) != nil {
			return base, nil //nolint:nilerr // the entry itself fails, and routes nothing
		}
		change = queueapi.Change{Key: b.DefinitionKey(), Value: b.DefinitionValue()}
	default:
		return base, nil
	}
	if _, exists := base.Get(change.Key); exists {
		return base, nil
	}
	return base.Defined(change)
}

// Without returns the definitions without the thing of an entry, if that is of AMQP, and without the auto-delete
// exchanges that have lost their last binding. It changes nothing.
func (g *Gateway) Without(defs queueapi.Definitions, e declared.Entry) (_ queueapi.Definitions, err error) {
	v := g.current().at(defs)
	var keys []string
	switch t := e.Thing.(type) {
	case *declared.VirtualHost:
		keys = append(keys, route.HostKey(e.Name))
	case *declared.Exchange:
		keys = append(keys, (&Exchange{VirtualHost: e.VirtualHost, Name: e.Name}).DefinitionKey())
	case *declared.AMQPQueue:
		keys = append(keys, (&Queue{VirtualHost: e.VirtualHost, Name: e.Name}).DefinitionKey())
	case *declared.Binding:
		_, stored := v.bindingsOfEntry(t)
		for _, b := range stored {
			keys = append(keys, b.DefinitionKey())
		}
	}
	for {
		for x := range v.Unbound() {
			keys = append(keys, x.DefinitionKey())
		}
		for _, key := range keys {
			if defs, err = defs.Defined(queueapi.Change{Key: key, Remove: true}); err != nil {
				return defs, err
			}
		}
		if len(keys) == 0 {
			return defs, nil
		}
		keys = nil
		v = v.at(defs)
	}
}

// DelayedLost counts the messages that wait in the exchanges which a change deletes.
func (g *Gateway) DelayedLost(ctx context.Context, before, after queueapi.Definitions) (messages int64, _ error) {
	was := g.current().at(before)
	is := was.at(after)
	for e, x := range was.delayQueues {
		if was.Exchange(x.VirtualHost, x.Name) == nil || is.Exchange(x.VirtualHost, x.Name) != nil {
			continue
		}
		n, err := g.queues.Count(ctx, delayCaller, e.Key())
		if err != nil && kindOf(err) != queueapi.NotFound {
			return 0, err
		}
		messages += n.Ready + n.Delayed + n.Blocked + n.Locked
	}
	return messages, nil
}

// TopicOfStream returns the topic of the stream that a queue's entry names, or nil if that is not a stream.
func (g *Gateway) TopicOfStream(defs queueapi.Definitions, e declared.Entry) *cluster.Topic {
	if q := g.current().at(defs).stored(Name{VirtualHost: e.VirtualHost, Name: e.Name}); q != nil && q.IsStream() {
		return q.Entry.Log
	}
	return nil
}

// HasSingleConsumer reports whether a topic is that of a queue with a single active consumer.
func (g *Gateway) HasSingleConsumer(topic string) bool {
	v := g.current()
	name, _ := v.defs.NameOf(topic) // no queue has the empty name
	q := v.Queue(inAMQP(name))
	return q != nil && q.Rules.SingleActive
}
