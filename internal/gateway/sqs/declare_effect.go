package sqs

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Effect is what the entry of a file means for a queue that exists.
type Effect struct {
	Queue   queueapi.Queue
	Configs map[string]string // that its attributes stand for
	Extras  []declared.Change // the other attributes that the queue has and the entry lacks, with their defaults
	// NewTarget is the topic of a dead-letter queue that the file has yet to create. Configs has the old one.
	NewTarget string
}

// NewConfigs returns the configs of a queue that is created without attributes.
func NewConfigs(name string) map[string]string {
	return defaultConfigs(strings.HasSuffix(name, fifoSuffix))
}

// EffectOf returns nil if the queue is missing, or if Declare refuses the entry.
func (g *Gateway) EffectOf(ctx context.Context, l aws.Local, wanted *declared.SQSQueue) *Effect {
	r := request{l.Request(ctx, aws.MapParams(wanted.Attributes, "Attribute", "Name", "Value")...), g}
	q, err := r.find(r.FullName(wanted.Name), queueapi.OpDescribe)
	if err != nil {
		return nil
	}
	effect := &Effect{Queue: q.Queue}
	set, err := r.parseDeclared(q.Name, declared.Mode{})
	if err != nil { // the file may create its dead-letter queue first
		if set, err = r.parseDeclared(q.Name, declared.Mode{Planned: []declared.Ref{{Kind: declared.KindQueue}}}); err != nil {
			return nil
		}
		set.configs[setting.DeadLetters] = q.Entry.DeadLetterTarget()
		set.configs[setting.DeadLettersTo] = q.rules.DeadLettersTo
		policy, target, _ := r.readRedrive(q.Name, set.values[attrRedrive]) // parseDeclared has checked it
		set.configs[setting.Deliveries] = string(policy.Receives)
		effect.NewTarget = QueueOf(target).Topic
	}
	set.dropExpired(q)
	effect.Configs = set.configs
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		has, initial := q.stored.Attributes[name], attributes[name].initial
		if name == attrKeyPeriod {
			initial = defaultKeyPeriod
		}
		_, named := wanted.Attributes[name]
		implied := name == attrManagedSSE && wanted.Attributes[attrKey] != ""
		if has != "" && has != initial && !named && !implied && name != attrVisibility {
			effect.Extras = append(effect.Extras, declared.Change{What: name, Before: has, After: initial})
		}
	}
	return effect
}

// SpecOfNew returns the queue that an entry creates. It leaves out the dead-letter queue, which may not exist yet.
func (g *Gateway) SpecOfNew(ctx context.Context, l aws.Local, wanted *declared.SQSQueue) (queuewire.Spec, error) {
	l.Region = wanted.Region
	r := request{l.Request(ctx), g}
	name := r.FullName(wanted.Name)
	spec := queuewire.Spec{Queue: QueueOf(name), Configs: NewConfigs(name), NoDeadLetters: true}
	given := maps.Clone(wanted.Attributes)
	delete(given, attrRedrive)
	set, err := r.parseAttributes(name, given)
	if err == nil {
		maps.Copy(spec.Configs, set.configs)
	}
	return spec, err
}
