package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
)

// Reader is a group that reads a topic.
type Reader struct {
	ListedGroup
	Backlog *int64 // records of the topic that it has not finished with; nil: not known
}

// Readers returns the groups that have begun to read a topic and that the client may describe, by name.
func Readers(ctx context.Context, c *Client, topic string) ([]Reader, error) {
	if _, err := LookUpTopic(ctx, c, topic); err != nil {
		return nil, err
	}
	readers, err := shareReaders(ctx, c, topic)
	if err != nil {
		return nil, err
	}
	groups, failures := DescribableGroups(ctx, c, "classic", "consumer")
	if len(failures) > 0 {
		return nil, failures
	}
	if len(groups) > 0 {
		offsets := c.Admin.FetchManyOffsets(ctx, namesOf(groups)...)
		starts, ends, err := listLogs(ctx, c, []string{topic})
		if err != nil {
			return nil, err
		}
		for _, g := range groups {
			if committed := offsets[g.Name].Fetched[topic]; len(committed) > 0 {
				readers = append(readers, Reader{g, lagOf(topic, committed, g.State == "Empty", starts, ends)})
			}
		}
	}
	slices.SortFunc(readers, func(x, y Reader) int { return cmp.Compare(x.Name, y.Name) })
	return readers, nil
}

// HasOneReader reports whether Readers finds one group, and the brokers hide no share group of the topic.
func HasOneReader(ctx context.Context, c *Client, topic string) bool {
	_, failures := listGroups(ctx, c, groupsOf(topic), nil, []string{TypeShare})
	readers, err := Readers(ctx, c, topic)
	return len(failures) == 0 && err == nil && len(readers) == 1
}

func shareReaders(ctx context.Context, c *Client, topic string) (readers []Reader, _ error) {
	groups, failures := listGroups(ctx, c, groupsOf(topic), nil, []string{TypeShare})
	failures = slices.DeleteFunc(failures, func(err error) bool { return err == errGroupsHidden })
	if len(failures) > 0 {
		return nil, failures
	} else if len(groups) == 0 {
		return nil, nil
	}
	found, err := queuePartitions(lookAtGroups(ctx, c, true, namesOf(groups)...))
	for _, g := range groups {
		s, reader := QueueState{Partitions: found[Queue{Topic: topic, Group: g.Name}]}, Reader{ListedGroup: g}
		if s.Sum(); s.Ready != nil {
			reader.Backlog = new(s.Unfinished())
		}
		if len(s.Partitions) > 0 {
			readers = append(readers, reader)
		}
	}
	return readers, err
}

func namesOf(groups []ListedGroup) []string {
	names := make([]string, len(groups))
	for i, g := range groups {
		names[i] = g.Name
	}
	return names
}

// lagOf returns a group's lag, or nil if that of a partition is not known. For a group without members, all of
// a partition is unread if it has no committed offset. Members may have begun anywhere in it.
func lagOf(topic string, committed map[int32]kadm.OffsetResponse, empty bool, starts, ends kadm.ListedOffsets) *int64 {
	var lag int64
	for p := range ends[topic] {
		o, has := committed[p]
		start, end := offsetOf(starts, topic, p), offsetOf(ends, topic, p)
		if o.Err != nil || start == nil || end == nil {
			return nil
		}
		if (!has || o.At < 0) && !empty && *end > *start {
			return nil
		}
		lag += max(0, *end-max(o.At, *start))
	}
	return &lag
}
