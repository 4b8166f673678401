package queuemake

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// deadTarget returns the name of where the dead letters go, and sets m.deadTo. Unlike a dead-letter
// topic, another queue does not belong to this one, so it is neither created nor changed.
func (m *maker) deadTarget(ctx context.Context, has map[string]config) (string, error) {
	s := &m.spec
	switch ownTopic := s.DeadLetters != "" || s.NoDeadLetters; {
	case s.DeadLetterQueue != "" && ownTopic:
		return "", errors.New("dead letters can go to another queue, to a topic of their own, or nowhere; choose one")
	case s.DeadLetterQueue != "":
		m.deadTo = setting.ToQueue
	case ownTopic:
		m.deadTo = cmp.Or(s.Configs[setting.DeadLettersTo], setting.ToTopic)
	default:
		m.deadTo = cmp.Or(s.Configs[setting.DeadLettersTo], has[setting.DeadLettersTo].value, setting.ToTopic)
	}
	if m.deadTo == setting.ToTopic || s.NoDeadLetters {
		return m.deadTopic(ctx, has)
	}
	now := has[setting.DeadLetters].value
	name, named := s.Configs[setting.DeadLetters]
	if !named {
		name = now
	}
	if name = cmp.Or(s.DeadLetterQueue, s.DeadLetters, name); m.deadTo != setting.ToQueue || name == "" || name == now && has[setting.DeadLettersTo].value == setting.ToQueue {
		return name, nil
	}
	if name == s.Topic {
		return "", fmt.Errorf("queue %s cannot hold its own dead letters: the workers would get them again; choose another queue", name)
	}
	t, err := m.topic(ctx, name)
	if err == nil && t == nil {
		err = fmt.Errorf("there is no queue %s for the dead letters; create it first", name)
	}
	return name, err
}
