package queuemake

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// MakeTopic creates a topic without a queue. It leaves an existing topic unchanged, and returns a note for each
// difference. Zero partitions or replicas mean the same defaults as for a queue.
func MakeTopic(ctx context.Context, to kmsg.Requestor, name string, partitions, replicas int32, configs map[string]string) (notes []string, err error) {
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: name}, Partitions: partitions, Replicas: replicas, TopicConfigs: configs}
	m := &maker{brokers: brokers{to: to}, spec: spec}
	existing, err := m.topic(ctx, name)
	if err != nil {
		return nil, err
	}
	if _, err := m.ensureTopic(ctx, existing, false); err != nil {
		return nil, err
	}
	if existing != nil && len(configs) > 0 {
		err = m.compareTopicConfigs(ctx)
	}
	return m.made.Notes, err
}

// compareTopicConfigs adds a note for each config of the spec that the topic does not have.
func (m *maker) compareTopicConfigs(ctx context.Context) error {
	topic := m.spec.Topic
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeTopic, topic)
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil // no difference is known, and a program with the least permissions calls this at each start
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(m.spec.TopicConfigs)) {
		if want := m.spec.TopicConfigs[name]; has[name].value != want {
			m.note("topic %s has %s=%s; change it with: fanfold topic alter %s -c %s=%s", topic, name, has[name].value, topic, name, want)
		}
	}
	return nil
}
