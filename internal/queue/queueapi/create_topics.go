package queueapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/text/units"
)

// This file plans a queue's topic, its dead-letter topic and its results topic.

// chooseDeadLetters sets the dead-letter target from the spec, or keeps the current target. If there is neither
// and byDefault is set, the queue gets the default dead-letter topic.
func (m *queuePlanner) chooseDeadLetters(ctx context.Context, byDefault bool) error {
	d, prefix := &m.d, m.s.queues.Settings().Share.DeadLetterPrefix
	_, named := d.Configs[setting.DeadLetters]
	has, set := m.wants[setting.DeadLetters]
	set = set && (has != "" || !d.SomeDeadLetters)
	switch {
	case d.DeadLetterQueue != "":
		m.want(setting.DeadLettersTo, setting.ToQueue)
		m.want(setting.DeadLetters, d.DeadLetterQueue)
	case d.NoDeadLetters || d.DeadLetters != "":
		m.want(setting.DeadLettersTo, cmp.Or(d.Configs[setting.DeadLettersTo], setting.ToTopic))
		if m.want(setting.DeadLetters, d.DeadLetters); d.NoDeadLetters {
			m.want(setting.DeadLetters, "")
		}
	case byDefault && !named && !set && m.wanted(setting.DeadLettersTo) == setting.ToTopic && !catalog.GetsDeadLetters(m.Before, d.Topic):
		name := prefix + d.Topic
		if m.Image.Queue(cluster.QueueKey(d.Queue)) == nil && catalog.HasQueues(m.Image, d.Group) { // older clients see only a topic that all queues of the group share
			name = cmp.Or(catalog.OwnDeadTopic(m.Image.AgreedConfigs(d.Group)), name)
		}
		if len(name) > cluster.MaxTopicName {
			return refusal(kerr.InvalidRequest, queuewire.BadDeadName, "the name of the topic for dead letters, %s, would be too long", name)
		}
		m.want(setting.DeadLetters, name)
	}
	m.made.DeadTopic = m.wanted(setting.DeadLetters)
	if !m.changesTarget() {
		if name := m.made.DeadTopic; name != "" && m.wanted(setting.DeadLettersTo) == setting.ToQueue && !catalog.FirstOnTopic(m.Before, name).Works() {
			m.note("its dead letters wait, because there is no queue %s; create that queue again", name)
		}
		return nil
	}
	return m.checkTarget(ctx, m.made.DeadTopic, m.wanted(setting.DeadLettersTo), prefix)
}

// changesTarget reports whether the queue gets a new dead-letter target.
func (m *queuePlanner) changesTarget() bool {
	changes := func(name string) bool { return m.s.queues.ConfigValue(m.has, name) != m.wanted(name) }
	return m.made.DeadTopic != "" && (changes(setting.DeadLetters) || changes(setting.DeadLettersTo))
}

// checkTarget validates a new dead-letter target. The caller must be allowed to read the queue and to publish to
// the target, because dead letters copy jobs between them.
func (m *queuePlanner) checkTarget(ctx context.Context, name, kind, prefix string) error {
	switch {
	case kind == setting.ToRouter && !m.s.queues.DeadLetters.HasRouter():
		return refusal(kerr.InvalidConfig, "", "%s cannot be router, because no gateway of this node has one; choose queue or topic", setting.DeadLettersTo)
	case kind == setting.ToRouter && m.d.TargetAllowed:
		return nil
	case kind == setting.ToQueue && name == m.d.Topic:
		return errorf(Invalid, "queue %s cannot hold its own dead letters: the workers would get them again; choose another queue", name)
	case kind == setting.ToTopic && name == m.d.Topic:
		return refusal(kerr.InvalidRequest, queuewire.BadDeadName, "topic %s cannot hold its own dead letters: the workers would get them again", name)
	case kind == setting.ToTopic && !strings.HasPrefix(name, prefix):
		return errorf(Invalid, "the brokers write dead letters only to topics whose names begin with %q; take %[1]s%s, or change their config errors.deadletterqueue.topic.name.prefix", prefix, host.Clip(name))
	}
	target := Queue{Topic: name, Group: name}
	if err := m.s.Allow(m.caller, Need{OpPublish, target}, Need{OpRead, m.d.Queue}); err != nil || kind != setting.ToQueue {
		return err
	}
	if e := catalog.FirstOnTopic(m.Before, name); e.Works() {
		m.RestsOnGroup(e.Group)
		return nil
	}
	switch image, err := m.s.queues.AllEntries(ctx); {
	case err != nil:
		return err
	case catalog.FirstOnTopic(image, name).Works():
		return cluster.ErrChangedMeanwhile
	case image.Topic(name) != nil:
		return errorf(Invalid, "there is no queue %s for the dead letters, only a topic; create the queue first", name)
	}
	return errorf(Invalid, "there is no queue %s for the dead letters; create it first", host.Clip(name))
}

// ensureTopics creates the queue's topic and its dead-letter topic, if they are missing.
func (m *queuePlanner) ensureTopics(ctx context.Context) error {
	d, configs := &m.d, m.d.TopicConfigs
	if catalog.GetsDeadLetters(m.Before, d.Topic) {
		configs = map[string]string{setting.TakesDeadLetters: "true"}
		maps.Copy(configs, d.TopicConfigs)
	}
	if t := m.Before.Topic(d.Topic); t != nil {
		m.noteShape(t)
	} else if err := m.createTopic(ctx, d.Topic, d.Partitions, configs); err != nil {
		return err
	} else {
		m.noteResumedQueues()
	}
	if name := catalog.OwnDeadTopic(m.wants); name != "" && name != d.Topic {
		return m.ensureDeadLetters(ctx, Queue{Topic: name, Group: name})
	}
	return nil
}

// noteShape adds a note if an existing topic's partition or replica count differs from the requested one.
func (m *queuePlanner) noteShape(t *cluster.Topic) {
	has := describeTopic(t)
	if m.d.Partitions > 0 && has.Partitions != m.d.Partitions {
		when := ""
		if setting.OrdersByKey(m.wanted) {
			when = "; do that while the queue is empty, because more partitions break the order by key of jobs that wait"
		}
		m.note("topic %s has %s, not %d; add some with: fanfold topic alter %[1]s --partitions NUMBER%[4]s", t.Name, units.Plural(int64(has.Partitions), "partition"), m.d.Partitions, when)
	}
	if m.d.Replicas > 0 && has.Replicas != m.d.Replicas {
		m.note("topic %s has %s of each partition, not %d", t.Name, units.Plural(int64(has.Replicas), "replica"), m.d.Replicas)
	}
}

func describeTopic(t *cluster.Topic) queuewire.Topic {
	return queuewire.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions)), Replicas: int32(len(t.Partitions[0].Wanted()))}
}

func (m *queuePlanner) createTopic(ctx context.Context, name string, partitions int32, configs map[string]string) error {
	if err := m.allow(Queue{Topic: name}, OpCreate); err != nil {
		return err
	}
	step, err := m.s.queues.NewTopic(m.Image, cluster.TopicSpec{
		Name: name, Partitions: cmp.Or(partitions, -1), ReplicationFactor: int16(cmp.Or(m.d.Replicas, -1)), Configs: configs,
	})
	if err != nil {
		e := ErrorOf(err, Invalid)
		e.Text = fmt.Sprintf("topic %q: %s", host.Clip(name), e.Text)
		return e
	}
	if name == m.d.Topic && !m.d.DryRun {
		m.s.queues.Store.Colocate(ctx, step, m.d.Group)
	}
	m.RestsOnTopic(name)
	if m.Add(step); m.Err == nil {
		m.made.Created = append(m.made.Created, describeTopic(m.Image.Topic(name)))
	}
	return m.Err
}

// ensureDeadLetters makes sure that the dead-letter topic exists and accepts dead letters. It also creates a queue
// on that topic, whose state tracks which dead letters have been handled.
func (m *queuePlanner) ensureDeadLetters(ctx context.Context, dead Queue) error {
	t := m.Before.Topic(dead.Topic)
	if t != nil && !m.fromGateway && m.d.Mode != queuewire.OnlyChange {
		if err := m.allow(dead, queue.OpDescribeTopicConfigs); err != nil {
			return err
		}
	}
	if t == nil {
		if old := catalog.Of(m.Before, m.Before.Queue(cluster.QueueKey(dead))); old.Queue != nil {
			m.Delete(old, false)
		}
		partitions := describeTopic(m.Image.Topic(m.d.Topic)).Partitions
		if err := m.createTopic(ctx, dead.Topic, partitions, map[string]string{setting.TakesDeadLetters: "true"}); err != nil {
			return err
		}
	} else if t.Configs[setting.TakesDeadLetters] != "true" {
		if err := m.allow(dead, OpConfigure); err != nil {
			return err
		}
		m.RestsOnTopic(t.Name)
		m.Add(&cluster.AlterTopicConfigs{ID: t.ID, Ops: []cluster.ConfigOp{{Name: setting.TakesDeadLetters, Value: "true"}}})
	}
	m.RestsOnGroup(dead.Group)
	old, err := m.find(ctx, dead)
	if err != nil || old.Works() {
		return err
	}
	if err := m.allow(dead, queue.OpConfigureGroup, queue.OpBegin); err != nil {
		return err
	}
	q := catalog.NewQueue(m.Image, cluster.QueueKey(dead), m.s.NewDeadConfigs())
	if t != nil {
		q.Start = []int64{0}
	}
	m.Create(q)
	return nil
}

// planResults creates or adjusts the results topic if the call changes how long results are kept. That topic is a part
// of the queue, so it needs no permission of its own.
func (m *queuePlanner) planResults() error {
	if m.made.Existed && m.has[setting.KeepResults] == m.wants[setting.KeepResults] {
		return nil
	}
	err := m.s.queues.PlanResultsTopic(m.Plan, m.d.Queue)
	if t := queue.ResultsTopic(m.Image, m.d.Queue); t != nil && m.Before.Topic(t.Name) == nil {
		m.made.Created = append(m.made.Created, describeTopic(t))
	}
	return err
}
