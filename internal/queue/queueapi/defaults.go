package queueapi

import (
	"cmp"

	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// DefaultOf returns the value of a config for a queue that does not set it.
func (s *Service) DefaultOf(config string) string { return inner(s).ConfigValue(nil, config) }

// DefaultDeadTopic returns the dead-letter topic that a queue would have got if nobody had named one: the one that all
// queues of its group share, or dlq.NAME.
func (s *Service) DefaultDeadTopic(q Queue) string {
	image := inner(s).Image()
	usual := inner(s).Settings().Share.DeadLetterPrefix + q.Topic
	for other := range image.QueuesOfGroup(q.Group) {
		if other.Topic != q.Topic {
			return cmp.Or(catalog.OwnDeadTopic(image.AgreedConfigs(q.Group)), usual)
		}
	}
	return usual
}
