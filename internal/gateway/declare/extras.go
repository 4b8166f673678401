package declare

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// extras compares the queue of an entry with a new one. It returns nil if the entry is wrong, which its dry run says.
func (s *Service) extras(ctx context.Context, c queueapi.Caller, entry declared.Entry) *apply.Extras {
	defs := s.Queues.Definitions()
	x := &apply.Extras{}
	var named, ofProtocol map[string]string
	switch t := entry.Thing.(type) {
	case *declared.Queue:
		x.Queue = queueapi.Queue{Topic: t.Name, Group: cmp.Or(t.Group, t.Name)}
		named = s.namedBy(t)
	case *declared.AMQPQueue:
		e := defs.Named(queueapi.Name{VirtualHost: entry.VirtualHost, Name: entry.Name})
		if !e.Works() || !s.AMQP.HasMade(e) || !s.Queues.May(c, queueapi.Need{Op: queueapi.OpDescribe, Queue: e.Key()}) {
			return nil
		}
		x.Queue = e.Key()
		x.Fixed = argumentsBeyond(t, s.AMQP.ImpliedArguments(e))
	case *declared.Subscription:
		if s.SNS != nil {
			l := s.AWS
			l.Caller = c
			l.Region = t.Region
			x.Attributes = s.SNS.AttributesBeyond(ctx, l, t)
		}
		return x
	case *declared.SQSQueue:
		effect := s.effectOnSQS(ctx, c, t)
		if effect == nil {
			return nil
		}
		x.Queue = effect.Queue
		x.Attributes = effect.Extras
		named = effect.Configs
		ofProtocol = sqs.NewConfigs(t.Name)
	default:
		return nil
	}
	x.Named = slices.Collect(maps.Keys(named))
	e := defs.Queue(x.Queue)
	if err := s.Queues.Allow(c, queueapi.Need{Op: queue.OpDescribeConfigs, Queue: x.Queue}); err != nil {
		x.Hidden = err.Error()
	} else if e.Works() {
		s.compareWithNew(x, defs, e, ofProtocol)
	}
	return x
}

// argumentsBeyond returns the policy_arguments that an entry lacks, or "".
func argumentsBeyond(q *declared.AMQPQueue, has amqp.Table) string {
	beyond := amqp.ArgumentsInFile(has)
	delete(beyond, "x-queue-type") // the default of its virtual host
	maps.DeleteFunc(beyond, func(name string, _ any) bool { return q.Implied[name] != nil })
	if len(beyond) == 0 {
		return ""
	}
	text, _ := json.Marshal(beyond) // it has only JSON's values
	return string(text)
}

// namedBy returns the configs that an entry decides.
func (s *Service) namedBy(q *declared.Queue) map[string]string {
	spec, err := apply.SpecOf(q, s.Queues.Now())
	if err != nil {
		return nil
	}
	named := spec.Configs
	_, _ = setting.Change{Asked: named, Has: s.Queues.DefaultOf}.FitBackoff() // it adds what a backoff implies
	if _, asConfig := named[setting.DeadLetters]; asConfig || q.DeadLetterTopic != nil || q.DeadLetterQueue != "" {
		named[setting.DeadLetters] = ""
		named[setting.DeadLettersTo] = ""
	}
	if spec.RetryForMillis > 0 {
		named[setting.Deliveries] = ""
	}
	if spec.Push != (queuewire.Push{}) {
		named[apply.PushSetting] = ""
	}
	if q.PushTimeout != "" || q.Push == "none" {
		named[apply.PushTimeoutSetting] = ""
	}
	return named
}

// compareWithNew notes the queue's own configs that a new queue would not have. What policies give is not its own.
func (s *Service) compareWithNew(x *apply.Extras, defs queueapi.Definitions, e queueapi.Entry, ofProtocol map[string]string) {
	own := defs.Layers(e.Key()).Own(e.Configs)
	fresh := s.configsOfNew(e, own, ofProtocol)
	x.DeadLettersTo = cmp.Or(own[setting.DeadLettersTo], setting.ToTopic)
	if !e.OnlyJoined() { // such a group gets its dead letters when it is declared
		own[setting.DeadLetters] += ""
	}
	if own[setting.DeadLetters] != fresh[setting.DeadLetters] { // the two name one target
		own[setting.DeadLettersTo] = cmp.Or(own[setting.DeadLettersTo], setting.ToTopic)
	} else if own[setting.DeadLetters] == "" {
		delete(own, setting.DeadLettersTo)
	}
	for _, name := range slices.Sorted(maps.Keys(own)) {
		value, set := fresh[name]
		if !set {
			value = s.Queues.DefaultOf(name)
		}
		isState := name == setting.Paused || name == setting.Name || name == setting.Reset
		if isState || admin.SameValue(configs.Lookup(configs.Group, name), own[name], value) {
			continue
		}
		x.Configs = append(x.Configs, declared.Change{What: name, Before: own[name], After: value})
		if !set {
			x.Unset = append(x.Unset, name)
		}
	}
	if push := defs.PushTarget(e.Key()); push.URL != "" {
		x.Configs = append(x.Configs, declared.Change{What: apply.PushSetting, Before: declared.PublicURL(push.URL), After: "none"})
		x.SecretPush = push.URL != declared.PublicURL(push.URL)
		if usual := queueapi.DefaultPushTimeout.Milliseconds(); push.TimeoutMillis != usual {
			x.Configs = append(x.Configs, declared.Change{What: apply.PushTimeoutSetting, Before: declared.DurationText(push.TimeoutMillis), After: declared.DurationText(usual)})
		}
	}
}

// configsOfNew returns the configs that a queue would have if it were created by its name, and its arguments of AMQP.
func (s *Service) configsOfNew(e queueapi.Entry, own, ofProtocol map[string]string) map[string]string {
	switch {
	case s.AMQP.HasMade(e):
		ofProtocol = s.AMQP.DeclaredConfigs(e)
	case e.HasOwnTopic() && own[setting.LimitAt] == "take":
		ofProtocol = sqs.NewConfigs(e.FullName().Name)
	}
	fresh := s.Queues.NewConfigs()
	maps.Copy(fresh, ofProtocol)
	usual := s.Queues.DefaultDeadTopic(e.Key())
	switch {
	case e.HoldsDeadLetters:
		fresh[setting.DeadLetters] = ""
	case ofProtocol == nil, fresh[setting.DeadLetters] == "" && own[setting.DeadLetters] == usual: // a delivery limit adds it unasked
		fresh[setting.DeadLetters] = usual
		delete(fresh, setting.DeadLettersTo)
	default:
		fresh[setting.DeadLetters] += ""
	}
	return fresh
}

// effectOnSQS returns nil if the queue is new, or if the dry run of the entry fails.
func (s *Service) effectOnSQS(ctx context.Context, c queueapi.Caller, q *declared.SQSQueue) *sqs.Effect {
	if s.SNS == nil {
		return nil
	}
	l := s.AWS
	l.Caller = c
	l.Region = q.Region
	return s.SNS.SQS.EffectOf(ctx, l, q)
}
