package amqp

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// entryTries is how often an entry is declared while the cluster is busy, as in an election.
const entryTries = 5

// Declare applies an entry of a file, or of RabbitMQ's definitions. What the gateway refuses is an outcome. It returns
// an error only if further entries would fail too.
func (g *Gateway) Declare(ctx context.Context, c queueapi.Caller, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
	for try := 1; ; try++ {
		o, err := fileEntry{g, c, e, m}.declare(ctx)
		if err != nil && asError(err).Code != InternalError {
			return declared.Outcome{Result: declared.Failed, Detail: err.Error()}, nil
		}
		if err == nil || try == entryTries || !wait.For(ctx, time.Second) {
			return o, err
		}
	}
}

// fileEntry is an entry that is being declared.
type fileEntry struct {
	g      *Gateway
	caller queueapi.Caller
	declared.Entry
	declared.Mode
}

func (e fileEntry) declare(ctx context.Context) (declared.Outcome, error) {
	switch t := e.Thing.(type) {
	case *declared.VirtualHost:
		return e.virtualHost(ctx, t)
	case *declared.Policy:
		return e.policy(ctx, policyOfEntry(t))
	case *declared.Exchange:
		return e.exchange(ctx, t)
	case *declared.AMQPQueue:
		return e.queue(ctx, t)
	case *declared.Binding:
		return e.binding(ctx, t)
	}
	return declared.Outcome{}, errorf(NotImplemented, "AMQP has no %s", e.Kind)
}

// remove asks for the right also if the thing is gone, so that the answer tells nothing about what ACLs hide.
func (e fileEntry) remove(right queueapi.Need, exists bool, remove func() error) (declared.Outcome, error) {
	if err := e.g.queues.Allow(e.caller, right); err != nil {
		return declared.Outcome{}, err
	}
	return e.Do(e.Outcome(exists), remove)
}

func (e fileEntry) virtualHost(ctx context.Context, v *declared.VirtualHost) (declared.Outcome, error) {
	g := e.g
	if e.Absent {
		return e.remove(need(queueapi.OpDelete, v.Name, ""), g.Has(e.Ref), func() error { return g.DeleteVirtualHost(ctx, e.caller, v.Name) })
	}
	var about AboutChange
	o := e.Outcome(true)
	has := g.About(v.Name)
	if v.QueueType != "" {
		o.Compare("default_queue_type", cmp.Or(g.DefaultQueueType(v.Name), "classic"), v.QueueType)
	}
	if v.Description != "" {
		about.Description = &v.Description
	}
	if len(v.Tags) > 0 {
		about.Tags = new(rabbitdefs.Tags(v.Tags))
	}
	o.Compare("description", has.Description, cmp.Or(v.Description, has.Description))
	o.Compare("tags", strings.Join(has.Tags, ","), strings.Join(*cmp.Or(about.Tags, &has.Tags), ","))
	created, err := g.SetVirtualHost(ctx, e.caller, v.Name, v.QueueType, about, e.DryRun)
	if created {
		o = declared.Outcome{Result: declared.Created}
	}
	return o, err
}

func policyOfEntry(from *declared.Policy) Policy {
	p := *from.OfRabbitMQ()
	if p.Definition != nil {
		p.Definition = TableOf(p.Definition)
	}
	return p
}

func (e fileEntry) policy(ctx context.Context, p Policy) (o declared.Outcome, _ error) {
	g := e.g
	var has *Policy
	all, _ := g.Policies(e.caller, p.VirtualHost) // if the caller may not see them, the change names the right that it needs
	if i := slices.IndexFunc(all, func(other *Policy) bool { return other.Name == p.Name && other.Operator == p.Operator }); i >= 0 {
		has = all[i]
	}
	if e.Absent {
		return e.remove(alterCluster, has != nil, func() error { return g.DeletePolicy(ctx, e.caller, p) })
	}
	if p.Definition == nil {
		return o, errorf(PreconditionFailed, "a policy needs a definition, such as {max-length: 1000}")
	}
	o = e.Outcome(has != nil)
	o.ComparePolicies(has, p)
	if !o.Differs() {
		return o, nil
	}
	done, err := g.SetPolicy(ctx, e.caller, p, e.DryRun)
	if done.Removes != nil {
		o.Risks = []string{"it removes " + done.Removes.String()}
	}
	return o, err
}

func (e fileEntry) exchange(ctx context.Context, x *declared.Exchange) (declared.Outcome, error) {
	g := e.g
	if e.Absent {
		return e.remove(need(queueapi.OpDelete, e.VirtualHost, e.Name), g.Has(e.Ref), func() error {
			return g.DeleteExchange(ctx, e.caller, e.VirtualHost, e.Name, false)
		})
	}
	created, err := g.DeclareExchange(ctx, e.caller, Exchange{
		VirtualHost: e.VirtualHost, Name: e.Name, Type: cmp.Or(x.Type, "direct"), Durable: x.OfRabbitMQ().Durable, AutoDelete: x.AutoDelete,
		Internal: x.Internal, Arguments: TableOf(x.Arguments), Policy: TableOf(x.Implied),
	}, e.DryRun)
	return e.Outcome(!created), err
}

func (e fileEntry) queue(ctx context.Context, q *declared.AMQPQueue) (declared.Outcome, error) {
	g := e.g
	if e.Absent {
		name := Name{VirtualHost: e.VirtualHost, Name: e.Name}
		return e.remove(g.needOf(queueapi.OpDelete, name), g.queueIn(g.current(), name) != nil, func() error {
			_, err := g.DeleteQueue(ctx, e.caller, e.VirtualHost, e.Name, false, false)
			return err
		})
	}
	created, err := g.DeclareQueue(ctx, e.caller, Queue{
		VirtualHost: e.VirtualHost, Name: e.Name, Durable: q.OfRabbitMQ().Durable, AutoDelete: q.AutoDelete,
		Arguments: TableOf(q.Arguments), Policy: TableOf(q.Implied),
	}, e.DryRun)
	return e.Outcome(!created), err
}

// binding takes an entry for every stored binding that an export would write in that way.
func (e fileEntry) binding(ctx context.Context, t *declared.Binding) (o declared.Outcome, _ error) {
	b, stored := e.g.current().bindingsOfEntry(t)
	if err := e.g.checkBinding(e.caller, &b); err != nil {
		return o, err
	}
	if e.Absent {
		return e.Do(e.Outcome(len(stored) > 0), func() (err error) {
			for _, has := range stored {
				err = cmp.Or(err, e.g.Unbind(ctx, e.caller, *has))
			}
			return err
		})
	}
	if len(stored) > 0 {
		b = *stored[0]
	}
	created, err := e.g.Bind(ctx, e.caller, b, e.DryRun)
	return e.Outcome(!created), err
}

// bindingsOfEntry returns the binding that an entry declares, and the stored ones that it stands for.
func (v *view) bindingsOfEntry(t *declared.Binding) (b Binding, stored []*Binding) {
	from := t.OfRabbitMQ()
	b = Binding{
		VirtualHost: from.VirtualHost, Source: from.Source, Destination: from.Destination,
		ToExchange: from.DestinationType == declared.KindExchange, Key: from.Key, Arguments: TableOf(from.Arguments),
	}
	same := frame.Equal
	if t.Untyped {
		same = sameInJSON
	}
	return b, v.Alike(&b, same)
}
