package queuemake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

const (
	configReset     = queuewire.ConfigReset
	configKeep      = "fanfold.retention.spare"
	configOrder     = "fanfold.delivery.order"
	configDeadTopic = "errors.deadletterqueue.topic.name"
	configTakesDead = "errors.deadletterqueue.group.enable" // of a topic

	maxTopicName = 249
)

// ResetDeleted is the value of share.auto.offset.reset that a deleted queue leaves behind if its
// topic stays. It means "begin now", so a worker that comes later does not run finished jobs again.
const ResetDeleted = "by_duration:PT0S"

// ErrDeleted says that the group has [ResetDeleted].
var ErrDeleted = errors.New("the queue was deleted")

// DeadNameError says why the dead-letter topic needs another name. The caller adds how to choose one.
type DeadNameError string

func (e DeadNameError) Error() string { return string(e) }

// keepJobs are the configs that prevent the loss of jobs. Every queue gets them, unless its group
// has values of its own.
var keepJobs = map[string]string{configReset: "earliest", configKeep: "true"}

// newDefaults are the additional configs of a new group. An existing group does not get them, so
// that its behaviour does not change.
var newDefaults = map[string]string{
	"fanfold.delivery.delays":         "true",
	"fanfold.delivery.delays.invalid": "reject",
	"fanfold.delivery.paced":          "true",
	"fanfold.retry.backoff.ms":        "1000",
	"share.isolation.level":           "read_committed",
}

// Spec describes the queue to make. A zero field keeps the existing value, or selects the default.
type Spec struct {
	Topic, Group         string
	Partitions, Replicas int32
	Configs              map[string]string // of the group
	TopicConfigs         map[string]string // of the topic, if that is new
	DeadLetters          string            // the name of the dead-letter topic
	NoDeadLetters        bool
	DeadLetterQueue      string          // in place of DeadLetters: a queue that exists, where dead letters become jobs
	First                map[int32]int64 // start offsets for partitions that the group has no state of; no entry: the oldest record; nil: as Configs say
	// ForWorker is set by a worker that is about to join. Make then leaves an existing group
	// unchanged, lets a new one start where its config says, and returns [ErrDeleted] for a deleted
	// queue.
	ForWorker bool
	// KeepDeleted makes Make return [ErrDeleted] for a deleted queue whose topic still exists,
	// unless Configs say where the group starts.
	KeepDeleted bool
}

// Made reports what [Make] has done.
type Made struct {
	DeadTopic string  // "": none
	Existed   bool    // the group had offsets in the topic already
	Created   []Topic // the topics that are new
	Changes   []Change
	Notes     []string // where the queue differs from what was asked for
}

// Change is a group config that Make has set, with its old and new value.
type Change struct{ Name, Before, After string }

// maker holds the progress of one call of Make.
type maker struct {
	brokers
	spec   Spec
	made   Made
	deadTo string // what made.DeadTopic names: topic, queue or router
}

// Make creates a queue that starts at the oldest record of its topic. It keeps what exists and
// changes only what the spec names, so it can be called again after a failure. If a broker refuses
// a request, the error is a [*Refusal].
func Make(ctx context.Context, to kmsg.Requestor, spec Spec) (*Made, error) {
	m := &maker{brokers: brokers{to}, spec: spec}
	topic, err := m.topic(ctx, spec.Topic)
	if err == nil && topic == nil { // validate only, so that a bad spec leaves nothing half made
		_, err = m.createTopic(ctx, Topic{Name: spec.Topic, Partitions: spec.Partitions, Replicas: spec.Replicas}, spec.TopicConfigs, true)
	}
	if err != nil {
		return nil, err
	}
	begun, err := m.begun(ctx, spec.Group)
	if err != nil {
		return nil, err
	}
	if m.made.Existed = len(begun[spec.Topic]) > 0; spec.ForWorker && len(begun) > 0 {
		return &m.made, nil
	}
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeGroupConfig, spec.Group)
	if err != nil {
		return nil, err
	}
	if has[configReset].value == ResetDeleted {
		if spec.ForWorker || spec.KeepDeleted && topic != nil && !m.made.Existed && spec.Configs[configReset] == "" {
			return nil, ErrDeleted
		}
		has[configReset] = config{value: "latest"} // as if it were not set
	}
	if m.made.DeadTopic, err = m.deadTarget(ctx, has); err != nil {
		return nil, err
	}
	changes, err := m.changes(ctx, has, len(begun) == 0)
	if err != nil {
		return nil, err
	}
	m.noteSurprises(has)
	topicIsNew := topic == nil
	if topic, err = m.ensureTopic(ctx, topic, cmp.Or(changes[configOrder], has[configOrder].value) == "key"); err != nil {
		return nil, err
	}
	if m.made.DeadTopic != "" && m.deadTo == toTopic {
		if err := m.ensureDeadTopic(ctx, topic.Partitions); err != nil {
			return nil, err
		}
	}
	if err := m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, spec.Group, changes, false); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		m.made.Changes = append(m.made.Changes, Change{name, has[name].value, changes[name]})
	}
	if spec.ForWorker {
		return &m.made, nil
	}
	first := spec.First
	switch reset := strings.ToLower(spec.Configs[configReset]); {
	case first != nil || topicIsNew || m.made.Existed:
	case reset == "latest":
		if first, err = m.offsets(ctx, topic, atEnd); err != nil {
			return nil, fmt.Errorf("look for the end of topic %s: %w", spec.Topic, err)
		}
	case strings.HasPrefix(reset, "by_duration:"): // the brokers look up that offset when the first worker joins
		return &m.made, nil
	}
	return &m.made, m.begin(ctx, topic, spec.Group, begun[spec.Topic], first)
}

func (m *maker) note(format string, args ...any) {
	m.made.Notes = append(m.made.Notes, fmt.Sprintf(format, args...))
}

// deadTopic returns the name of the dead-letter topic: the one in the spec, else the group's
// current one, else the default. It is empty if the queue gets none.
func (m *maker) deadTopic(ctx context.Context, has map[string]config) (string, error) {
	s := &m.spec
	asked := cmp.Or(s.DeadLetters, s.Configs[configDeadTopic])
	now, known := has[configDeadTopic]
	_, named := s.Configs[configDeadTopic]
	switch {
	case s.NoDeadLetters, named && asked == "":
		return "", nil
	case asked == "" && now.own:
		return now.value, nil
	case asked == s.Topic:
		return "", DeadNameError("topic " + s.Topic + " cannot have its own dead letters: the workers would get them again")
	case !known && asked != "":
		return "", errors.New("these brokers keep no dead letters of share groups (KIP-1191)")
	case !known:
		m.note("these brokers keep no dead letters of share groups (KIP-1191), so jobs that are given up are lost")
		return "", nil
	}
	prefix := DeadPrefix(ctx, m.to)
	if asked == "" {
		if len(prefix+s.Topic) > maxTopicName {
			return "", DeadNameError("the name of the topic for dead letters, " + prefix + s.Topic + ", would be too long")
		}
		return prefix + s.Topic, nil
	}
	if !strings.HasPrefix(asked, prefix) {
		return "", fmt.Errorf("the brokers write dead letters only to topics whose names begin with %q; take %s%s, or change their config errors.deadletterqueue.topic.name.prefix", prefix, prefix, asked)
	}
	return asked, nil
}

// DeadPrefix returns the prefix that the brokers require in the names of dead-letter topics.
func DeadPrefix(ctx context.Context, to kmsg.Requestor) string {
	if prefix, told := (brokers{to}).setting(ctx, "errors.deadletterqueue.topic.name.prefix"); told {
		return prefix.value
	}
	return "dlq."
}

// changes returns the configs of the group to set. The brokers have checked them.
func (m *maker) changes(ctx context.Context, has map[string]config, isNew bool) (map[string]string, error) {
	asked := map[string]string{}
	maps.Copy(asked, m.spec.Configs)
	if has[configDeadTopic].value != m.made.DeadTopic || m.spec.NoDeadLetters && asked[configDeadTopic] != "" {
		asked[configDeadTopic] = m.made.DeadTopic
	}
	if m.deadTo != cmp.Or(has[configDeadTo].value, toTopic) {
		asked[configDeadTo] = m.deadTo
	}
	changes := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		now, known := has[name]
		if !known {
			return nil, fmt.Errorf("these brokers do not know the config %s of share groups; check its spelling, and that it is no config of topics", name)
		}
		if now.value != asked[name] {
			changes[name] = asked[name]
		}
	}
	check := func(values map[string]string) error {
		return m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, m.spec.Group, values, true)
	}
	if err := check(changes); err != nil {
		return nil, err
	}
	defaults := maps.Clone(keepJobs)
	if isNew {
		maps.Copy(defaults, newDefaults)
	}
	var leftOut []string
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		now, known := has[name]
		if _, named := asked[name]; named || now.own || now.value == defaults[name] {
			continue
		}
		if known { // during an upgrade a broker lists configs that the cluster does not accept yet
			err := check(map[string]string{name: defaults[name]})
			if err == nil {
				changes[name] = defaults[name]
				continue
			}
			if !errors.Is(err, kerr.InvalidConfig) && !errors.Is(err, kerr.UnsupportedVersion) && !errors.Is(err, kerr.InvalidRequest) {
				return nil, err
			}
		}
		leftOut = append(leftOut, name+"="+defaults[name])
	}
	if len(leftOut) > 0 {
		m.note("the queue is without %s, which these brokers do not know; Fanfold does, once all nodes run this release", strings.Join(leftOut, ", "))
	}
	return changes, nil
}

// ensureTopic makes the queue's topic if t is nil.
func (m *maker) ensureTopic(ctx context.Context, t *Topic, ordered bool) (*Topic, error) {
	s := &m.spec
	if t == nil {
		t, _, err := m.create(ctx, s.Topic, s.Partitions, s.TopicConfigs)
		return t, err
	}
	if s.Partitions > 0 && t.Partitions != s.Partitions {
		when := ""
		if ordered {
			when = "; do that while the queue is empty, because more partitions break the order by key of jobs that wait"
		}
		m.note("topic %s has %s, not %d; add some with: fanfold topic alter %s --partitions NUMBER%s", s.Topic, plural(t.Partitions, "partition"), s.Partitions, s.Topic, when)
	}
	if s.Replicas > 0 && t.Replicas != s.Replicas {
		m.note("topic %s has %s of each partition, not %d", s.Topic, plural(t.Replicas, "replica"), s.Replicas)
	}
	return t, nil
}

func plural(n int32, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// create creates a topic. isNew is false if another client was faster. If neither the spec nor the
// brokers name a replication factor, the topic gets three replicas where the cluster has the nodes.
func (m *maker) create(ctx context.Context, name string, partitions int32, configs map[string]string) (t *Topic, isNew bool, err error) {
	want := Topic{Name: name, Partitions: partitions, Replicas: m.spec.Replicas}
	if want.Replicas == 0 {
		if factor, _ := m.setting(ctx, "default.replication.factor"); !factor.own {
			if usual, _ := m.createTopic(ctx, want, configs, true); usual == nil || usual.Replicas < 3 {
				want.Replicas = 3
			}
		}
	}
	t, err = m.createTopic(ctx, want, configs, false)
	if m.spec.Replicas == 0 && errors.Is(err, kerr.InvalidReplicationFactor) {
		want.Replicas = 0
		t, err = m.createTopic(ctx, want, configs, false)
	}
	if err != nil {
		return nil, false, err
	}
	if t != nil {
		if t.Partitions <= 0 || t.Replicas <= 0 {
			if t, err = m.awaitTopic(ctx, name); err != nil {
				return nil, false, err
			}
		}
		m.made.Created = append(m.made.Created, *t)
		return t, true, nil
	}
	if t, err = m.topic(ctx, name); err == nil && t == nil { // this broker has not heard of it yet
		t = &want
	}
	return t, false, err
}

// ensureDeadTopic creates the dead-letter topic, or configures the existing one to accept dead
// letters. It also gives the topic a share group of the same name, whose state records which dead
// letters have been dealt with.
func (m *maker) ensureDeadTopic(ctx context.Context, partitions int32) error {
	name, takes := m.made.DeadTopic, map[string]string{configTakesDead: "true"}
	t, err := m.topic(ctx, name)
	isNew := false
	if err == nil && t == nil {
		t, isNew, err = m.create(ctx, name, max(partitions, 1), takes)
	}
	if err != nil {
		return err
	}
	if !isNew {
		has, err := m.configs(ctx, kmsg.ConfigResourceTypeTopic, name)
		if err == nil && has[configTakesDead].value != "true" {
			err = m.setConfigs(ctx, kmsg.ConfigResourceTypeTopic, name, takes, false)
		}
		if err != nil {
			return err
		}
	}
	begun, err := m.begun(ctx, name)
	if err != nil || len(begun[name]) > 0 {
		return err
	}
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeGroupConfig, name)
	if err != nil {
		return err
	}
	changes := maps.Clone(keepJobs)
	maps.DeleteFunc(changes, func(name, _ string) bool { _, known := has[name]; return !known })
	if err := m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, name, changes, false); err != nil {
		return err
	}
	return m.begin(ctx, t, name, nil, nil)
}
