package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// DescribedTopic is a topic in the output of `topic describe`. What a broker did not tell
// is null.
type DescribedTopic struct {
	Name       string               `json:"name"`
	ID         string               `json:"id,omitempty"`
	Internal   bool                 `json:"internal"`
	Replicas   int                  `json:"replicas"`
	MinInSync  *int                 `json:"min_insync_replicas"`
	Durability Durability           `json:"durability"`
	Mirror     *MirrorStatus        `json:"mirror,omitempty"`
	Partitions []DescribedPartition `json:"partitions"`
	Configs    []DescribedConfig    `json:"configs"`
	Hidden     error                `json:"-"` // the right that is missing for Configs, which are then null
}

// DescribedPartition is a partition of a DescribedTopic.
type DescribedPartition struct {
	Partition   int32            `json:"partition"`
	Leader      int32            `json:"leader"`
	LeaderEpoch int32            `json:"leader_epoch"`
	Replicas    []int32          `json:"replicas"`
	ISR         []int32          `json:"isr"`
	Offline     []int32          `json:"offline_replicas"`
	NotInSync   []MissingReplica `json:"not_in_sync"`
	Adding      []int32          `json:"adding_replicas"`
	Removing    []int32          `json:"removing_replicas"`
	Start       *int64           `json:"start_offset"`
	End         *int64           `json:"end_offset"`
	Size        *int64           `json:"size_bytes"`
	Tiered      *tierwire.Status `json:"tiered,omitempty"`
	Error       string           `json:"error,omitempty"`
}

// Notes returns a line for each replica that is not in sync, for refused writes, for a move, and for tiered storage.
// minInSync is the topic's min.insync.replicas, or nil.
func (p *DescribedPartition) Notes(minInSync *int) (lines []string) {
	for _, m := range p.NotInSync {
		lines = append(lines, fmt.Sprintf("partition %d: the replica on node %d is not in sync: %s", p.Partition, m.Node, m.Why))
	}
	if minInSync != nil && p.Leader >= 0 {
		if needed := NeededInSync(*minInSync, p.Replicas, p.Adding, p.Removing); len(p.ISR) < needed {
			lines = append(lines, fmt.Sprintf("partition %d: writes with acks=all are refused: %d in sync, %d needed", p.Partition, len(p.ISR), needed))
		}
	}
	if len(p.Adding)+len(p.Removing) > 0 {
		lines = append(lines, fmt.Sprintf("partition %d moves: to nodes %s, from %s (fanfold cluster reassign --watch)", p.Partition, JoinIDs(p.Adding), JoinIDs(p.Removing)))
	}
	return append(lines, p.tierNotes()...)
}

// DescribedConfig is a config as people see it.
type DescribedConfig = jobs.ShownConfig

// Durability says how safe an acknowledged record is.
type Durability struct {
	Fsync         *bool  `json:"every_acknowledgement_is_fsynced"` // null: unknown
	Text          string `json:"text"`
	FlushMessages string `json:"flush.messages,omitempty"`
	FlushMillis   string `json:"flush.ms,omitempty"`
}

// DescribeTopics returns topics with their partitions and configs. With all, configs with
// default values are included.
func DescribeTopics(ctx context.Context, c *Client, names []string, all bool) ([]DescribedTopic, Failures, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, nil, c.Explain(ctx, "describe topics", err)
	}
	var failures Failures
	var found []string
	for _, name := range names {
		t, ok := details[name]
		if ok && t.Err == nil {
			found = append(found, name)
			continue
		}
		failures.add(TopicError(name, cmp.Or(t.Err, ErrNoSuchTopic), ""))
	}
	if len(found) == 0 {
		return []DescribedTopic{}, failures, nil
	}
	topics, err := gatherTopics(ctx, c, details, found, all)
	return topics, failures, err
}

// DescribeTopic returns a topic with all its configs. They need a right of their own: if they cannot
// be described, the topic is returned together with the error.
func DescribeTopic(ctx context.Context, c *Client, name string) (*DescribedTopic, error) {
	detail, err := LookUpTopic(ctx, c, name)
	if err != nil {
		return nil, err
	}
	topics, err := gatherPartitions(ctx, c, kadm.TopicDetails{name: detail}, []string{name})
	if err != nil {
		return nil, err
	}
	gatherMirrors(ctx, c, topics)
	err = gatherConfigs(ctx, c, topics, []string{name}, true)
	return &topics[0], cmp.Or(err, topics[0].Hidden)
}

// gatherTopics asks for partitions and configs.
func gatherTopics(ctx context.Context, c *Client, details kadm.TopicDetails, names []string, all bool) ([]DescribedTopic, error) {
	topics, err := gatherPartitions(ctx, c, details, names)
	if err != nil {
		return nil, err
	}
	gatherMirrors(ctx, c, topics)
	if err := gatherConfigs(ctx, c, topics, names, all); err != nil {
		return nil, err
	}
	return topics, nil
}

// gatherConfigs adds the configs to the topics, and what follows from them.
func gatherConfigs(ctx context.Context, c *Client, topics []DescribedTopic, names []string, all bool) error {
	hidden := topicsWithout(ctx, c, kmsg.ACLOperationDescribeConfigs, names...)
	configs, err := c.Admin.DescribeTopicConfigs(ctx, slices.DeleteFunc(slices.Clone(names), func(name string) bool { return hidden[name] })...)
	if err != nil {
		return c.Explain(ctx, "describe configs", err)
	}
	for i := range topics {
		t := &topics[i]
		if hidden[t.Name] {
			t.Configs, t.Hidden = nil, Denied(kerr.TopicAuthorizationFailed, "describe-configs topic "+t.Name)
			t.Durability.Text = "unknown: reading the configs needs permission to describe-configs topic " + t.Name
			continue
		}
		resource, err := configs.On(t.Name, nil)
		if err = cmp.Or(err, resource.Err); err != nil {
			return withCode(err, fmt.Errorf("describe configs of %s: %s", t.Name, ProtocolText(err, resource.ErrMessage)))
		}
		t.Durability = durabilityOf(resource.Configs)
		t.MinInSync = minInSyncOf(resource.Configs)
		t.Configs = describeConfigs(resource.Configs, all)
	}
	return nil
}

// gatherPartitions asks for offsets, sizes and the state of replicas. None of these is required,
// because brokers may not support them, or refuse them.
func gatherPartitions(ctx context.Context, c *Client, details kadm.TopicDetails, names []string) ([]DescribedTopic, error) {
	starts, err := c.Admin.ListStartOffsets(ctx, names...)
	if ctx.Err() != nil {
		return nil, c.Explain(ctx, "list offsets", err)
	}
	ends, err := c.Admin.ListEndOffsets(ctx, names...)
	if ctx.Err() != nil {
		return nil, c.Explain(ctx, "list offsets", err)
	}
	sizes := leaderSizes(ctx, c, details, names)
	replicas := gatherReplicas(ctx, c, details)
	tiered := tierStatuses(ctx, c, ends)
	topics := make([]DescribedTopic, 0, len(names))
	for _, name := range names {
		d := details[name]
		t := DescribedTopic{Name: name, Internal: d.IsInternal, Replicas: d.Partitions.NumReplicas(), Configs: []DescribedConfig{}}
		if d.ID != (kadm.TopicID{}) {
			t.ID = topicID(d.ID)
		}
		for _, p := range d.Partitions.Sorted() {
			dp := describePartition(p)
			replicas.describe(&dp, name, p)
			dp.Start, dp.End = offsetOf(starts, name, p.Partition), offsetOf(ends, name, p.Partition)
			dp.Tiered = tiered[TopicPartition{name, p.Partition}]
			if size, ok := sizes[TopicPartition{name, p.Partition}]; ok {
				dp.Size = &size
			}
			t.Partitions = append(t.Partitions, dp)
		}
		topics = append(topics, t)
	}
	return topics, nil
}

// leaderSizes returns the sizes of partitions on their leaders' disks, if the brokers tell
// them.
func leaderSizes(ctx context.Context, c *Client, details kadm.TopicDetails, names []string) map[TopicPartition]int64 {
	if may, err := mayDescribeCluster(ctx, c); err == nil && !may {
		return nil
	}
	var set kadm.TopicsSet
	for _, name := range names {
		for p := range details[name].Partitions {
			set.Add(name, p)
		}
	}
	sizes := make(map[TopicPartition]int64)
	dirs, err := c.Admin.DescribeAllLogDirs(ctx, set)
	if err != nil && len(dirs) == 0 {
		return sizes
	}
	dirs.Each(func(dir kadm.DescribedLogDir) {
		dir.Topics.Each(func(p kadm.DescribedLogDirPartition) {
			if !p.IsFuture && details[p.Topic].Partitions[p.Partition].Leader == dir.Broker {
				sizes[TopicPartition{p.Topic, p.Partition}] += p.Size
			}
		})
	})
	return sizes
}

func describePartition(p kadm.PartitionDetail) DescribedPartition {
	d := DescribedPartition{
		NotInSync: []MissingReplica{}, Adding: []int32{}, Removing: []int32{}, Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
		Replicas: listOf(p.Replicas), ISR: listOf(p.ISR), Offline: listOf(p.OfflineReplicas),
	}
	switch {
	case errors.Is(p.Err, kerr.LeaderNotAvailable):
		d.Error = "no leader: fanfold cluster status shows the cause"
	case p.Err != nil:
		d.Error = ProtocolText(p.Err, "")
	}
	return d
}

func offsetOf(offsets kadm.ListedOffsets, topic string, partition int32) *int64 {
	o, ok := offsets.Lookup(topic, partition)
	if !ok || o.Err != nil {
		return nil
	}
	return &o.Offset
}

// describeConfigs returns the configs to show, sorted by name.
func describeConfigs(configs []kadm.Config, all bool) []DescribedConfig {
	shown := []DescribedConfig{}
	for _, c := range configs {
		if all || c.Source != kmsg.ConfigSourceDefaultConfig && c.Source != kmsg.ConfigSourceUnknown {
			shown = append(shown, DescribedConfig{Name: c.Key, Value: c.Value, Source: sourceName(c.Source)})
		}
	}
	slices.SortFunc(shown, func(x, y DescribedConfig) int { return cmp.Compare(x.Name, y.Name) })
	return shown
}

// sourceName says in a few words where a config was set.
func sourceName(s kmsg.ConfigSource) string {
	switch s {
	case kmsg.ConfigSourceDynamicTopicConfig:
		return "topic"
	case kmsg.ConfigSourceGroupConfig:
		return "group"
	case kmsg.ConfigSourceDynamicBrokerConfig:
		return "broker, changed at run time"
	case kmsg.ConfigSourceDynamicDefaultBrokerConfig:
		return "all brokers, changed at run time"
	case kmsg.ConfigSourceStaticBrokerConfig:
		return "broker's configuration"
	case kmsg.ConfigSourceDefaultConfig:
		return "default"
	}
	return strings.ToLower(strings.ReplaceAll(s.String(), "_", " "))
}

// durabilityOf reads flush.messages and flush.ms.
func durabilityOf(configs []kadm.Config) Durability {
	value := func(name string) string {
		for i := range configs {
			if configs[i].Key == name {
				return configs[i].MaybeValue()
			}
		}
		return ""
	}
	d := Durability{FlushMessages: value("flush.messages"), FlushMillis: value("flush.ms")}
	messages, err := strconv.ParseInt(d.FlushMessages, 10, 64)
	if err != nil {
		d.Text = "unknown: the broker does not report flush.messages"
		return d
	}
	fsync := messages == 1
	d.Fsync = &fsync
	if fsync {
		d.Text = "every acknowledgement is fsynced (flush.messages=1)"
		return d
	}
	millis, err := strconv.ParseInt(d.FlushMillis, 10, 64)
	bounded := err == nil && millis < math.MaxInt64
	var limits []string
	if messages < math.MaxInt64 {
		limits = append(limits, fmt.Sprintf("after %s (flush.messages=%d)", units.Plural(messages, "record"), messages))
	}
	if bounded {
		limits = append(limits, fmt.Sprintf("after %s (flush.ms=%d)", units.FormatMillis(millis), millis))
	}
	if len(limits) == 0 {
		d.Text = "relaxed: acknowledged before it is fsynced, whenever the operating system writes it (flush.messages and flush.ms set no limit)"
		return d
	}
	d.Text = "relaxed: acknowledged before it is fsynced, " + strings.Join(limits, " or ")
	return d
}

// topicReplicas has what is known about replicas of topics that are not in sync or are
// being moved. If brokers tell less, less is shown.
type topicReplicas struct {
	view *Cluster
}

// describe adds what is known about a partition's replicas.
func (r topicReplicas) describe(d *DescribedPartition, topic string, p kadm.PartitionDetail) {
	at := TopicPartition{topic, p.Partition}
	move := r.view.moves[at]
	d.Adding, d.Removing = listOf(move.adding), listOf(move.removing)
	if len(p.Replicas) > 1 {
		d.NotInSync = r.view.whyMissing(at, p, r.view.outOfSync(at, p))
	}
}

// gatherReplicas asks why replicas are not in sync, if there are any.
func gatherReplicas(ctx context.Context, c *Client, details kadm.TopicDetails) topicReplicas {
	r := topicReplicas{view: &Cluster{topics: details}}
	several := false
	r.view.eachPartition(func(_ TopicPartition, p kadm.PartitionDetail) { several = several || len(p.Replicas) > 1 })
	if !several {
		return r
	}
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return r
	}
	r.view, v.topics = v, details
	if may, err := mayDescribeCluster(ctx, c); err == nil && !may {
		return r
	}
	_ = v.gatherMoves(ctx, c)
	v.gatherProgress(ctx, c)
	var lagging []TopicPartition
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		if len(v.outOfSync(p, d)) > 0 {
			lagging = append(lagging, p)
		}
	})
	if len(lagging) > 0 {
		v.gatherDisks(ctx, c, lagging...)
	}
	return r
}

// minInSyncOf returns min.insync.replicas, or nil if it is not known.
func minInSyncOf(configs []kadm.Config) *int {
	for i := range configs {
		if configs[i].Key == minInSyncConfig {
			if n, err := strconv.Atoi(configs[i].MaybeValue()); err == nil {
				return &n
			}
		}
	}
	return nil
}
