package queue

import (
	"context"
	"maps"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/removal"
)

// DeadEnds says which queues send their dead letters to an exchange that passes them to no queue. Such jobs are lost.
type DeadEnds struct {
	Before, After func(queuewire.Queue) bool // nil: none
	Topics        []string                   // of the queues for which only After is true
}

// EffectOf counts the jobs and records that would go, or run early, if the metadata changed (package removal).
func (s *Service) EffectOf(ctx context.Context, before, after *cluster.Image, ends DeadEnds) removal.Effect {
	return s.removals().Count(ctx, s.settingsIn(before, ends.Before), s.settingsIn(after, ends.After), ends.Topics)
}

// RewindWouldRemove counts the jobs that would expire or overflow after a rewind.
func (s *Service) RewindWouldRemove(ctx context.Context, r *queuewire.Rewinding) []queuewire.Removal {
	return s.removals().CountRewind(ctx, s.settingsIn(s.node.Image(), nil), r)
}

func (s *Service) removals() removal.Counter {
	leader := func(topic cluster.TopicID, partition int32) int32 { return s.node.Leader(topic, partition).Node }
	return removal.Counter{Queues: s, Peers: s.peers, Hub: s.Hub, Leader: leader}
}

// settingsIn returns the rules that this node would follow with an image. Only one goroutine may use the result.
func (s *Service) settingsIn(image *cluster.Image, isDeadEnd func(queuewire.Queue) bool) removal.Settings {
	now, limits := s.node.Configs(), s.host.Settings()
	broker := image.BrokerConfig(s.node.NodeID(), now.Static)
	if !maps.Equal(broker.DynamicDefault, now.DynamicDefault) || !maps.Equal(broker.Dynamic, now.Dynamic) {
		other, _ := configs.EffectiveBroker(broker) // an invalid value counts as the default
		limits = &other
	}
	var last *knownConfig
	return removal.Settings{Image: image, Broker: broker, Queue: func(q queuewire.Queue) removal.QueueRules {
		own := catalog.Configs(image, q)
		if !last.fits(own) {
			c, _ := effectiveUnder(broker, limits, own) // likewise
			last = &knownConfig{own, &c}
		}
		c := withImplied(image, q, own, last.effective)
		rules := rulesOf(&c, holdsExpiry(image, q))
		if isDeadEnd != nil && isDeadEnd(q) {
			rules.DeadLetters = false
		}
		return removal.QueueRules{RemovalRules: rules.RemovalRules(), MaxRunning: rules.MaxRunning, Keeps: c.SpareRecords}
	}}
}
