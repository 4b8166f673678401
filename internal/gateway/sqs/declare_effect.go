package sqs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Effect is what the entry of a file means for a queue that exists.
type Effect struct {
	Queue   queueapi.Queue
	Configs map[string]string // that its attributes stand for
	Extras  []declared.Change // the other attributes that the queue has and the entry lacks, with their defaults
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
	set, err := r.parseDeclared(q.Name, declared.Mode{})
	if err != nil { // the file may create its dead-letter queue first
		if set, err = r.parseDeclared(q.Name, declared.Mode{Planned: []declared.Ref{{Kind: declared.KindQueue}}}); err != nil {
			return nil
		}
		set.configs[setting.DeadLetters] = q.Entry.DeadLetterTarget()
		set.configs[setting.DeadLettersTo] = q.rules.DeadLettersTo
		set.configs[setting.Deliveries] = fmt.Sprint(q.rules.DeliveryCountLimit)
	}
	set.dropExpired(q)
	effect := &Effect{Queue: q.Queue, Configs: set.configs}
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
