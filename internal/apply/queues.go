package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// SpecOf converts a declared queue to a creation request.
func SpecOf(q *declared.Queue, now time.Time) (s queuewire.Spec, err error) {
	s = queuewire.Spec{
		Queue: admin.Queue{Topic: q.Name, Group: cmp.Or(q.Group, q.Name)}, Partitions: q.Partitions, Replicas: int32(q.Replicas),
		DeadLetterQueue: q.DeadLetterQueue, Push: queuewire.Push{URL: q.Push, Secret: q.PushSecret}, Unset: q.Unset,
	}
	if q.DeadLetterTopic != nil {
		s.DeadLetters, s.NoDeadLetters = *q.DeadLetterTopic, *q.DeadLetterTopic == ""
	}
	if q.PushTimeout != "" {
		timeout, err := units.ParseDuration(q.PushTimeout)
		s.Push.TimeoutMillis = timeout.Milliseconds()
		if err != nil || s.Push.TimeoutMillis <= 0 {
			return s, errors.New("push_timeout is from 1ms to 1h")
		}
	}
	if q.From != "" {
		if s.From, err = admin.ParseFrom("from", q.From, now); err != nil {
			return s, err
		}
	}
	if s.Configs, err = q.AsConfigs(); err != nil {
		return s, err
	}
	others, err := plainConfigs(configs.Group, q.Configs)
	for name, value := range others {
		err = cmp.Or(err, admin.AddConfig(&s, name, value))
	}
	if err != nil || q.RetryFor == nil {
		return s, err
	}
	period, err := units.ParseDuration(*q.RetryFor)
	if err == nil {
		s.RetryForMillis, err = setting.RetryForMillis(period, s.Configs)
	}
	if err != nil {
		return s, fmt.Errorf("retry_for: %w", err)
	}
	return s, nil
}

func declareQueue(ctx context.Context, c *admin.Client, q *declared.Queue, m declared.Mode) (o declared.Outcome, _ error) {
	spec, err := SpecOf(q, c.Now())
	if err != nil {
		return o, err
	}
	if q.Absent {
		deleted, err := admin.DeleteQueue(ctx, c, spec.Queue, admin.QueueDeletion{IfExists: true, DryRun: m.DryRun})
		o = q.Outcome(err == nil && deleted.Result != "missing")
		switch {
		case !o.Differs():
		case deleted.Ready == nil:
			o.Detail = "with an unknown number of unfinished jobs"
		case *deleted.Ready > 0:
			o.Detail = "with " + units.Plural(*deleted.Ready, "unfinished job")
		}
		return o, err
	}
	if o, err = resizeQueueTopic(ctx, c, &spec, m); err != nil {
		return o, err
	}
	// The broker would reject a dead-letter queue that the plan has not created yet.
	if m.Plans(declared.KindQueue) && q.DeadLetterTopic == nil {
		o.Compare("dead_letter_queue", "", spec.DeadLetterQueue)
		spec.DeadLetterQueue, spec.NoDeadLetters = "", true
	}
	if m.Plans(declared.KindCluster) { // the broker does not have the prefix of that topic yet
		o.Compare("dead_letter_topic", "", spec.DeadLetters)
		spec.DeadLetters = ""
		spec.NoDeadLetters = true
	}
	if m.OnlyCreate {
		spec.Mode = queuewire.OnlyCreate
	}
	spec.DryRun = m.DryRun
	made, err := admin.CreateQueue(ctx, c, spec)
	if err != nil {
		return o, err
	}
	if made.Existed {
		compareQueue(&o, made)
	} else {
		o.Result, o.Changes = declared.Created, nil
	}
	if o.Differs() {
		o.Detail, o.PushSecret = strings.Join(made.Notes, "; "), made.PushSecret
	} else if q.Push != "" { // an unchanged push may have stopped
		o.Detail = strings.Join(made.Notes, "; ")
	}
	return o, nil
}

// resizeQueueTopic grows an existing topic to the spec's partition count, because creating a queue applies that count
// only to a new topic.
func resizeQueueTopic(ctx context.Context, c *admin.Client, spec *queuewire.Spec, m declared.Mode) (declared.Outcome, error) {
	t := &declared.Topic{Name: spec.Topic, Partitions: spec.Partitions, Replicas: int16(spec.Replicas)}
	if t.Partitions == 0 && t.Replicas == 0 {
		return t.Outcome(true), nil
	}
	if !m.DryRun { // the client remembers that the plan found no topic, but an entry of SQS or AMQP may have created it since
		if err := refreshTopic(ctx, c, t.Name); err != nil {
			return declared.Outcome{}, err
		}
	}
	switch has, err := admin.LookUpTopic(ctx, c, t.Name); {
	case lacksTopic(err):
		return t.Outcome(true), nil
	case err != nil:
		return declared.Outcome{}, err
	default:
		spec.Partitions = 0
		return changeTopic(ctx, c, has, t, nil, m)
	}
}

// compareQueue records the changes to an existing queue in o, using the file's field names.
func compareQueue(o *declared.Outcome, made *queuewire.Made) {
	for _, t := range made.Created {
		o.Compare("topic", "", t.Name)
	}
	for _, change := range made.Changes {
		if change.Before == change.After { // the broker hides the secret parts of a URL
			change.After += " (with another secret)"
		}
		o.Compare(change.Name, change.Before, change.After)
	}
	for i, c := range o.Changes {
		o.Changes[i] = withFieldName(c)
	}
}

// withFieldName names a config by its field, if it has one.
func withFieldName(c declared.Change) declared.Change {
	return declared.Change{What: cmp.Or(setting.Of(c.What).Field, c.What), Before: admin.ReadableValue(c.What, c.Before), After: admin.ReadableValue(c.What, c.After)}
}
