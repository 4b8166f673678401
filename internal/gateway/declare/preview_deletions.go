package declare

import (
	"cmp"
	"context"

	"github.com/fanfold/fanfold/cluster"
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
	} else {
		gone = f.gatewayQueue(ctx, e)
	}
	if f.defs, err = f.defs.WithoutQueue(gone, !f.keepsLess || !plain && gone.HasOwnTopic()); err != nil {
		return err
	}
	f.deleted = &e
	f.defs, err = f.AMQP.Without(f.defs, e)
	return err
}

// gatewayQueue returns the queue behind an AMQP or SQS entry. For other entries, the result does not work.
func (f *future) gatewayQueue(ctx context.Context, e declared.Entry) (none queueapi.Entry) {
	switch t := e.Thing.(type) {
	case *declared.AMQPQueue:
		return f.defs.Named(queueapi.Name{VirtualHost: e.VirtualHost, Name: e.Name})
	case *declared.SQSQueue:
		if effect := f.effectOnSQS(ctx, f.caller, t); effect != nil {
			return f.defs.Queue(effect.Queue)
		}
	}
	return none
}

// addContents adds to the dry run of a deletion how many jobs and records the queue, stream or topic has. The dry run
// has checked the caller's permissions. The count is a detail and not a risk, because the file asks for this deletion.
func (s *Service) addContents(ctx context.Context, c queueapi.Caller, e declared.Entry, o *declared.Outcome) error {
	ctx, end, err := s.Queues.Turn(ctx, c, "")
	if err != nil {
		return err
	}
	defer end()
	f := future{Service: s, caller: c, defs: s.Queues.Definitions()}
	var topic *cluster.Topic
	switch e.Thing.(type) {
	case *declared.Topic:
		topic = f.defs.Topic(e.Name)
	case *declared.AMQPQueue:
		topic = s.AMQP.TopicOfStream(f.defs, e)
	}
	var after queueapi.Definitions
	if topic != nil {
		after, err = f.defs.With(&cluster.DeleteTopic{ID: topic.ID})
	} else {
		after, err = f.defs.WithoutQueue(f.gatewayQueue(ctx, e), false)
	}
	if err != nil {
		return err
	}
	if contents := s.Queues.WouldDelete(ctx, c, f.defs, after); contents != nil {
		o.Detail = "with " + contents.Total()
	}
	return nil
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
