package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// TypeShare is the type of share groups (KIP-932). Their members take single records, so
// several can read the same partition.
const TypeShare = "share"

// describeShareGroups finds the share groups among the names, and removes the errors that
// say why they were not found before.
func describeShareGroups(ctx context.Context, c *Client, names []string, groups map[string]*Group, failed map[string]error) {
	shares, _ := c.Admin.DescribeShareGroups(ctx, names...) // describing it as a classic group tells what is wrong
	for name, g := range shares {
		switch {
		case g.Err == nil:
			groups[name] = shareGroupState(&g)
			delete(failed, name)
		case !errors.Is(g.Err, kerr.GroupIDNotFound) && !errors.Is(g.Err, kerr.UnsupportedVersion):
			failed[name] = GroupError(name, g.Err, "")
		}
	}
}

func shareGroupState(g *kadm.DescribedShareGroup) *Group {
	s := &Group{
		Name: g.GroupID, Type: TypeShare, State: g.GroupState, ProtocolType: TypeShare, Assignor: g.Assignor,
		Epoch: &g.GroupEpoch, AssignmentEpoch: &g.AssignmentEpoch, Coordinator: coordinatorOf(g.Coordinator), Members: []GroupMember{},
	}
	for i := range g.Members {
		m := &g.Members[i]
		s.Members = append(s.Members, GroupMember{
			ID: m.MemberID, RackID: m.RackID, ClientID: m.ClientID, Host: m.ClientHost,
			Protocol: TypeShare, Epoch: &m.MemberEpoch, Assigned: listPartitions(m.Assignment),
		})
	}
	return s
}

// fillSharePartitions adds the partitions that a share group has begun to read. The
// committed offset is the first record that the group has not finished with.
func (s *Group) fillSharePartitions(ctx context.Context, c *Client) error {
	g, err := shareOffsets(ctx, c, s.Name)
	if err != nil {
		return c.Explain(ctx, "describe the offsets of group "+s.Name, err)
	}
	var topics []string
	for i := range g.Topics {
		topics = append(topics, g.Topics[i].Topic)
	}
	starts, ends, err := listLogs(ctx, c, topics)
	if err != nil {
		return err
	}
	s.Partitions = []GroupPartition{}
	for _, t := range g.Topics {
		for _, o := range t.Partitions {
			row := GroupPartition{Topic: t.Topic, Partition: o.Partition, commit: kadm.Offset{At: -1}}
			row.Start, row.End = offsetOf(starts, t.Topic, o.Partition), offsetOf(ends, t.Topic, o.Partition)
			switch {
			case o.ErrorCode != 0:
				row.Note = ProtocolText(kerr.ErrorForCode(o.ErrorCode), orEmpty(o.ErrorMessage))
			case o.StartOffset < 0:
				row.Note = "not begun"
			default:
				row.Committed = &o.StartOffset
				row.Lag = &o.Lag
			}
			s.addPartition(row)
		}
	}
	slices.SortFunc(s.Partitions, func(x, y GroupPartition) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	return nil
}

// shareOffsets returns the offsets of a share group. A partition without a leader gets an error, and does not hold up
// the others.
func shareOffsets(ctx context.Context, c *Client, name string) (*kmsg.DescribeShareGroupOffsetsResponseGroup, error) {
	asked := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
	asked.GroupID = name
	queuewire.AcceptPartial(&asked.UnknownTags)
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = append(req.Groups, asked)
	resp, err := req.RequestWith(ctx, reading{c})
	if err != nil {
		return nil, err
	}
	if len(resp.Groups) != 1 {
		return nil, errors.New("it is missing from the broker's response")
	}
	return &resp.Groups[0], kerr.ErrorForCode(resp.Groups[0].ErrorCode)
}

// GroupJobs says in which states the records are that a share group has not finished with.
type GroupJobs struct {
	Ready    int64    `json:"ready"`
	Locked   int64    `json:"locked"`
	Delayed  int64    `json:"delayed"`
	Blocked  int64    `json:"blocked"`
	Unread   int64    `json:"unread"`
	Warnings []string `json:"warnings,omitempty"`
}

// countJobs fills Jobs, if the brokers report the jobs of all partitions.
func (s *Group) countJobs(ctx context.Context, c *Client) error {
	found, err := queuePartitions(lookAtGroups(ctx, c, true, s.Name))
	var all QueueState
	var warnings []string
	for q, partitions := range found {
		all.Partitions = append(all.Partitions, partitions...)
		for _, p := range partitions {
			if p.Warning != "" {
				warnings = append(warnings, fmt.Sprintf("%s, partition %d: %s", q.Topic, p.Partition, p.Warning))
			}
		}
	}
	if all.Sum(); all.Ready != nil {
		slices.Sort(warnings)
		s.Jobs = &GroupJobs{*all.Ready, *all.Locked, *all.Delayed, *all.Blocked, *all.Unread, warnings}
	}
	return err
}
