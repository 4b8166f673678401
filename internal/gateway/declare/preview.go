package declare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// preview returns the harm of the last step, if it comes after the others. It changes nothing.
func (s *Service) preview(ctx context.Context, c queueapi.Caller, steps []*apply.Step) (harm apply.Harm, _ error) {
	ctx, end, err := s.Queues.Turn(ctx, c, "")
	if err != nil {
		return harm, err
	}
	defer end()
	// A gateway reads its entry with the newest metadata. If another call has just changed that, the step does not fit the base.
	for attempt := 1; ; attempt++ {
		base := s.Queues.Definitions()
		harm, err = s.previewFrom(ctx, c, base, steps)
		if err == nil || attempt == previewAttempts || base == s.Queues.Definitions() {
			return harm, err
		}
	}
}

// previewAttempts bounds the work for a wrong step while the metadata keeps changing.
const previewAttempts = 5

func (s *Service) previewFrom(ctx context.Context, c queueapi.Caller, base queueapi.Definitions, steps []*apply.Step) (harm apply.Harm, _ error) {
	f := future{Service: s, caller: c, defs: base}
	before := f.defs
	for _, step := range steps {
		if step == nil {
			return harm, errors.New("a step of a preview cannot be null")
		}
		before = f.defs
		f.lasting = nil
		f.grown = nil
		f.deleted = nil
		if err := cmp.Or(f.take(ctx, step), ctx.Err()); err != nil {
			return harm, err
		}
	}
	if err := f.countWaiting(ctx, before); err != nil {
		return harm, err
	}
	effect := s.Queues.EffectOf(ctx, c, before, f.defs)
	if effect.RunsEarly != nil { // as text, because released command lines refuse a response with a new field
		f.lasting = append(f.lasting, "it turns delays off, so "+effect.RunsEarly.String()+" will run early")
	}
	harm = apply.Harm{Removes: effect.Removes, Lasting: f.lasting, SameQueues: f.defs.SameQueues(before)}
	if f.grown != nil && *f.grown != f.defs { // the partitions split the old length limit, until the new one is set
		if meanwhile := s.Queues.WouldRemove(ctx, c, before, *f.grown); meanwhile != nil && (harm.Removes == nil || meanwhile.Jobs > harm.Removes.Jobs) {
			harm.Removes = meanwhile
		}
	}
	return harm, nil
}

// addRisks counts for the command line of Fanfold 0.4, which asks for no preview, and relies on the dry run.
func (s *Service) addRisks(ctx context.Context, c queueapi.Caller, entry *declared.File, o *declared.Outcome) error {
	if changes := len(entry.Policies) > 0 && o.Differs() || len(entry.SQSQueues) > 0 && o.Result == declared.Changed; !changes {
		return nil
	}
	harm, err := s.preview(ctx, c, []*apply.Step{{Entries: *entry}})
	o.Risks = harm.Risks()
	return err
}

// future is the metadata as some steps would leave it. It leaves out new topics and their queues, which have nothing to lose.
type future struct {
	*Service
	caller  queueapi.Caller
	defs    queueapi.Definitions
	lasting []string              // see apply.Harm
	grown   *queueapi.Definitions // when the step has added partitions, which it does before it changes configs
	deleted *declared.Entry       // by the step
	// keepsLess says that a step has set configs of a topic or of the cluster.
	keepsLess bool
}

// take adds a step, if the caller has the rights for it.
func (f *future) take(ctx context.Context, step *apply.Step) (err error) {
	entries := step.Entries.Entries()
	if len(step.Entries.Policies) > 0 {
		return f.policies(step.Entries.Policies)
	}
	if len(entries) != 1 {
		return errOneThing
	}
	switch t := entries[0].Thing.(type) {
	case *declared.Cluster:
		f.keepsLess = true
		return f.configure(queueapi.Need{Op: queue.OpConfigureCluster}, t.Configs, t.Absent, func(ops []cluster.ConfigOp) cluster.Command {
			return &cluster.AlterBrokerConfigs{Node: cluster.AllNodes, Ops: ops}
		})
	case *declared.Group:
		if f.defs.Topic(t.Configs[setting.DeadLetters]) == nil { // the file creates it
			delete(t.Configs, setting.DeadLetters)
		}
		right := queueapi.Need{Op: queue.OpConfigureGroup, Queue: queueapi.Queue{Group: t.Name}}
		return f.configure(right, t.Configs, t.Absent, func(ops []cluster.ConfigOp) cluster.Command {
			return &cluster.AlterGroupConfigs{Group: t.Name, Ops: ops}
		})
	case *declared.Topic:
		return f.topic(t)
	}
	if entries[0].Absent {
		return f.deletion(ctx, entries[0])
	}
	switch t := entries[0].Thing.(type) {
	case *declared.Queue:
		t.Unset = step.Unset
		return f.queue(ctx, t)
	case *declared.SQSQueue:
		return f.sqsQueue(ctx, t)
	case *declared.Exchange, *declared.AMQPQueue, *declared.Binding: // they add to no count, so they need no rights
		f.defs, err = f.AMQP.WithRoute(f.defs, entries[0])
		return err
	}
	return fmt.Errorf("a %s has no preview", entries[0].Kind)
}

// configure sets some configs, or removes them.
func (f *future) configure(right queueapi.Need, given declared.Texts, remove bool, command func([]cluster.ConfigOp) cluster.Command) (err error) {
	if err := f.Queues.Allow(f.caller, right); err != nil {
		return err
	}
	var ops []cluster.ConfigOp
	for name, text := range given {
		op := cluster.ConfigOp{Name: name}
		if remove {
			op.Kind = cluster.ConfigDelete
		} else if op.Value, err = admin.PlainValue(name, text); err != nil {
			return err
		}
		ops = append(ops, op)
	}
	f.defs, err = f.defs.With(command(ops))
	return err
}

func (f *future) topic(wanted *declared.Topic) error {
	if err := f.grow(wanted.Name, wanted.Partitions); err != nil {
		return err
	}
	t := f.defs.Topic(wanted.Name)
	if t == nil || len(wanted.Configs) == 0 {
		return nil
	}
	f.keepsLess = true
	right := queueapi.Need{Op: queueapi.OpConfigure, Queue: queueapi.Queue{Topic: t.Name}}
	err := f.configure(right, wanted.Configs, false, func(ops []cluster.ConfigOp) cluster.Command {
		return &cluster.AlterTopicConfigs{ID: t.ID, Ops: ops}
	})
	if err == nil && isTiered(t) && !isTiered(f.defs.Topic(t.Name)) {
		f.lasting = append(f.lasting, "turning remote.storage.enable off deletes the records that are only in the object store")
	}
	return err
}

func isTiered(t *cluster.Topic) bool {
	return strings.EqualFold(strings.TrimSpace(t.Configs["remote.storage.enable"]), "true")
}

// grow adds partitions to a topic. They cannot be removed again, so it notes what relies on their number.
func (f *future) grow(name string, partitions int32) (err error) {
	if err := f.Queues.Allow(f.caller, queueapi.Need{Op: queueapi.OpDescribe, Queue: queueapi.Queue{Topic: name}}); err != nil {
		return err
	}
	t := f.defs.Topic(name)
	if t == nil || int(partitions) <= len(t.Partitions) {
		return nil
	}
	if err := f.Queues.Allow(f.caller, queueapi.Need{Op: queue.OpAddPartitions, Queue: queueapi.Queue{Topic: name}}); err != nil {
		return err
	}
	if len(t.Partitions) == 1 && f.AMQP.IsStream(name) {
		f.lasting = append(f.lasting, "it is a stream of AMQP, whose consumers cannot read a topic with more than one partition")
	}
	if len(t.Partitions) == 1 && f.AMQP.HasSingleConsumer(name) {
		f.lasting = append(f.lasting, "its single active consumer gets the messages in order only from one partition")
	}
	for q := range f.Image().QueuesOfTopic(name) {
		if setting.OrdersByKey(func(name string) string { return q.Configs[name] }) {
			f.lasting = append(f.lasting, "a queue of this topic delivers in order by key: "+admin.OrderHarm)
			break
		}
	}
	f.defs, err = f.defs.Previewed(queuewire.Preview{Topic: name, Partitions: partitions})
	f.grown = new(f.defs)
	return err
}

func (f *future) queue(ctx context.Context, q *declared.Queue) error {
	spec, err := apply.SpecOf(q, f.Queues.Now())
	if err = cmp.Or(err, f.grow(q.Name, q.Partitions)); err != nil || f.defs.Topic(q.Name) == nil {
		return err
	}
	spec.Push = queuewire.Push{}
	spec.Partitions = 0
	if !catalog.FirstOnTopic(f.Image(), spec.DeadLetterQueue).Works() { // the file creates it
		if spec.DeadLetterQueue != "" && !f.defs.Queue(spec.Queue).Works() {
			spec.NoDeadLetters = true
		}
		spec.DeadLetterQueue = ""
	}
	f.defs, err = f.Queues.WithQueue(ctx, f.caller, f.defs, spec)
	return err
}

func (f *future) sqsQueue(ctx context.Context, q *declared.SQSQueue) (err error) {
	effect := f.effectOnSQS(ctx, f.caller, q)
	if effect == nil {
		return f.newSQSQueue(ctx, q)
	}
	if err := f.Queues.Allow(f.caller, queueapi.Need{Op: queueapi.OpConfigure, Queue: effect.Queue}); err != nil {
		return err
	}
	f.defs, err = f.Queues.WithQueue(ctx, itself, f.defs, queuewire.Spec{Queue: effect.Queue, Mode: queuewire.OnlyChange, Configs: effect.Configs})
	if err == nil && effect.NewTarget != "" {
		ops := []cluster.ConfigOp{{Name: setting.DeadLetters, Value: effect.NewTarget}}
		f.defs = f.defs.Reconfigured(queueapi.Reconfiguration{Of: f.defs.Queue(effect.Queue), Ops: ops})
	}
	return err
}

// newSQSQueue adds a queue whose topic is there already.
func (f *future) newSQSQueue(ctx context.Context, q *declared.SQSQueue) error {
	if f.SNS == nil {
		return nil // the entry itself fails
	}
	spec, err := f.SNS.SQS.SpecOfNew(ctx, f.inAWS(), q)
	if err != nil || f.defs.Topic(spec.Topic) == nil || f.defs.Queue(spec.Queue).Works() {
		return err
	}
	f.defs, err = f.Queues.WithQueue(ctx, f.caller, f.defs, spec)
	return err
}

func (f *future) inAWS() aws.Local {
	l := f.AWS
	l.Caller = f.caller
	return l
}

func (f *future) policies(entries []*declared.Policy) (err error) {
	if err := f.Queues.Allow(f.caller, alterCluster); err != nil {
		return err
	}
	f.defs, err = f.AMQP.WithPolicies(f.defs, f.AMQP.ChangesOfEntries(entries))
	return err
}
