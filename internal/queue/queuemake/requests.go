package queuemake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Refusal is a broker's error about a topic or a group.
type Refusal struct {
	Topic, Group string // only one of the two is set
	Doing        string // such as "create topic orders"
	Err          error  // a *kerr.Error
	Message      string // the broker's error message, if any
}

func (r *Refusal) Error() string {
	if r.Message != "" {
		return fmt.Sprintf("%s: %s: %v", r.Doing, strings.TrimSuffix(r.Message, "."), r.Err)
	}
	return fmt.Sprintf("%s: %v", r.Doing, r.Err)
}

func (r *Refusal) Unwrap() error { return r.Err }

// refusal returns a *Refusal for an error code of a response, or nil for code 0.
func refusal(verb string, kind kmsg.ConfigResourceType, name string, code int16, message *string) error {
	if code == 0 {
		return nil
	}
	r := &Refusal{Group: name, Doing: fmt.Sprintf("%s group %q", verb, name), Err: kerr.ErrorForCode(code)}
	if kind == kmsg.ConfigResourceTypeTopic {
		r.Topic, r.Group, r.Doing = name, "", fmt.Sprintf("%s topic %q", verb, name)
	}
	if message != nil {
		r.Message = *message
	}
	return r
}

// brokers sends the requests that make a queue.
type brokers struct {
	to     kmsg.Requestor
	dryRun bool // they only validate changes
}

// topic describes a topic. It returns nil if the topic does not exist.
func (b brokers) topic(ctx context.Context, name string) (*queuewire.Topic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return nil, fmt.Errorf("look for topic %s: %w", name, err)
	}
	for _, t := range resp.Topics {
		if t.ErrorCode == kerr.TopicAuthorizationFailed.Code {
			return nil, refusal("describe", kmsg.ConfigResourceTypeTopic, name, t.ErrorCode, nil)
		}
		if t.ErrorCode == 0 && len(t.Partitions) > 0 {
			return &queuewire.Topic{Name: name, ID: t.TopicID, Partitions: int32(len(t.Partitions)), Replicas: int32(len(t.Partitions[0].Replicas))}, nil
		}
	}
	return nil, nil
}

// awaitTopic describes a topic that was just created. It polls, because the broker that answers may
// not know the topic yet.
func (b brokers) awaitTopic(ctx context.Context, name string) (*queuewire.Topic, error) {
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		if t, err := b.topic(ctx, name); t != nil || err != nil {
			return t, err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("look for the new topic %s: %w", name, ctx.Err())
		}
	}
}

// createTopic creates a topic, or only validates the request. It returns nil if the topic exists
// already.
func (b brokers) createTopic(ctx context.Context, t queuewire.Topic, configs map[string]string, validateOnly bool) (*queuewire.Topic, error) {
	asked := kmsg.NewCreateTopicsRequestTopic()
	asked.Topic, asked.NumPartitions, asked.ReplicationFactor = t.Name, -1, -1
	if t.Partitions != 0 {
		asked.NumPartitions = t.Partitions
	}
	if t.Replicas != 0 {
		asked.ReplicationFactor = int16(t.Replicas)
	}
	for name, value := range configs {
		asked.Configs = append(asked.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.ValidateOnly, req.TimeoutMillis = append(req.Topics, asked), validateOnly || b.dryRun, answerMillis
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return nil, fmt.Errorf("create topic %s: %w", t.Name, err)
	}
	if len(resp.Topics) != 1 {
		return nil, fmt.Errorf("create topic %s: the broker's response does not include it", t.Name)
	}
	r := &resp.Topics[0]
	if r.ErrorCode == kerr.TopicAlreadyExists.Code {
		return nil, nil
	}
	if err := refusal("create", kmsg.ConfigResourceTypeTopic, t.Name, r.ErrorCode, r.ErrorMessage); err != nil {
		return nil, err
	}
	// The response has the numbers of partitions and replicas only if the user may describe the
	// topic's configs.
	return &queuewire.Topic{Name: t.Name, ID: r.TopicID, Partitions: max(r.NumPartitions, t.Partitions), Replicas: max(int32(r.ReplicationFactor), t.Replicas)}, nil
}

// config is the value of a config, and whether somebody has set it for this resource.
type config struct {
	value string
	own   bool
}

// configs returns all configs that the brokers know for a resource.
func (b brokers) configs(ctx context.Context, kind kmsg.ConfigResourceType, name string, only ...string) (map[string]config, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: only}}
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return nil, fmt.Errorf("describe the configs of %s: %w", name, err)
	}
	found := map[string]config{}
	for _, r := range resp.Resources {
		if err := refusal("describe the configs of", kind, name, r.ErrorCode, r.ErrorMessage); err != nil {
			return nil, err
		}
		for _, c := range r.Configs {
			one := config{own: c.Source == kmsg.ConfigSourceGroupConfig || kind == kmsg.ConfigResourceTypeBroker && c.Source != kmsg.ConfigSourceDefaultConfig}
			if c.Value != nil {
				one.value = *c.Value
			}
			found[c.Name] = one
		}
	}
	return found, nil
}

// setting returns a broker config, from the first broker that answers. Fanfold tells those that a queue
// needs to every user. told is false if other brokers do not know it, or refuse the user.
func (b brokers) setting(ctx context.Context, name string) (c config, told bool, err error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return c, false, fmt.Errorf("ask for the config %s: %w", name, err)
	}
	for _, broker := range resp.Brokers {
		var found map[string]config
		found, err = b.configs(ctx, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(broker.NodeID)), name)
		if err == nil || errors.Is(err, kerr.ClusterAuthorizationFailed) {
			c, told = found[name]
			return c, told, nil
		}
	}
	return c, false, err
}

func (b brokers) setConfigs(ctx context.Context, kind kmsg.ConfigResourceType, name string, values map[string]string, validateOnly bool, unset ...string) error {
	if len(values)+len(unset) == 0 {
		return nil
	}
	asked := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kind, ResourceName: name}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		asked.Configs = append(asked.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: kmsg.StringPtr(values[key])})
	}
	for _, key := range unset {
		asked.Configs = append(asked.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = append(req.Resources, asked), validateOnly || b.dryRun
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return fmt.Errorf("set configs of %s: %w", name, err)
	}
	for _, r := range resp.Resources {
		if err := refusal("set configs of", kind, name, r.ErrorCode, r.ErrorMessage); err != nil {
			return err
		}
	}
	return nil
}

// begun returns the partitions for which a share group has offsets, or may have, by topic. The brokers
// also list a partition if setting its first offset was interrupted. That one is left out, but not its topic.
func (b brokers) begun(ctx context.Context, group string) (_ map[string][]int32, access queuewire.GroupAccess, _ error) {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}
	resp, err := req.RequestWith(ctx, b.to)
	if errors.Is(err, kerr.GroupAuthorizationFailed) { // the FindCoordinator request was refused
		return nil, access, refusal("describe", kmsg.ConfigResourceTypeGroupConfig, group, kerr.GroupAuthorizationFailed.Code, nil)
	}
	if err != nil {
		return nil, access, fmt.Errorf("look at group %s: %w", group, err)
	}
	found := map[string][]int32{}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if g.ErrorCode != 0 && g.ErrorCode != kerr.GroupIDNotFound.Code {
			return nil, access, refusal("describe", kmsg.ConfigResourceTypeGroupConfig, group, g.ErrorCode, g.ErrorMessage)
		}
		access = queuewire.GroupAccessOf(&g.UnknownTags)
		for _, t := range g.Topics {
			partitions := found[t.Topic]
			for _, p := range t.Partitions {
				if p.StartOffset >= 0 || p.ErrorCode != 0 {
					partitions = append(partitions, p.Partition)
				}
			}
			found[t.Topic] = partitions
		}
	}
	if len(found) > 0 || access.HiddenTopics {
		return found, access, nil
	}
	return nil, access, b.refuseOtherType(ctx, group)
}

// refuseOtherType returns an error if a group of another type has that name.
func (b brokers) refuseOtherType(ctx context.Context, group string) error {
	// The error code is the same for a group of another type and for none, and only the message tells
	// them apart. If it is not the known one, the list of all groups decides.
	req := kmsg.NewPtrShareGroupDescribeRequest()
	req.GroupIDs = []string{group}
	if one, err := req.RequestWith(ctx, b.to); err == nil && len(one.Groups) == 1 {
		g := &one.Groups[0]
		if g.ErrorCode == 0 || g.ErrorCode == kerr.GroupIDNotFound.Code && g.ErrorMessage != nil && strings.HasSuffix(*g.ErrorMessage, " not found.") {
			return nil
		}
	}
	resp, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, b.to)
	if resp == nil { // after a partial failure, resp still has the groups of the other brokers
		return fmt.Errorf("list groups: %w", err)
	}
	for _, g := range resp.Groups {
		if g.Group == group && g.GroupType != "" && !strings.EqualFold(g.GroupType, "share") {
			return queuewire.Fail(kerr.InvalidRequest, queuewire.NotShareGroup, "group %q exists and is not a share group; its type is %s", group, strings.ToLower(g.GroupType))
		}
	}
	return nil
}

// Timestamps with which ListOffsets asks for the ends of a partition.
const (
	atEnd    = -1
	atOldest = -2
)

// offsets returns the offset of each partition at a timestamp, or −1. With an error, it
// still returns the offsets that it got.
func (b brokers) offsets(ctx context.Context, t *queuewire.Topic, at int64) (map[int32]int64, error) {
	list := kmsg.NewListOffsetsRequestTopic()
	list.Topic = t.Name
	for p := range t.Partitions {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition, one.Timestamp = p, at
		list.Partitions = append(list.Partitions, one)
	}
	ask := kmsg.NewPtrListOffsetsRequest()
	ask.Topics = append(ask.Topics, list)
	found := map[int32]int64{}
	listed, err := ask.RequestWith(ctx, b.to)
	if listed != nil {
		for _, topic := range listed.Topics {
			for _, p := range topic.Partitions {
				found[p.Partition], err = p.Offset, cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
	return found, err
}

// CountRecords returns how many offsets a topic has, in those partitions whose leaders answer.
func CountRecords(ctx context.Context, to kmsg.Requestor, topic string) (count int64) {
	b := brokers{to: to}
	t, _ := b.topic(ctx, topic)
	if t == nil {
		return 0
	}
	starts, _ := b.offsets(ctx, t, atOldest)
	ends, _ := b.offsets(ctx, t, atEnd)
	for p, start := range starts {
		if start >= 0 {
			count += max(0, ends[p]-start)
		}
	}
	return count
}

// offsetsAt returns the offsets of a position. They may be below the oldest record, but not beyond the end.
func (b brokers) offsetsAt(ctx context.Context, t *queuewire.Topic, at queuewire.Position) (map[int32]int64, error) {
	if at.Kind == queuewire.AtBeginning {
		return nil, nil
	}
	found, err := b.offsets(ctx, t, atEnd)
	var atTime map[int32]int64
	if err == nil && at.Kind == queuewire.AtTime {
		atTime, err = b.offsets(ctx, t, max(at.N, 0))
	}
	for p, end := range found {
		switch {
		case at.Kind == queuewire.AtOffset:
			found[p] = min(at.N, end)
		case at.Kind == queuewire.BeforeEnd:
			found[p] = end - at.N
		case at.Kind == queuewire.AtTime && atTime[p] >= 0:
			found[p] = atTime[p]
		}
	}
	return found, err
}

// begin sets the group's start offset in the partitions that are not in begun: to the offset in
// first, or else to the oldest record. If the group has members, the broker refuses that. This is
// no error, because their first fetch sets the offsets.
func (b brokers) begin(ctx context.Context, t *queuewire.Topic, group string, begun []int32, first map[int32]int64) error {
	moved := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: t.Name}
	for p := range t.Partitions {
		if !slices.Contains(begun, p) {
			moved.Partitions = append(moved.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p})
		}
	}
	if len(moved.Partitions) == 0 || b.dryRun {
		return nil
	}
	// Ignore errors: a new partition may have no leader yet, and offset 0 then means the oldest
	// record too.
	starts, _ := b.offsets(ctx, t, atOldest)
	for i := range moved.Partitions {
		p := &moved.Partitions[i]
		p.StartOffset = max(0, starts[p.Partition], first[p.Partition])
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = group, append(req.Topics, moved)
	resp, err := req.RequestWith(ctx, b.to)
	if err != nil {
		return fmt.Errorf("set where group %s begins: %w", group, err)
	}
	const verb = "set the first offsets of"
	err = refusal(verb, kmsg.ConfigResourceTypeGroupConfig, group, resp.ErrorCode, resp.ErrorMessage)
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			if err == nil {
				err = refusal(verb, kmsg.ConfigResourceTypeGroupConfig, group, p.ErrorCode, p.ErrorMessage)
			}
		}
	}
	if errors.Is(err, kerr.NonEmptyGroup) {
		return nil
	}
	return err
}
