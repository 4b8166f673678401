package declare

import (
	"cmp"
	"context"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// deletion takes an entry that is absent. The jobs of a deleted queue are no surprise, and neither are their records.
// These count only if another queue reads them, or if the file also changes what the topic keeps.
func (f *future) deletion(ctx context.Context, e declared.Entry) (err error) {
	var gone queueapi.Entry
	q, plain := e.Thing.(*declared.Queue)
	if plain {
		name := queueapi.Queue{Topic: q.Name, Group: cmp.Or(q.Group, q.Name)}
		if err := f.Queues.Allow(f.caller, queueapi.Need{Op: queueapi.OpDiscard, Queue: name}); err != nil {
			return err
		}
		gone = f.defs.Queue(name)
	} else if o, err := f.declare(ctx, f.caller, e, declared.Mode{DryRun: true}); err != nil || o.Result != declared.Deleted { // it checks the rights
		return err
	}
	switch t := e.Thing.(type) {
	case *declared.AMQPQueue:
		gone = f.defs.Named(queueapi.Name{VirtualHost: e.VirtualHost, Name: e.Name})
	case *declared.SQSQueue:
		if effect := f.effectOnSQS(ctx, f.caller, t); effect != nil {
			gone = f.defs.Queue(effect.Queue)
		}
	}
	if f.defs, err = f.defs.WithoutQueue(gone, !f.keepsLess || !plain && gone.HasOwnTopic()); err != nil {
		return err
	}
	f.deleted = &e
	f.defs, err = f.AMQP.Without(f.defs, e)
	return err
}

// countWaiting notes what the last step deletes of the messages that gateways keep in queues of their own.
func (f *future) countWaiting(ctx context.Context, before queueapi.Definitions) error {
	if f.deleted == nil {
		return nil
	}
	n, err := f.AMQP.DelayedLost(ctx, before, f.defs)
	if n > 0 {
		f.lasting = append(f.lasting, "it removes "+units.Plural(n, "delayed message"))
	}
	if err != nil || f.SNS == nil {
		return err
	}
	n, err = f.SNS.Undelivered(ctx, f.inAWS(), *f.deleted)
	if n > 0 {
		f.lasting = append(f.lasting, "it removes "+units.Plural(n, "undelivered message"))
	}
	return err
}
