package queueapi

import (
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// When a queue's dead-letter target changes, existing dead letters stay in the old topic. A definition lists the
// old topics, so that those jobs are not mistaken for finished jobs.
const (
	formerTargetsPrefix = "queue/former-targets/" // followed by TOPIC/GROUP; the value is a space-separated list of topics
	maxFormerTargets    = 16
)

func formerTargetsKey(q Queue) string { return formerTargetsPrefix + q.Topic + "/" + q.Group }

// formerTargets returns a queue's earlier dead-letter topics that still have a queue. The default dead-letter
// topic is always considered, because older releases and Kafka's config requests do not write the definition.
func (s *Service) formerTargets(d Definitions, q Queue) []string {
	stored, _ := d.Get(formerTargetsKey(q))
	topics := strings.Fields(stored.Value)
	if usual := s.DefaultDeadTopic(q); usual != q.Topic && !slices.Contains(topics, usual) {
		topics = slices.Insert(topics, 0, usual)
	}
	return slices.DeleteFunc(topics, func(topic string) bool { return !d.Queue(Queue{Topic: topic, Group: topic}).Works() })
}

// noteFormerTarget records the current dead-letter topic as a former target if the change replaces it.
func (m *queuePlanner) noteFormerTarget(e Entry) {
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
