package queueapi

import (
	"cmp"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// DefaultOf returns the value of a config for a queue that does not set it.
func (s *Service) DefaultOf(config string) string { return s.queues.ConfigValue(nil, config) }

// NewConfigs returns the configs that a new queue gets unless its declaration or its group sets them.
func (s *Service) NewConfigs() map[string]string { return s.withLockLimit(setting.ForNew(0)) }

// NewDeadConfigs returns the configs of the queue that is created together with a dead-letter topic.
func (s *Service) NewDeadConfigs() map[string]string {
	return s.withLockLimit(setting.ForNew(setting.KeepsJobs))
}

// withLockLimit adds the lock limit of new queues to configs, unless the operator has chosen a limit for the broker.
func (s *Service) withLockLimit(configs map[string]string) map[string]string {
	if !s.queues.SetOnBroker(setting.MaxLocks) {
		configs[setting.MaxLocks] = setting.NewMaxLocks
	}
	return configs
}

// DefaultDeadTopic returns a queue's default dead-letter topic: the topic that all queues of its group share, or else dlq.NAME.
func (s *Service) DefaultDeadTopic(q Queue) string {
	image := s.queues.Image()
	usual := s.queues.Settings().Share.DeadLetterPrefix + q.Topic
	for other := range image.QueuesOfGroup(q.Group) {
		if other.Topic != q.Topic {
			return cmp.Or(catalog.OwnDeadTopic(image.AgreedConfigs(q.Group)), usual)
		}
	}
	return usual
}
