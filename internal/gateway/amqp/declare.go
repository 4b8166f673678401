package amqp

import (
	"cmp"
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// DeclareQueue makes a queue that is not exclusive, or checks that the one with its name is equivalent.
func (g *Gateway) DeclareQueue(ctx context.Context, c queueapi.Caller, q Queue, dryRun bool) (created bool, err error) {
	if q.Exclusive || q.Name == "" {
		return false, errorf(PreconditionFailed, "only a connection can declare a queue that is exclusive or has no name")
	}
	if err := checkName("queue", q.Name); err != nil {
		return false, err
	}
	return g.declareQueue(ctx, c, nil, &q, dryRun)
}

func errLocked(q *Queue) error {
	return errorf(ResourceLocked, "cannot obtain exclusive access to locked %s. It could be originally declared on another connection "+
		"or the exclusive property value does not match that of the original declaration.", q)
}

// checkOwner refuses an exclusive queue of another connection. q and by may be nil.
func (g *Gateway) checkOwner(q *Queue, by *conn) error {
	if q == nil || !q.Exclusive {
		return nil
	}
	if m := g.memoryQueue(q.ID()); m == nil || m.owner != by || q.Node != g.node {
		return errLocked(q)
	}
	return nil
}

// declareQueue is DeclareQueue for any queue. by is the caller's connection, if it has one.
func (g *Gateway) declareQueue(ctx context.Context, c queueapi.Caller, by *conn, q *Queue, dryRun bool) (created bool, err error) {
	invalid := unmet(q.Check()) // RabbitMQ first compares with the queue that exists
	q.Topic, q.Node, q.Consumed, q.Declarer, q.From = "", 0, false, c.Principal, c.Address
	if q.Exclusive {
		g.awaitFormerOwner(ctx, q.ID())
		defer g.lockName(q.ID())()
	}
	created, err = repeated(func() (bool, error) {
		v := g.current()
		has := g.queueIn(v, q.ID())
		err := g.mayDeclare(c, q.ID(), has != nil)
		switch {
		case err != nil:
			return false, err
		case has.IsStream() || q.IsStream():
			return g.declareStream(ctx, c, v, has, q, invalid, dryRun)
		case has == nil && invalid != nil:
			return false, invalid
		case has == nil && dryRun:
			return true, g.queues.Allow(c, creationNeeds(q, v.defs.Free(queueapi.Name(q.ID())))...)
		case has == nil && q.Exclusive:
			return true, g.createExclusive(ctx, by, v, q)
		case has == nil, !has.Exclusive && !q.Exclusive && invalid == nil && !dryRun:
			if has, err = g.createStored(ctx, c, v, q); has == nil {
				return true, err
			}
		}
		switch err := g.checkOwner(has, by); {
		case err != nil:
			return false, err
		case has.Exclusive != q.Exclusive:
			return false, errLocked(q)
		case has.Version != 0 && (!has.Foreign || has.Equivalent(q) == nil):
			return false, cmp.Or(unmet(has.Equivalent(q)), invalid)
		case invalid != nil:
			return false, invalid
		}
		return false, g.declareUndefined(ctx, c, has, q, dryRun)
	})
	// An AMQP response cannot carry a warning, so the warning goes to the log.
	if warning := rabbitdefs.IgnoredArguments(q.Arguments); warning != "" && err == nil && !dryRun {
		g.argumentLog.Warn("an AMQP queue is declared with arguments that have no effect", "queue", q.String(), "cause", warning)
	}
	return created, err
}

// mayDeclare refuses a caller who may neither create a queue nor learn that it exists.
func (g *Gateway) mayDeclare(c queueapi.Caller, name route.Name, exists bool) error {
	create, describe := g.needOf(queueapi.OpCreate, name), g.needOf(queueapi.OpDescribe, name)
	if !exists {
		create.Queue = g.current().defs.Free(queueapi.Name(name))
	}
	switch {
	case g.queues.May(c, create), g.queues.May(c, describe):
		return nil
	case exists:
		return g.queues.Allow(c, describe)
	}
	return g.queues.Allow(c, create)
}

// creationNeeds returns the rights to make a queue with that topic.
func creationNeeds(q *Queue, at queueapi.Queue) []queueapi.Need {
	needs := []queueapi.Need{{Op: queueapi.OpCreate, Queue: at}}
	if q.Rules.DeadExchange != nil {
		needs = append(needs, queueapi.Need{Op: queueapi.OpRead, Queue: at}, deadLetterNeed(q))
	}
	if !q.Exclusive && (q.AutoDelete || q.Rules.Expires > 0) {
		needs = append(needs, queueapi.Need{Op: queueapi.OpDelete, Queue: at}, queueapi.Need{Op: queueapi.OpDiscard, Queue: at})
	}
	return needs
}

var errJustChanged = &queueapi.Error{Kind: queueapi.Outdated, Text: "another call has changed the queue while it was declared; try again"}

// createStored creates a queue of Fanfold with its definition, and sets q.Entry. If the queue exists, it returns that.
func (g *Gateway) createStored(ctx context.Context, c queueapi.Caller, v *view, q *Queue) (existing *Queue, _ error) {
	if err := g.checkHost(ctx, q.VirtualHost); err != nil {
		return nil, err
	}
	name := queueapi.Name(q.ID())
	if _, hasGroup := name.WithGroup(); hasGroup { // such a name finds the queue of a group, and never creates one
		if has, err := g.findQueue(ctx, q.ID()); err != nil || has != nil && fanfoldQueue(has) != name.Queue() {
			return has, err
		}
	}
	at := v.defs.Free(name)
	if has := v.stored(q.ID()); has != nil && has.Entry.Group == has.Topic {
		at = has.Entry.Key()
	}
	q.Topic = at.Topic
	now := g.current()
	ruled := now.asDeclared(q)
	d := queueapi.Declaration{Spec: g.newSpec(ruled, at), Name: name, Empty: true, Definitions: writing(v, ruled), Needs: creationNeeds(q, at)}
	d.Definitions = append(d.Definitions, now.firstLayers(ruled, at.Group)...)
	d.TargetAllowed = len(ruled.Applied) > 0 // Needs has the rights for the declaration's own route
	e, made, err := g.queues.Declare(ctx, c, d)
	if err != nil || !made.Existed {
		q.Entry = e
		return nil, err
	}
	if existing = g.queueIn(g.current(), q.ID()); existing == nil {
		return nil, errJustChanged
	}
	return existing, nil
}

// replace returns the change that makes room for a queue's definition. It removes that of a queue which
// does not count any more, and fails if there is another one by then.
func replace(v *view, q *Queue) queueapi.Change {
	old, _ := v.defs.Get(q.DefinitionKey())
	return queueapi.Change{Key: q.DefinitionKey(), Remove: true, Checked: true, Version: old.Version}
}

// writing returns the changes that define a queue. They fail if another call defines it first.
func writing(v *view, q *Queue, owners ...queueapi.Owner) []queueapi.Change {
	write := queueapi.Change{Key: q.DefinitionKey(), Value: q.DefinitionValue(), Owners: hostOwners(q.VirtualHost, owners...), Checked: true}
	if old := v.Queue(q.ID()); old != nil && (old.Exclusive || old.Topic != q.Topic) {
		return []queueapi.Change{replace(v, q), write}
	}
	return []queueapi.Change{write}
}

// madeByAMQP reports whether a queue without a definition was created by a declaration.
func madeByAMQP(e queueapi.Entry) bool { return e.MayLackDefinition() && e.Configs[setting.Name] != "" }

// declareUndefined compares a declaration with a queue that has no definition of its own. It never changes its configs.
func (g *Gateway) declareUndefined(ctx context.Context, c queueapi.Caller, existing, q *Queue, dryRun bool) error {
	e := existing.Entry
	has, needs := g.queues.Config(e.Key()), creationNeeds(q, e.Key())
	argument := contradiction(q, &has)
	if !madeByAMQP(e) {
		like := *q
		like.Durable, like.AutoDelete = q.Durable || !e.CameByJoining(), false // nobody has asked for such a group to be durable
		if err := like.Equivalent(q); err != nil {
			return unmet(err)
		}
		argument = cmp.Or(argument, onlyOfAMQP(q.Rules, &has))
		needs = append(needs, queueapi.Need{Op: queueapi.OpConfigure, Queue: e.Key()})
	}
	if argument != "" {
		return errorf(PreconditionFailed, "inequivalent arg '%s' for %s: it was not declared over AMQP, and has another setting; "+
			"leave the argument out, or see: fanfold queue describe %s", argument, q, e.Key().Args())
	}
	// The first declaration with arguments is kept, so that it still fits after an operator has changed a setting.
	keeps := existing.Version == 0 && len(configsOf(q)) > 0 && !slices.ContainsFunc(needs, func(n queueapi.Need) bool { return !g.queues.May(c, n) })
	if !madeByAMQP(e) && !keeps && q.Rules.ConsumerTimeout < 0 { // that argument concerns only AMQP's consumers, and has no config
		return nil
	}
	if existing.Version != 0 {
		return unmet(existing.Equivalent(q))
	}
	kept := *q
	kept.Topic, kept.Foreign = e.Topic, !madeByAMQP(e)
	return g.define(ctx, c, needs, dryRun, writing(g.current(), &kept, e.Owners()...)...)
}

// markConsumed notes that an auto-delete queue has had a consumer, so that it also goes if this node dies.
func (g *Gateway) markConsumed(ctx context.Context, of *Queue) error {
	_, err := repeated(func() (bool, error) {
		v := g.current()
		q := v.stored(of.ID())
		if q == nil || q.Entry.ID != of.Entry.ID || !q.AutoDelete || q.Consumed {
			return false, nil
		}
		marked := *q
		marked.Consumed = true
		old, _ := v.defs.Get(q.DefinitionKey())
		return true, g.define(ctx, queueapi.Caller{}, nil, false,
			queueapi.Change{Key: q.DefinitionKey(), Value: marked.DefinitionValue(), Owners: old.Owners, Checked: true, Version: old.Version})
	})
	return err
}
