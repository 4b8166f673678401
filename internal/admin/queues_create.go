package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/units"
)

// QueueSpec is a queue to make. Nil and "" leave it to what there is, or to the broker.
type QueueSpec struct {
	Queue
	Partitions, Replicas int32
	Lock                 *time.Duration
	Deliveries           *int
	Backoff, MaxBackoff  *time.Duration
	OrderByKey, Delays   *bool
	DeadLetters          string // the topic for them; "": the usual one
	NoDeadLetters        bool
}

// MadeQueue is what `queue create` tells.
type MadeQueue struct {
	Topic     string         `json:"topic"`
	Group     string         `json:"group"`
	DeadTopic string         `json:"dead_letter_topic"` // "": none
	Created   []CreatedTopic `json:"created_topics"`
	Existed   bool           `json:"existed"` // the group had begun with the topic before
	Changes   []TopicChanged `json:"changes"` // configs of the group
	Notes     []string       `json:"notes"`   // where it differs from what was asked for
}

// MakeQueue makes a topic, a topic for its dead letters and a share group that begins with
// the oldest record. It keeps what exists already, and changes only what the spec names. So it can
// be called again after a failure.
func MakeQueue(ctx context.Context, c *Client, spec QueueSpec) (*MadeQueue, error) {
	topic, err := spec.topic(ctx, c)
	if err != nil {
		return nil, err
	}
	before, err := spec.existing(ctx, c)
	if err != nil {
		return nil, err
	}
	configs, err := groupConfigs(ctx, c, spec.Group)
	if err != nil {
		return nil, err
	}
	own := configs[spec.Group]
	made := &MadeQueue{Topic: spec.Topic, Group: spec.Group, Existed: len(before) > 0, Created: []CreatedTopic{}, Notes: []string{}}
	if made.DeadTopic, err = spec.deadTopic(ctx, c, own); err != nil {
		return nil, err
	}
	changes, err := spec.changes(own, made.DeadTopic)
	if err == nil { // before anything is made
		err = alterGroupConfigs(ctx, c, spec.Group, changes, true)
	}
	if err != nil {
		return nil, err
	}
	partitions, err := made.ensureTopic(ctx, c, spec, topic, cmp.Or(changes[configOrder], own.value(configOrder)) == "key")
	if err != nil {
		return nil, err
	}
	if made.DeadTopic != "" {
		if err := made.ensureDeadTopic(ctx, c, int32(len(partitions)), spec.Replicas); err != nil {
			return nil, err
		}
	}
	if err := alterGroupConfigs(ctx, c, spec.Group, changes, false); err != nil {
		return nil, err
	}
	made.Changes = []TopicChanged{}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		made.Changes = append(made.Changes, TopicChanged{name, own.value(name), changes[name]})
	}
	return made, beginQueue(ctx, c, spec.Queue, partitions, before)
}

// topic is the topic where there is one, or else nil: then it can be created.
func (s *QueueSpec) topic(ctx context.Context, c *Client) (*kadm.TopicDetail, error) {
	details, err := c.Admin.ListTopics(ctx, s.Topic)
	if err != nil {
		return nil, cmp.Or(Denied(err, "describe topic "+s.Topic), c.Explain(ctx, "look for topic "+s.Topic, err))
	}
	if t, ok := details[s.Topic]; ok && t.Err == nil {
		return &t, nil
	}
	_, failures, err := CreateTopics(ctx, c, s.newTopic(true))
	if err == nil && len(failures) > 0 {
		err = failures
	}
	return nil, err
}

func (s *QueueSpec) newTopic(validateOnly bool) NewTopics {
	return NewTopics{
		Names: []string{s.Topic}, Partitions: orBroker(s.Partitions), Replicas: int16(orBroker(s.Replicas)),
		IfNotExists: true, ValidateOnly: validateOnly,
	}
}

// existing are the partitions that the group has begun with. A group of another type is
// refused.
func (s *QueueSpec) existing(ctx context.Context, c *Client) ([]QueuePartition, error) {
	groups, _ := findGroups(ctx, c, []string{s.Group}) // that there is none is well
	g := groups[s.Group]
	switch {
	case g == nil:
		return nil, nil
	case g.Type != TypeShare:
		return nil, fmt.Errorf("group %q exists and is no share group, but of the type %s; choose another with --group", s.Group, g.Type)
	}
	found, err := LookAtGroups(ctx, c, s.Group)
	return found[s.Queue], err
}

// mostTopicName is how long the name of a topic can be.
const mostTopicName = 249

// deadTopic is the topic for dead letters: the one asked for, the one that the group has, or
// the usual one.
func (s *QueueSpec) deadTopic(ctx context.Context, c *Client, own configList) (string, error) {
	has := own.find(configDeadTopic)
	switch {
	case s.NoDeadLetters:
		return "", nil
	case s.DeadLetters == "" && has != nil && has.Source == kmsg.ConfigSourceGroupConfig:
		return has.MaybeValue(), nil
	case s.DeadLetters == s.Topic:
		return "", fmt.Errorf("topic %s cannot have its own dead letters: the workers would get them again; choose another with --dead-letters", s.Topic)
	case has == nil && s.DeadLetters != "":
		return "", errors.New("these brokers keep no dead letters of share groups (KIP-1191)")
	case has == nil:
		return "", nil
	}
	prefix := deadPrefix(ctx, c)
	if s.DeadLetters == "" {
		if len(prefix+s.Topic) > mostTopicName {
			return "", fmt.Errorf("the name of the topic for dead letters, %s%s, would be too long; choose another with --dead-letters", prefix, s.Topic)
		}
		return prefix + s.Topic, nil
	}
	if !strings.HasPrefix(s.DeadLetters, prefix) {
		return "", fmt.Errorf("the brokers write dead letters only to topics whose names begin with %q; take %s%s, or change their config errors.deadletterqueue.topic.name.prefix", prefix, prefix, s.DeadLetters)
	}
	return s.DeadLetters, nil
}

// deadPrefix is how the names of dead-letter topics have to begin.
func deadPrefix(ctx context.Context, c *Client) string {
	const usual = "dlq."
	brokers, _ := c.Admin.ListBrokers(ctx) // what is not told is as usual
	for _, id := range brokers.NodeIDs() {
		resources, err := c.Admin.DescribeBrokerConfigs(ctx, id)
		if err != nil || len(resources) == 0 || resources[0].Err != nil {
			continue
		}
		if prefix := configList(resources[0].Configs).find("errors.deadletterqueue.topic.name.prefix"); prefix != nil {
			return prefix.MaybeValue()
		}
	}
	return usual
}

// changes are the configs of the group to set. What was not asked for is set only where the
// group has nothing of its own.
func (s *QueueSpec) changes(own configList, deadTopic string) (map[string]string, error) {
	changes := map[string]string{}
	usual := func(name, value string) {
		if has := own.find(name); has != nil && has.Source != kmsg.ConfigSourceGroupConfig && has.MaybeValue() != value {
			changes[name] = value
		}
	}
	usual(configReset, "earliest")
	usual(configSpare, "true")
	asked := map[string]string{}
	for name, d := range map[string]*time.Duration{ConfigLock: s.Lock, configBackoff: s.Backoff, configMaxBackoff: s.MaxBackoff} {
		if d != nil {
			asked[name] = fmt.Sprint(d.Milliseconds())
		}
	}
	if s.OrderByKey != nil {
		asked[configOrder] = map[bool]string{false: "none", true: "key"}[*s.OrderByKey]
	}
	if s.Delays != nil {
		asked[configDelays] = fmt.Sprint(*s.Delays)
	}
	if s.Deliveries != nil {
		asked[ConfigDeliveries] = fmt.Sprint(*s.Deliveries)
	}
	if own.value(configDeadTopic) != deadTopic {
		asked[configDeadTopic] = deadTopic
	}
	for name, value := range asked {
		has := own.find(name)
		if has == nil {
			return nil, fmt.Errorf("these brokers do not know the config %s of share groups", name)
		}
		if has.MaybeValue() != value {
			changes[name] = value
		}
	}
	return changes, nil
}

// ensureTopic makes the topic where there is none, and returns its partitions.
func (m *MadeQueue) ensureTopic(ctx context.Context, c *Client, spec QueueSpec, t *kadm.TopicDetail, ordered bool) ([]int32, error) {
	if t != nil {
		if have := len(t.Partitions); spec.Partitions > 0 && have != int(spec.Partitions) {
			m.note("topic %s has %s, not %d; add some with: fanfold topic alter %s --partitions NUMBER", spec.Topic, units.Plural(int64(have), "partition"), spec.Partitions, spec.Topic)
			if ordered {
				m.Notes[len(m.Notes)-1] += "; do that while the queue is empty, because more partitions break the order by key of jobs that wait"
			}
		}
		if have := t.Partitions.NumReplicas(); spec.Replicas > 0 && have != int(spec.Replicas) {
			m.note("topic %s has %s of each partition, not %d", spec.Topic, units.Plural(int64(have), "replica"), spec.Replicas)
		}
		return t.Partitions.Numbers(), nil
	}
	created, err := m.create(ctx, c, spec.newTopic(false))
	if err != nil {
		return nil, err
	}
	partitions := make([]int32, created.Partitions)
	for i := range partitions {
		partitions[i] = int32(i)
	}
	return partitions, nil
}

func orBroker(n int32) int32 {
	if n == 0 {
		return -1
	}
	return n
}

func (m *MadeQueue) note(format string, args ...any) {
	m.Notes = append(m.Notes, fmt.Sprintf(format, args...))
}

func (m *MadeQueue) create(ctx context.Context, c *Client, t NewTopics) (CreatedTopic, error) {
	results, failures, err := CreateTopics(ctx, c, t)
	if err == nil && len(failures) > 0 {
		err = failures
	}
	if err != nil {
		return CreatedTopic{}, err
	}
	if results[0].Result == "created" {
		m.Created = append(m.Created, results[0])
	}
	return results[0], nil
}

// ensureDeadTopic makes the topic for dead letters, or has the one that there is take them.
// It is a queue of its own: so it is known which letters somebody has finished with.
func (m *MadeQueue) ensureDeadTopic(ctx context.Context, c *Client, partitions, replicas int32) error {
	takes := "true"
	created, err := m.create(ctx, c, NewTopics{
		Names: []string{m.DeadTopic}, Partitions: max(partitions, 1), Replicas: int16(orBroker(replicas)),
		Configs: map[string]*string{configTakesDead: &takes}, IfNotExists: true,
	})
	if err != nil {
		return err
	}
	if created.Result != "created" {
		values, err := configValues(ctx, c, m.DeadTopic)
		if err == nil && values[configTakesDead] != takes {
			err = alterConfigs(ctx, c.Admin.AlterTopicConfigs, c, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: configTakesDead, Value: &takes}}, m.DeadTopic)
		}
		if err != nil {
			return err
		}
	}
	letters := Queue{m.DeadTopic, m.DeadTopic}
	before, err := LookAtGroups(ctx, c, letters.Group)
	if err != nil || len(before[letters]) > 0 {
		return err
	}
	details, err := c.Admin.ListTopics(ctx, m.DeadTopic)
	if err != nil {
		return c.Explain(ctx, "look for topic "+m.DeadTopic, err)
	}
	configs, err := groupConfigs(ctx, c, letters.Group)
	if err != nil {
		return err
	}
	changes := map[string]string{configReset: "earliest"}
	if configs[letters.Group].find(configSpare) != nil { // a job that failed is not dropped either
		changes[configSpare] = "true"
	}
	if err := alterGroupConfigs(ctx, c, letters.Group, changes, false); err != nil {
		return err
	}
	return beginQueue(ctx, c, letters, details[m.DeadTopic].Partitions.Numbers(), nil)
}

// beginQueue has the group begin with the oldest record of the partitions that it has not
// begun with. Its members do the same where it has some.
func beginQueue(ctx context.Context, c *Client, q Queue, partitions []int32, before []QueuePartition) error {
	starts, err := c.Admin.ListStartOffsets(ctx, q.Topic)
	if err != nil {
		return c.Explain(ctx, "list offsets", err)
	}
	at := map[int32]int64{}
	for _, p := range partitions {
		if slices.ContainsFunc(before, func(b QueuePartition) bool { return b.Partition == p }) {
			continue
		}
		at[p] = 0
		if start := offsetOf(starts, q.Topic, p); start != nil {
			at[p] = *start
		}
	}
	if err := moveQueue(ctx, c, q, at); err != nil && !errors.Is(err, kerr.NonEmptyGroup) {
		return err
	}
	return nil
}

// moveQueue has a group that has no members begin anew at these offsets of partitions.
func moveQueue(ctx context.Context, c *Client, q Queue, at map[int32]int64) error {
	if len(at) == 0 {
		return nil
	}
	t := kmsg.NewAlterShareGroupOffsetsRequestTopic()
	t.Topic = q.Topic
	for _, p := range slices.Sorted(maps.Keys(at)) {
		t.Partitions = append(t.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p, StartOffset: at[p]})
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = q.Group, append(req.Topics, t)
	doing := fmt.Sprintf("set where %s begins", q)
	resp, err := req.RequestWith(ctx, c.Client)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	var failures Failures
	for i := range resp.Topics {
		for _, p := range resp.Topics[i].Partitions {
			failures.add(answerError(fmt.Sprintf("%s, partition %d", q, p.Partition), p.ErrorCode, p.ErrorMessage))
		}
	}
	if len(failures) > 0 {
		return failures
	}
	return nil
}
