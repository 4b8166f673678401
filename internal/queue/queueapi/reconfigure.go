package queueapi

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Reconfiguration changes the configs of a queue and of its topic, together with the definitions that say why.
type Reconfiguration struct {
	Of          Entry // without Ops it needs only its topic
	Ops         []cluster.ConfigOp
	TopicOps    []cluster.ConfigOp
	Definitions []Change
	// Layers are written after the configs, which they would otherwise take for the queue's own. Definitions
	// removes the ones from before.
	Layers []Change
}

// Reconfigure applies all changes or none. A gateway calls it by itself, for rules whose rights were checked when they
// were defined. The error is [Outdated] if a queue or a definition has changed since the gateway has read base.
func (s *Service) Reconfigure(ctx context.Context, base Definitions, changes []Reconfiguration) error {
	ctx, end, err := s.Begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ctx, changeWithin)
	defer cancel()
	p := catalog.NewPlan(base.image)
	for _, c := range changes {
		c.addTo(p)
	}
	if err := s.commit(ctx, Itself(""), p); err != nil {
		return classify(err, Unavailable)
	}
	inner(s).AwaitEffects(ctx, p)
	return nil
}

// stepTaker is a *catalog.Plan, or a *draft.
type stepTaker interface {
	Add(cluster.Command)
	Define(...Change)
}

func (c *Reconfiguration) addTo(p stepTaker) {
	p.Define(c.Definitions...)
	if len(c.Ops) > 0 || len(c.Layers) > 0 && c.Of.Version > 0 { // the Layers rest on this version
		p.Add(&cluster.ChangeQueue{ID: c.Of.ID, Version: c.Of.Version, Ops: c.Ops})
	}
	if len(c.TopicOps) > 0 {
		p.Add(&cluster.AlterTopicConfigs{ID: c.Of.Log.ID, Ops: c.TopicOps})
	}
	p.Define(c.Layers...)
}

// AMQPLimits returns the settings of this node that limit the clients of AMQP.
func (s *Service) AMQPLimits() configs.AMQPLimits { return inner(s).Settings().Gateways.AMQPLimits }

// Layers returns what policies give to a queue. Without a group, q is the topic of a stream.
func (d Definitions) Layers(q Queue) setting.Layers { return catalog.Layers(d.image, q) }

// UsualDeadTopic returns dlq.NAME for the topic of a queue, or "" if there is no such dead-letter topic.
func (s *Service) UsualDeadTopic(d Definitions, topic string) string {
	if name := inner(s).Settings().Share.DeadLetterPrefix + topic; name != topic && catalog.TakesDeadLetters(d.Topic(name)) {
		return name
	}
	return ""
}
