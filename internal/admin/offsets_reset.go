package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// ResetPlan says which of a group's offsets to move, and where to.
type ResetPlan struct {
	Group   string
	Topics  []TopicSpec // nil: all committed ones, or those in the file
	Target  ResetTarget
	At      Position // for ToPosition
	Shift   int64    // for ByShift
	File    string   // for ToSaved: the file with the offsets, named in errors
	Saved   map[TopicPartition]int64
	Execute bool // otherwise nothing is changed
}

// ResetTarget is the kind of place to which offsets are moved.
type ResetTarget int

const (
	ToPosition ResetTarget = iota // a place in the log
	ToCurrent                     // the current offset
	ByShift                       // a number of records forward or back
	ToSaved                       // offsets that were exported
)

// ResetResult says what was moved, or would be.
type ResetResult struct {
	Group      string           `json:"group"`
	Executed   bool             `json:"executed"`
	Partitions []ResetPartition `json:"partitions"`
	Missing    bool             `json:"-"` // there is no such group; committing offsets creates it
	Busy       error            `json:"-"` // why the group's offsets cannot be moved now, or nil
}

// ResetPartition is a partition whose offset is moved, or would be.
type ResetPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Before    *int64 `json:"before"` // null: nothing committed
	After     *int64 `json:"after"`  // null: it stays as it is
	Start     int64  `json:"start_offset"`
	End       int64  `json:"end_offset"`
	Note      string `json:"note,omitempty"`

	commit kadm.Offset // the commit before
}

// moveTo sets After, within the limits of the log.
func (r *ResetPartition) moveTo(offset int64) {
	after := min(max(offset, r.Start), r.End)
	switch {
	case offset < r.Start:
		r.Note = fmt.Sprintf("%d is before the log's start", offset)
	case offset > r.End:
		r.Note = fmt.Sprintf("%d is beyond the log's end", offset)
	}
	r.After = &after
}

// ResetOffsets finds out where a group's offsets would be moved. If the plan says so, it
// moves them.
func ResetOffsets(ctx context.Context, c *Client, plan *ResetPlan) (*ResetResult, Failures, error) {
	groups, failed := findGroups(ctx, c, []string{plan.Group})
	group := groups[plan.Group]
	if group != nil && group.Type == TypeShare {
		return nil, nil, fmt.Errorf("group %q is a share group: its offsets are moved by Kafka's kafka-share-groups.sh --reset-offsets", plan.Group)
	}
	var none *NoSuchGroupError
	if err := failed[plan.Group]; err != nil && !errors.As(err, &none) {
		return nil, nil, err
	}
	result := &ResetResult{Group: plan.Group, Executed: plan.Execute, Missing: group == nil, Busy: activeGroup(group)}
	if result.Busy != nil && plan.Execute {
		return nil, nil, result.Busy
	}
	committed, err := CommittedOffsets(ctx, c, plan.Group)
	if err != nil && group != nil {
		return nil, nil, err
	}
	if result.Partitions, err = planReset(ctx, c, plan, committed); err != nil {
		return nil, nil, err
	}
	var failures Failures
	if plan.Execute {
		failures, err = commitReset(ctx, c, result)
	}
	return result, failures, err
}

// activeGroup returns an error if a group has members. They would go on at their own
// positions, and commit those.
func activeGroup(g *Group) error {
	if g == nil || len(g.Members) == 0 && (g.State == "Empty" || g.State == "Dead") {
		return nil
	}
	return withCode(kerr.NonEmptyGroup, hinted(fmt.Errorf("group %q is %s and has %s, which would overwrite the new offsets; stop them first",
		g.Name, g.State, units.Plural(int64(len(g.Members)), "member")), " (to list them: fanfold group describe "+g.Name+")", ""))
}

// commitReset commits the new offsets. If that fails for a partition, its After is removed.
func commitReset(ctx context.Context, c *Client, result *ResetResult) (Failures, error) {
	var failures Failures
	var offsets kadm.Offsets
	for i := range result.Partitions {
		row := &result.Partitions[i]
		if row.After == nil {
			continue
		}
		o := kadm.Offset{Topic: row.Topic, Partition: row.Partition, At: *row.After, LeaderEpoch: -1}
		if row.Before != nil && *row.Before == *row.After {
			o = row.commit // with its epoch and metadata
		}
		offsets.Add(o)
	}
	if len(offsets) == 0 {
		return failures, nil
	}
	responses, err := commitAsReset(ctx, c, result.Group, offsets)
	if err != nil {
		return failures, c.Explain(ctx, fmt.Sprintf("commit offsets of group %q", result.Group), err)
	}
	for i := range result.Partitions {
		row := &result.Partitions[i]
		if row.After == nil {
			continue
		}
		answer, ok := responses.Lookup(row.Topic, row.Partition)
		if ok && answer.Err == nil {
			continue
		}
		row.After, row.Note = nil, "failed"
		failures.add(fmt.Errorf("topic %q, partition %d: %w", row.Topic, row.Partition,
			GroupError(result.Group, cmp.Or(answer.Err, errors.New("it is missing from the broker's response")), "")))
	}
	return failures, nil
}

// commitAsReset is like kadm's CommitOffsets, which cannot mark its request as an operator's.
func commitAsReset(ctx context.Context, c *Client, group string, offsets kadm.Offsets) (kadm.OffsetResponses, error) {
	topics, err := c.Admin.ListTopicsWithInternal(ctx, offsets.TopicsSet().Topics()...)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	queuewire.SetReset(&req.UnknownTags)
	for topic, partitions := range offsets {
		t := kmsg.OffsetCommitRequestTopic{Topic: topic, TopicID: topics[topic].ID}
		for _, o := range partitions {
			t.Partitions = append(t.Partitions, kmsg.OffsetCommitRequestTopicPartition{
				Partition: o.Partition, Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: &o.Metadata,
			})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	responses := kadm.OffsetResponses{}
	for _, t := range resp.Topics {
		name := t.Topic
		for _, asked := range req.Topics {
			if name == "" && asked.TopicID == t.TopicID { // from version 10 on, a response has only ids
				name = asked.Topic
			}
		}
		for _, p := range t.Partitions {
			responses.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: name, Partition: p.Partition}, Err: kerr.ErrorForCode(p.ErrorCode)})
		}
	}
	return responses, nil
}

// planReset finds the partitions whose offsets are to be moved, and where to.
func planReset(ctx context.Context, c *Client, plan *ResetPlan, committed map[TopicPartition]kadm.Offset) ([]ResetPartition, error) {
	partitions, err := resetPartitions(ctx, c, plan, committed)
	if err != nil {
		return nil, err
	}
	topics := make(map[string]bool)
	for _, p := range partitions {
		topics[p.Topic] = true
	}
	names := slices.Sorted(maps.Keys(topics))
	starts, ends, err := listLogs(ctx, c, names)
	if err != nil {
		return nil, err
	}
	wanted, err := wantedOffset(ctx, c, plan, names, starts, ends, committed)
	if err != nil {
		return nil, err
	}
	rows := make([]ResetPartition, 0, len(partitions))
	for _, p := range partitions {
		row := ResetPartition{Topic: p.Topic, Partition: p.Partition}
		if row.Start, err = lookupOffset(starts, p); err != nil {
			return nil, err
		}
		if row.End, err = lookupOffset(ends, p); err != nil {
			return nil, err
		}
		if o, ok := committed[p]; ok {
			row.Before, row.commit = &o.At, o
		}
		to, err := wanted(p)
		switch {
		case errors.Is(err, errNothingCommitted):
			row.Note = "nothing committed, left alone"
		case err != nil:
			return nil, err
		default:
			row.moveTo(to)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// resetPartitions returns the partitions whose offsets are to be moved, in their order.
func resetPartitions(ctx context.Context, c *Client, plan *ResetPlan, committed map[TopicPartition]kadm.Offset) ([]TopicPartition, error) {
	var partitions []TopicPartition
	switch {
	case plan.Target == ToSaved:
		specs := make(map[string][]int32)
		for p := range plan.Saved {
			specs[p.Topic] = append(specs[p.Topic], p.Partition)
		}
		var list []TopicSpec
		for topic, numbers := range specs {
			list = append(list, TopicSpec{topic, numbers})
		}
		var err error
		if partitions, err = selectTopics(ctx, c, list); err != nil {
			return nil, fmt.Errorf("%s: %w", plan.File, err)
		}
	case len(plan.Topics) > 0:
		return selectTopics(ctx, c, plan.Topics)
	default:
		if partitions = slices.Collect(maps.Keys(committed)); len(partitions) == 0 {
			return nil, hinted(fmt.Errorf("group %q has committed nothing; name", plan.Group), " what to set with --topic TOPIC[:PARTITIONS]", " a topic")
		}
	}
	slices.SortFunc(partitions, comparePartitions)
	return partitions, nil
}

// errNothingCommitted says that there is no offset to move.
var errNothingCommitted = errors.New("nothing committed")

// wantedOffset returns the wanted offset of a partition, even if the log does not have it.
func wantedOffset(ctx context.Context, c *Client, plan *ResetPlan, topics []string, starts, ends kadm.ListedOffsets, committed map[TopicPartition]kadm.Offset) (func(TopicPartition) (int64, error), error) {
	switch plan.Target {
	case ToSaved:
		return func(p TopicPartition) (int64, error) { return plan.Saved[p], nil }, nil
	case ToPosition:
		return Resolve(ctx, c, topics, plan.At, starts, ends)
	}
	return func(p TopicPartition) (int64, error) {
		o, ok := committed[p]
		if !ok {
			return 0, errNothingCommitted
		}
		if plan.Shift > 0 && o.At > math.MaxInt64-plan.Shift {
			return math.MaxInt64, nil
		}
		return o.At + plan.Shift, nil
	}, nil
}
