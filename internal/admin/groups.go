package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Group is what brokers tell about a group of any type. What they do not tell is null.
type Group struct {
	Name            string           `json:"name"`
	Type            string           `json:"type"` // classic, consumer or share
	State           string           `json:"state"`
	ProtocolType    string           `json:"protocol_type"`
	Assignor        string           `json:"assignor"`
	Epoch           *int32           `json:"epoch,omitempty"`            // not of a classic group
	AssignmentEpoch *int32           `json:"assignment_epoch,omitempty"` // not of a classic group
	Coordinator     GroupCoordinator `json:"coordinator"`
	Members         []GroupMember    `json:"members"`
	Partitions      []GroupPartition `json:"partitions"`
	Lag             int64            `json:"lag"`                  // of all partitions whose lag is known
	Incomplete      bool             `json:"incomplete,omitempty"` // the lag of a partition is not known, so Lag and LagMillis are lower bounds
	LagMillis       *int64           `json:"time_lag_ms"`
	Jobs            *GroupJobs       `json:"jobs,omitempty"`    // of a share group
	Finding         *GroupFinding    `json:"finding,omitempty"` // set by AddFindings

	// AdvisedLagMillis is the time lag that the coordinator last measured, or 0. Unlike LagMillis, it costs no reads.
	AdvisedLagMillis int64 `json:"-"`
}

// GroupCoordinator is the broker that keeps a group.
type GroupCoordinator struct {
	ID      int32  `json:"id"`
	Address string `json:"address"`
}

type (
	// GroupMember is a member of a group.
	GroupMember = queuewire.Member
	// MemberPartitions are the partitions of one topic that a member has.
	MemberPartitions = queuewire.MemberPartitions
)

// GroupPartition says how far a group has read a partition.
type GroupPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed *int64 `json:"committed_offset"`
	Start     *int64 `json:"start_offset"`
	End       *int64 `json:"end_offset"`
	Lag       *int64 `json:"lag"`
	LagMillis *int64 `json:"time_lag_ms"` // age of the oldest unread record; 0 if everything is read
	Member    string `json:"member,omitempty"`
	Note      string `json:"note,omitempty"`

	// Transaction is the id of the open transaction for which readers of committed records wait, if any.
	Transaction string `json:"-"`

	commit kadm.Offset
}

// findGroups finds groups and their members, by name. If a group cannot be described, it
// returns an error for it.
func findGroups(ctx context.Context, c *Client, names []string) (map[string]*Group, map[string]error) {
	groups, failed := describeConsumerGroups(ctx, c, names)
	rest := notDescribed(names, groups)
	if len(rest) > 0 {
		describeShareGroups(ctx, c, rest, groups, failed)
		rest = notDescribed(rest, groups)
	}
	if len(rest) == 0 {
		return groups, failed
	}
	classic, classicErr := c.Admin.DescribeGroups(ctx, rest...)
	for _, name := range rest {
		g, ok := classic[name]
		switch {
		case !ok:
			failed[name] = c.Explain(ctx, fmt.Sprintf("describe group %q", name), cmp.Or(classicErr, errors.New("it is missing from the broker's response")))
		case g.Err == nil && g.State != "Dead":
			groups[name] = classicGroupState(&g)
			delete(failed, name)
		case g.Err == nil, errors.Is(g.Err, kerr.GroupIDNotFound):
			failed[name] = cmp.Or(failed[name], GroupError(name, errNoSuchGroup, ""))
		default:
			failed[name] = GroupError(name, g.Err, g.ErrMessage)
		}
	}
	return groups, failed
}

// notDescribed returns the names without a group.
func notDescribed(names []string, groups map[string]*Group) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return groups[name] != nil })
}

// describeConsumerGroups finds the groups of KIP-848 among the names, if the brokers
// support them. It is no failure if a group has another type or does not exist.
func describeConsumerGroups(ctx context.Context, c *Client, names []string) (groups map[string]*Group, failed map[string]error) {
	groups, failed = make(map[string]*Group), make(map[string]error)
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = names
	topics := topicNames{client: c}
	for _, shard := range c.readSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.ConsumerGroupDescribeResponse)
		if !ok || shard.Err != nil {
			continue // describing it as a classic group shows what is wrong
		}
		for i := range resp.Groups {
			g := &resp.Groups[i]
			err := kerr.ErrorForCode(g.ErrorCode)
			switch {
			case err == nil:
				groups[g.Group], err = consumerGroupState(ctx, g, shard.Meta, &topics)
				if err != nil {
					failed[g.Group] = err
				}
			case !errors.Is(err, kerr.GroupIDNotFound) && !errors.Is(err, kerr.UnsupportedVersion):
				failed[g.Group] = GroupError(g.Group, err, orEmpty(g.ErrorMessage))
			}
		}
	}
	return groups, failed
}

func consumerGroupState(ctx context.Context, g *kmsg.ConsumerGroupDescribeResponseGroup, coordinator kadm.BrokerDetail, topics *topicNames) (*Group, error) {
	s := &Group{
		Name: g.Group, Type: "consumer", State: g.State, ProtocolType: "consumer", Assignor: g.AssignorName,
		Epoch: &g.Epoch, AssignmentEpoch: &g.AssignmentEpoch, Coordinator: coordinatorOf(coordinator), Members: []GroupMember{},
	}
	for i := range g.Members {
		m := &g.Members[i]
		has, err := topics.partitions(ctx, m.Assignment)
		if err != nil {
			return nil, err
		}
		shall, err := topics.partitions(ctx, m.TargetAssignment)
		if err != nil {
			return nil, err
		}
		member := GroupMember{
			ID: m.MemberID, InstanceID: m.InstanceID, RackID: m.RackID, ClientID: m.ClientID, Host: m.ClientHost,
			Protocol: "consumer", Epoch: &m.MemberEpoch, Assigned: listPartitions(has), Regex: m.SubscribedTopicRegex,
		}
		if m.MemberType == 0 {
			member.Protocol = "classic"
		}
		if pending := missing(shall, has); len(pending) > 0 {
			member.Pending = listPartitions(pending)
		}
		s.Members = append(s.Members, member)
	}
	slices.SortFunc(s.Members, func(x, y GroupMember) int { return cmp.Compare(x.ID, y.ID) })
	return s, nil
}

// topicNames finds the names of topics if a broker only gives their ids.
type topicNames struct {
	client *Client
	byID   map[kadm.TopicID]string // nil: not asked for yet
}

func (n *topicNames) partitions(ctx context.Context, a kmsg.Assignment) (kadm.TopicsSet, error) {
	var set kadm.TopicsSet
	for _, t := range a.TopicPartitions {
		name := t.Topic
		if name == "" {
			if err := n.load(ctx); err != nil {
				return nil, err
			}
			name = cmp.Or(n.byID[t.TopicID], topicID(t.TopicID))
		}
		set.Add(name, t.Partitions...)
	}
	return set, nil
}

func (n *topicNames) load(ctx context.Context) error {
	if n.byID != nil {
		return nil
	}
	topics, err := n.client.Admin.ListTopicsWithInternal(ctx)
	if err != nil {
		return n.client.Explain(ctx, "look for topics", err)
	}
	n.byID = make(map[kadm.TopicID]string)
	for name, t := range topics {
		n.byID[t.ID] = name
	}
	return nil
}

func classicGroupState(g *kadm.DescribedGroup) *Group {
	s := &Group{
		Name: g.Group, Type: "classic", State: g.State, ProtocolType: g.ProtocolType, Assignor: g.Protocol,
		Coordinator: coordinatorOf(g.Coordinator), Members: []GroupMember{},
	}
	for i := range g.Members {
		m := &g.Members[i]
		var assigned kadm.TopicsSet
		if a, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range a.Topics {
				assigned.Add(t.Topic, t.Partitions...)
			}
		}
		s.Members = append(s.Members, GroupMember{
			ID: m.MemberID, InstanceID: m.InstanceID, ClientID: m.ClientID, Host: m.ClientHost,
			Protocol: "classic", Assigned: listPartitions(assigned),
		})
	}
	return s
}

func coordinatorOf(b kadm.BrokerDetail) GroupCoordinator {
	return GroupCoordinator{b.NodeID, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))}
}

// missing returns what is in want and not in have.
func missing(want, have kadm.TopicsSet) kadm.TopicsSet {
	var left kadm.TopicsSet
	want.Each(func(topic string, p int32) {
		if !have.Lookup(topic, p) {
			left.Add(topic, p)
		}
	})
	return left
}

func listPartitions(set kadm.TopicsSet) []MemberPartitions {
	list := []MemberPartitions{}
	for _, topic := range slices.Sorted(maps.Keys(set)) {
		list = append(list, MemberPartitions{Topic: topic, Partitions: slices.Sorted(maps.Keys(set[topic]))})
	}
	return list
}

// CommittedOffsets returns the offsets that a group has committed.
func CommittedOffsets(ctx context.Context, c *Client, group string) (map[TopicPartition]kadm.Offset, error) {
	answer := c.Admin.FetchManyOffsets(ctx, group)[group]
	if answer.Err != nil {
		var answered *kerr.Error
		if errors.As(answer.Err, &answered) {
			return nil, GroupError(group, answer.Err, "")
		}
		return nil, c.Explain(ctx, fmt.Sprintf("fetch the offsets of group %q", group), answer.Err)
	}
	committed := make(map[TopicPartition]kadm.Offset)
	for topic, partitions := range answer.Fetched {
		for p, o := range partitions {
			if o.Err != nil {
				return nil, fmt.Errorf("fetch the offsets of group %q: topic %q, partition %d: %s", group, topic, p, ProtocolText(o.Err, ""))
			}
			if o.At >= 0 {
				committed[TopicPartition{topic, p}] = o.Offset
			}
		}
	}
	return committed, nil
}

// fillPartitions adds a group's partitions, with offsets and lag. These are all partitions
// of topics for which the group has committed offsets, and those that members have or
// should have.
func (s *Group) fillPartitions(ctx context.Context, c *Client) error {
	if s.Type == TypeShare {
		return cmp.Or(s.fillSharePartitions(ctx, c), s.countJobs(ctx, c))
	}
	committed, err := CommittedOffsets(ctx, c, s.Name)
	if err != nil {
		return err
	}
	owners := s.Owners()
	all := make(map[TopicPartition]bool)
	topics := make(map[string]bool)
	for p := range committed {
		all[p], topics[p.Topic] = true, true
	}
	for i := range s.Members {
		for _, t := range slices.Concat(s.Members[i].Assigned, s.Members[i].Pending) {
			for _, p := range t.Partitions {
				all[TopicPartition{t.Topic, p}], topics[t.Topic] = true, true
			}
		}
	}
	starts, ends, err := listLogs(ctx, c, slices.Collect(maps.Keys(topics)))
	if err != nil {
		return err
	}
	for p := range committed {
		for number := range ends[p.Topic] {
			if number >= 0 { // −1 stands for a topic that cannot be listed
				all[TopicPartition{p.Topic, number}] = true
			}
		}
	}
	s.Partitions = make([]GroupPartition, 0, len(all))
	for p := range all {
		row := GroupPartition{Topic: p.Topic, Partition: p.Partition, Member: owners[p], commit: kadm.Offset{At: -1}}
		row.Start, row.End = offsetOf(starts, p.Topic, p.Partition), offsetOf(ends, p.Topic, p.Partition)
		if o, ok := committed[p]; ok {
			row.commit, row.Committed = o, &o.At
		}
		row.measure(ends, len(s.Members) > 0)
		s.addPartition(row)
	}
	slices.SortFunc(s.Partitions, func(x, y GroupPartition) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	s.explainWaits(ctx, c, slices.Collect(maps.Keys(topics)))
	return nil
}

// addPartition adds a partition to the group, and its lag to the sum.
func (s *Group) addPartition(p GroupPartition) {
	s.Partitions = append(s.Partitions, p)
	s.Lag += count(p.Lag)
	s.Incomplete = s.Incomplete || p.Lag == nil
}

// Owners returns the id of the member that has each partition.
func (s *Group) Owners() map[TopicPartition]string {
	owners := make(map[TopicPartition]string)
	for i := range s.Members {
		for _, t := range s.Members[i].Assigned {
			for _, p := range t.Partitions {
				owners[TopicPartition{t.Topic, p}] = s.Members[i].ID
			}
		}
	}
	return owners
}

// listLogs returns where the logs of topics begin and end. A partition that cannot be
// listed has an error of its own.
func listLogs(ctx context.Context, c *Client, topics []string) (starts, ends kadm.ListedOffsets, err error) {
	if len(topics) == 0 {
		return nil, nil, nil
	}
	var shards *kadm.ShardErrors
	if starts, err = c.Admin.ListStartOffsets(ctx, topics...); err != nil && !(errors.As(err, &shards) && ctx.Err() == nil) {
		return nil, nil, c.Explain(ctx, "list offsets", err)
	}
	if ends, err = c.Admin.ListEndOffsets(ctx, topics...); err != nil && !(errors.As(err, &shards) && ctx.Err() == nil) {
		return nil, nil, c.Explain(ctx, "list offsets", err)
	}
	if err != nil {
		if ends == nil {
			ends = kadm.ListedOffsets{}
		}
		if err := addUnlisted(ctx, c, ends, topics); err != nil {
			return nil, nil, err
		}
	}
	return starts, ends, nil
}

// addUnlisted gives an error to the partitions that the client library has left out of a list, because it could not ask
// their leaders. A sum over the list would otherwise miss them without notice.
func addUnlisted(ctx context.Context, c *Client, listed kadm.ListedOffsets, topics []string) error {
	details, err := c.Admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return c.Explain(ctx, "look at the topics", err)
	}
	details.EachPartition(func(p kadm.PartitionDetail) {
		if listed[p.Topic] == nil {
			listed[p.Topic] = map[int32]kadm.ListedOffset{}
		}
		if _, found := listed[p.Topic][p.Partition]; !found {
			listed[p.Topic][p.Partition] = kadm.ListedOffset{Topic: p.Topic, Partition: p.Partition, Offset: -1, Err: kerr.LeaderNotAvailable}
		}
	})
	return nil
}

// measure calculates the lag, and notes what is unusual. If nothing is committed, a member
// may have begun anywhere. Without members, nobody in the group has read anything.
func (p *GroupPartition) measure(ends kadm.ListedOffsets, members bool) {
	zero := int64(0)
	switch {
	case p.End == nil:
		p.Note = "its end is not known"
		if end, ok := ends.Lookup(p.Topic, p.Partition); ok && end.Err != nil {
			p.Note = ProtocolText(end.Err, "")
		} else if _, ok := ends[p.Topic][-1]; ok {
			p.Note = "the topic does not exist"
		}
		return
	case p.Committed == nil:
		p.Note = "nothing committed"
		switch {
		case p.Start == nil:
		case *p.Start == *p.End:
			p.Lag, p.LagMillis = &zero, &zero
		case !members:
			unread := *p.End - *p.Start
			p.Lag = &unread
		}
		return
	case *p.Committed > *p.End:
		p.Note = "committed beyond the log's end"
		p.Lag, p.LagMillis = &zero, &zero
		return
	case p.Start != nil && *p.Committed < *p.Start:
		p.Note = units.Plural(*p.Start-*p.Committed, "record") + " deleted unread"
	}
	lag := *p.End - *p.Committed
	p.Lag = &lag
	if lag == 0 {
		p.LagMillis = &zero
	}
}

// DescribeGroups returns groups with their members, offsets and lag, in the order of names.
// With timeLag it reads records to find out how old the oldest unread one is.
func DescribeGroups(ctx context.Context, c *Client, names []string, timeLag bool) ([]*Group, Failures, error) {
	names = unique(names)
	found, failed := findGroups(ctx, c, names)
	var failures Failures
	groups := []*Group{}
	for _, name := range names {
		g := found[name]
		if g == nil {
			failures.add(failed[name])
			continue
		}
		err := g.fillPartitions(ctx, c)
		if err == nil && timeLag {
			err = g.fillTimeLag(ctx, c)
		}
		if err != nil {
			return nil, nil, err
		}
		groups = append(groups, g)
	}
	return groups, failures, nil
}

// DescribeGroup is DescribeGroups for one group.
func DescribeGroup(ctx context.Context, c *Client, name string, timeLag bool) (*Group, error) {
	groups, failures, err := DescribeGroups(ctx, c, []string{name}, timeLag)
	if err := failures.First(err); err != nil {
		return nil, err
	}
	return groups[0], nil
}

// unique removes repeated names.
func unique(names []string) []string {
	var kept []string
	for _, name := range names {
		if !slices.Contains(kept, name) {
			kept = append(kept, name)
		}
	}
	return kept
}
