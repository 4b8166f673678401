package queueapi

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// Reconfiguration changes the configs of a queue and of its topic, together with the definitions that say why.
type Reconfiguration struct {
	Of          Entry // without Ops it needs only its topic
	Ops         []cluster.ConfigOp
	TopicOps    []cluster.ConfigOp
	Definitions []Change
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
		p.Define(c.Definitions...)
		if len(c.Ops) > 0 {
			p.Add(&cluster.ChangeQueue{ID: c.Of.ID, Version: c.Of.Version, Ops: c.Ops})
		}
		if len(c.TopicOps) > 0 {
			p.Add(&cluster.AlterTopicConfigs{ID: c.Of.Log.ID, Ops: c.TopicOps})
		}
	}
	if err := s.commit(ctx, Itself(""), p); err != nil {
		return classify(err, Unavailable)
	}
	inner(s).AwaitEffects(ctx, p)
	return nil
}

// PoliciesLevel begins the policies of AMQP, and the call with which its gateways ask each other for their connections.
const PoliciesLevel = 9

// AMQPLimits returns the settings of this node that limit the clients of AMQP.
func (s *Service) AMQPLimits() configs.AMQPLimits { return inner(s).Settings().Gateways.AMQPLimits }
