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

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

const maxTopicName = 249

var errDeleted = queuewire.Fail(kerr.PolicyViolation, queuewire.WasDeleted, "the queue was deleted")

// answerMillis is how long a broker may take for a change.
const answerMillis = 15_000

// Make asks the brokers for a queue. If they do not take that call, it runs [InSteps].
func Make(ctx context.Context, to kmsg.Requestor, spec queuewire.Spec) (*queuewire.Made, error) {
	switch a, err := (queuewire.Call{Create: &spec, TimeoutMillis: answerMillis}).Ask(ctx, to); {
	case err != nil:
		return nil, err
	case a == nil:
		return InSteps(ctx, to, spec)
	case a.Failure != nil:
		return nil, a.Failure
	default:
		return &a.Made, nil
	}
}

// maker holds the progress of one call of InSteps.
type maker struct {
	brokers
	spec   queuewire.Spec
	made   queuewire.Made
	deadTo string // what made.DeadTopic names: topic, queue or router
}

// InSteps makes a queue with Kafka's requests. It keeps what exists and changes only what the spec names, so it can
// be called again after a failure. The configs are those of the whole group. If a broker refuses a request, the
// error is a [*Refusal].
func InSteps(ctx context.Context, to kmsg.Requestor, spec queuewire.Spec) (*queuewire.Made, error) {
	if spec.Push != (queuewire.Push{}) {
		return nil, errors.New("a push needs Fanfold 0.5 or later, and a group name of at most 255 bytes")
	}
	if spec.RetryForMillis != 0 {
		return nil, errors.New(queuewire.NoRetryFor)
	}
	spec.Configs = maps.Clone(spec.Configs)
	m := &maker{brokers: brokers{to, spec.DryRun}, spec: spec}
	topic, err := m.topic(ctx, spec.Topic)
	if err == nil && topic == nil && spec.Mode != queuewire.OnlyChange { // validate only, so that a bad spec leaves nothing half made
		_, err = m.createTopic(ctx, queuewire.Topic{Name: spec.Topic, Partitions: spec.Partitions, Replicas: spec.Replicas}, spec.TopicConfigs, true)
	}
	if err != nil {
		return nil, err
	}
	begun, access, err := m.begun(ctx, spec.Group)
	if err != nil {
		return nil, err
	}
	m.made.Existed = len(begun[spec.Topic]) > 0
	groupIsNew, forWorker := len(begun) == 0 && !access.HiddenTopics, spec.Mode == queuewire.ForWorker
	if forWorker && !groupIsNew {
		return &m.made, nil
	}
	if forWorker && access.Lacks(kmsg.ACLOperationAlterConfigs) {
		return nil, m.refuseWorker(ctx)
	}
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeGroupConfig, spec.Group)
	if err != nil {
		return nil, err
	}
	if has[setting.Reset].value == setting.ResetDeleted {
		if forWorker || spec.KeepDeleted && topic != nil && !m.made.Existed && spec.From == nil && spec.Configs[setting.Reset] == "" {
			return nil, errDeleted
		}
		has[setting.Reset] = config{value: "latest"} // as if it were not set
	}
	switch wasMade := has[setting.Reset].own; {
	case spec.Mode == queuewire.OnlyCreate && m.made.Existed && wasMade:
		return &m.made, nil
	case spec.Mode == queuewire.OnlyChange && (topic == nil || !m.made.Existed && !wasMade):
		return nil, queuewire.Fail(kerr.GroupIDNotFound, "", "there is no %s; create it first", spec.Queue)
	}
	first, begins, err := m.firstOffsets(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("look for where the queue begins in topic %s: %w", spec.Topic, err)
	}
	if topic, err = m.configure(ctx, topic, has, groupIsNew); err != nil || !begins {
		return &m.made, err
	}
	return &m.made, m.begin(ctx, topic, spec.Group, begun[spec.Topic], first)
}

// configure makes the topics that are missing, and then sets the configs. It returns the queue's topic.
func (m *maker) configure(ctx context.Context, topic *queuewire.Topic, has map[string]config, groupIsNew bool) (*queuewire.Topic, error) {
	change := setting.Change{Asked: m.spec.Configs, Has: func(name string) string { return has[name].value }}
	notes, err := change.FitBackoff()
	if err != nil {
		return nil, queuewire.Fail(kerr.InvalidConfig, queuewire.BadBackoff, "%v", err)
	}
	m.made.Notes = slices.Concat(m.made.Notes, notes, change.Surprises())
	if m.made.DeadTopic, err = m.deadTarget(ctx, has); err != nil {
		return nil, err
	}
	changes, err := m.changes(ctx, has, groupIsNew)
	if err != nil {
		return nil, err
	}
	if topic, err = m.ensureTopic(ctx, topic, cmp.Or(changes[setting.Order], has[setting.Order].value) == "key"); err != nil {
		return nil, err
	}
	if m.made.DeadTopic != "" && m.deadTo == setting.ToTopic && (m.spec.Mode != queuewire.OnlyChange || changes[setting.DeadLetters] != "") {
		if err := m.ensureDeadTopic(ctx, topic.Partitions); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		m.made.Changes = append(m.made.Changes, queuewire.ConfigChange{Name: name, Before: has[name].value, After: changes[name]})
	}
	unset := slices.DeleteFunc(slices.Clone(m.spec.Unset), func(name string) bool {
		_, asked := m.spec.Configs[name]
		_, changed := changes[name]
		return asked || changed
	})
	return topic, m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, m.spec.Group, changes, false, unset...)
}

// firstOffsets returns where a new queue begins on a topic that exists. A partition without an entry begins with
// its oldest record. begins is false if the brokers look up the offsets when the first worker joins.
func (m *maker) firstOffsets(ctx context.Context, t *queuewire.Topic) (first map[int32]int64, begins bool, err error) {
	s := &m.spec
	switch reset := strings.ToLower(s.Configs[setting.Reset]); {
	case s.Mode == queuewire.ForWorker, s.Mode == queuewire.OnlyChange && m.made.Existed:
		return nil, false, nil
	case m.made.Existed && s.From != nil:
		m.note("the queue has begun before, so --from does not count; move it with: fanfold queue rewind %s --to POSITION", s.Args())
	case m.made.Existed || t == nil:
	case s.From != nil:
		first, err = m.offsetsAt(ctx, t, *s.From)
	case reset == "latest":
		first, err = m.offsets(ctx, t, atEnd)
	case strings.HasPrefix(reset, "by_duration:"):
		return nil, false, nil
	}
	return first, true, err
}

// refuseWorker returns why a worker that may not configure its new group gets no queue.
func (m *maker) refuseWorker(ctx context.Context) error {
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeGroupConfig, m.spec.Group, setting.Reset)
	switch {
	case err != nil:
		return err
	case has[setting.Reset].value == setting.ResetDeleted:
		return errDeleted
	}
	return refusal("set configs of", kmsg.ConfigResourceTypeGroupConfig, m.spec.Group, kerr.GroupAuthorizationFailed.Code, new("that needs permission to alter-configs"))
}

func (m *maker) note(format string, args ...any) {
	m.made.Notes = append(m.made.Notes, fmt.Sprintf(format, args...))
}

// deadTopic returns the name of the dead-letter topic: the one in the spec, else the group's
// current one, else the default. It is empty if the queue gets none.
func (m *maker) deadTopic(ctx context.Context, has map[string]config) (string, error) {
	s := &m.spec
	asked := cmp.Or(s.DeadLetters, s.Configs[setting.DeadLetters])
	now, known := has[setting.DeadLetters]
	_, named := s.Configs[setting.DeadLetters]
	switch {
	case s.NoDeadLetters, named && asked == "":
		return "", nil
	case asked == "" && (now.own || s.Mode == queuewire.OnlyChange || m.made.Existed && has[setting.Spare].own):
		return now.value, nil
	case asked == s.Topic:
		return "", queuewire.Fail(kerr.InvalidRequest, queuewire.BadDeadName, "topic %s cannot hold its own dead letters: the workers would get them again", s.Topic)
	case !known && asked != "":
		return "", errors.New("these brokers keep no dead letters of share groups (KIP-1191)")
	case !known:
		m.note("these brokers keep no dead letters of share groups (KIP-1191), so jobs that are given up are lost")
		return "", nil
	}
	prefix, err := DeadPrefix(ctx, m.to)
	if err != nil {
		return "", err
	}
	if asked == "" {
		if len(prefix+s.Topic) > maxTopicName {
			return "", queuewire.Fail(kerr.InvalidRequest, queuewire.BadDeadName, "the name of the topic for dead letters, %s%s, would be too long", prefix, s.Topic)
		}
		return prefix + s.Topic, nil
	}
	if !strings.HasPrefix(asked, prefix) {
		return "", fmt.Errorf("the brokers write dead letters only to topics whose names begin with %q; take %s%s, or change their config errors.deadletterqueue.topic.name.prefix", prefix, prefix, asked)
	}
	return asked, nil
}

// DeadPrefix returns the prefix that the brokers require in the names of dead-letter topics. If they keep
// it from the user, it is Kafka's default.
func DeadPrefix(ctx context.Context, to kmsg.Requestor) (string, error) {
	prefix, told, err := brokers{to: to}.setting(ctx, "errors.deadletterqueue.topic.name.prefix")
	if !told {
		return "dlq.", err
	}
	return prefix.value, nil
}

// changes returns the configs of the group to set. The brokers have checked them.
func (m *maker) changes(ctx context.Context, has map[string]config, isNew bool) (map[string]string, error) {
	asked := map[string]string{}
	maps.Copy(asked, m.spec.Configs)
	if has[setting.DeadLetters].value != m.made.DeadTopic || m.spec.NoDeadLetters && asked[setting.DeadLetters] != "" {
		asked[setting.DeadLetters] = m.made.DeadTopic
	}
	if m.deadTo != cmp.Or(has[setting.DeadLettersTo].value, setting.ToTopic) {
		asked[setting.DeadLettersTo] = m.deadTo
	}
	changes := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		now, known := has[name]
		if !known {
			return nil, fmt.Errorf("these brokers do not know the config %s of share groups; check its spelling, and that it is not a topic config", name)
		}
		if now.value != asked[name] {
			changes[name] = asked[name]
		}
	}
	check := func(values map[string]string) error {
		return m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, m.spec.Group, values, true)
	}
	if err := check(changes); err != nil || m.spec.Mode == queuewire.OnlyChange {
		return changes, err
	}
	defaults := setting.ForNew(setting.KeepsJobs)
	if isNew {
		defaults = setting.ForNew(0)
	}
	var leftOut []string
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		now, known := has[name]
		if _, named := asked[name]; named || now.own || now.value == defaults[name] {
			continue
		}
		if known { // Apache Kafka may refuse the value, for example if it is outside the broker's bounds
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
		m.note("the queue is without %s, which these brokers do not support (Fanfold 0.5 or later is required)", strings.Join(leftOut, ", "))
	}
	return changes, nil
}

// ensureTopic makes the queue's topic if t is nil.
func (m *maker) ensureTopic(ctx context.Context, t *queuewire.Topic, ordered bool) (*queuewire.Topic, error) {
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
		m.note("topic %s has %s, not %d; add some with: fanfold topic alter %s --partitions NUMBER%s", s.Topic, units.Plural(int64(t.Partitions), "partition"), s.Partitions, s.Topic, when)
	}
	if s.Replicas > 0 && t.Replicas != s.Replicas {
		m.note("topic %s has %s of each partition, not %d", s.Topic, units.Plural(int64(t.Replicas), "replica"), s.Replicas)
	}
	return t, nil
}

// create creates a topic. isNew is false if another client was faster. If neither the spec nor the
// brokers name a replication factor, the topic gets three replicas where the cluster has the nodes.
func (m *maker) create(ctx context.Context, name string, partitions int32, configs map[string]string) (t *queuewire.Topic, isNew bool, err error) {
	want := queuewire.Topic{Name: name, Partitions: partitions, Replicas: m.spec.Replicas}
	if want.Replicas == 0 {
		factor, _, err := m.setting(ctx, "default.replication.factor")
		if err != nil {
			return nil, false, err
		}
		if !factor.own {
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
		if !m.dryRun && (t.Partitions <= 0 || t.Replicas <= 0) {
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
	name, takes := m.made.DeadTopic, map[string]string{setting.TakesDeadLetters: "true"}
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
		if err == nil && has[setting.TakesDeadLetters].value != "true" {
			err = m.setConfigs(ctx, kmsg.ConfigResourceTypeTopic, name, takes, false)
		}
		if err != nil {
			return err
		}
	}
	begun, _, err := m.begun(ctx, name)
	if err != nil || len(begun[name]) > 0 {
		return err
	}
	has, err := m.configs(ctx, kmsg.ConfigResourceTypeGroupConfig, name)
	if err != nil {
		return err
	}
	changes := setting.ForNew(setting.KeepsJobs)
	maps.DeleteFunc(changes, func(name, _ string) bool { _, known := has[name]; return !known })
	if err := m.setConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, name, changes, false); err != nil {
		return err
	}
	return m.begin(ctx, t, name, nil, nil)
}
