package queueapi

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// Reconfiguration changes the configs of a queue and its topic, together with the definitions that record where
// those configs come from.
type Reconfiguration struct {
	Of          Entry // if Ops is empty, only the topic is needed
	Ops         []cluster.ConfigOp
	TopicOps    []cluster.ConfigOp
	Definitions []Change
	// Layers are written after the configs, because the new configs would otherwise be recorded as explicitly set
	// values. Definitions must remove the previous layers.
	Layers []Change
}

// Reconfigure applies the changes atomically. It checks no permissions, because gateways use it for policies that
// were authorized when they were defined. The error is [Outdated] if a queue or a definition has changed since the
// snapshot base.
func (s *Service) Reconfigure(ctx context.Context, base Definitions, changes []Reconfiguration) error {
	ctx, end, err := s.Begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	p := catalog.NewPlan(base.image)
	for _, c := range changes {
		c.addTo(p)
	}
	if err := s.commit(ctx, Itself(""), p); err != nil {
		return classify(err, Unavailable)
	}
	s.queues.AwaitEffects(ctx, p)
	return nil
}

// commandSink is a *catalog.Plan, or a *draft.
type commandSink interface {
	Add(cluster.Command)
	Define(...Change)
}

func (c *Reconfiguration) addTo(p commandSink) {
	p.Define(c.Definitions...)
	if len(c.Ops) > 0 || len(c.Layers) > 0 && c.Of.Version > 0 { // check the version from which the Layers were computed
		p.Add(&cluster.ChangeQueue{ID: c.Of.ID, Version: c.Of.Version, Ops: c.Ops})
	}
	if len(c.TopicOps) > 0 {
		p.Add(&cluster.AlterTopicConfigs{ID: c.Of.Log.ID, Ops: c.TopicOps})
	}
	p.Define(c.Layers...)
}

// AMQPLimits returns this node's limits for AMQP clients.
func (s *Service) AMQPLimits() configs.AMQPLimits { return s.queues.Settings().Gateways.AMQPLimits }

// Layers returns the configs that policies apply to a queue. If q has no group, it refers to a stream's topic.
func (d Definitions) Layers(q Queue) setting.Layers { return catalog.Layers(d.image, q) }

// UsualDeadTopic returns dlq.NAME for the topic of a queue, or "" if there is no such dead-letter topic.
func (s *Service) UsualDeadTopic(d Definitions, topic string) string {
	if name := s.queues.Settings().Share.DeadLetterPrefix + topic; name != topic && catalog.TakesDeadLetters(d.Topic(name)) {
		return name
	}
	return ""
}
