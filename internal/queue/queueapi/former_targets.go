package queueapi

import (
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Dead letters stay where they are when their queue gets another target. A definition lists the earlier topics, so
// that these jobs are not taken for finished ones.
const (
	formerTargetsPrefix = "queue/former-targets/" // and TOPIC/GROUP; the value has the topics, with spaces between them
	maxFormerTargets    = 16
)

func formerTargetsKey(q Queue) string { return formerTargetsPrefix + q.Topic + "/" + q.Group }

// formerTargets returns the topics that have got a queue's dead letters earlier, and are still queues. The default one is
// among them without a definition, because older releases and Kafka's requests for configs write none.
func (s *Service) formerTargets(d Definitions, q Queue) []string {
	stored, _ := d.Get(formerTargetsKey(q))
	topics := strings.Fields(stored.Value)
	if usual := s.DefaultDeadTopic(q); usual != q.Topic && !slices.Contains(topics, usual) {
		topics = slices.Insert(topics, 0, usual)
	}
	return slices.DeleteFunc(topics, func(topic string) bool { return !d.Queue(Queue{Topic: topic, Group: topic}).Works() })
}

// noteFormerTarget adds the topic that the change takes from the queue.
func (m *making) noteFormerTarget(e Entry) {
	was := strings.TrimSpace(m.has[setting.DeadLetters])
	if was == m.wanted(setting.DeadLetters) || !e.Works() || m.Before.Topic(was) == nil {
		return
	}
	topics := m.s.formerTargets(Definitions{m.Before}, e.Key())
	if slices.Contains(topics, was) {
		return
	}
	topics = append(topics[max(0, len(topics)-maxFormerTargets+1):], was)
	m.Define(Change{Key: formerTargetsKey(e.Key()), Value: strings.Join(topics, " "), Owners: e.Owners()})
}
