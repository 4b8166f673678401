package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/text/units"
)

// TopicPartition names a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

func (p TopicPartition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.Partition) }

func comparePartitions(x, y TopicPartition) int {
	return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
}

// TopicSpec names a topic, or some of its partitions.
type TopicSpec struct {
	Topic      string
	Partitions []int32 // nil: all
}

// names reports whether a spec includes a partition.
func (s *TopicSpec) names(p TopicPartition) bool {
	return s.Topic == p.Topic && (s.Partitions == nil || slices.Contains(s.Partitions, p.Partition))
}

// selectTopics returns the partitions that the specs name, in their order. The topics must
// have them.
func selectTopics(ctx context.Context, c *Client, specs []TopicSpec) ([]TopicPartition, error) {
	names := make([]string, len(specs))
	for i, s := range specs {
		names[i] = s.Topic
	}
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, c.Explain(ctx, "look for topics", err)
	}
	return selectAmong(details, specs)
}

// selectAmong is selectTopics for topics that are known already.
func selectAmong(details kadm.TopicDetails, specs []TopicSpec) ([]TopicPartition, error) {
	var selected []TopicPartition
	for _, s := range specs {
		have, err := partitionNumbers(details, s.Topic)
		if err != nil {
			return nil, err
		}
		for _, p := range s.Partitions {
			if !slices.Contains(have, p) {
				return nil, noSuchPartition(s.Topic, len(have), p)
			}
		}
		if s.Partitions != nil {
			have = s.Partitions
		}
		for _, p := range have {
			selected = append(selected, TopicPartition{s.Topic, p})
		}
	}
	return selected, nil
}

// partitionNumbers returns the numbers of a topic's partitions, in their order.
func partitionNumbers(details kadm.TopicDetails, name string) ([]int32, error) {
	t, ok := details[name]
	switch {
	case !ok:
		return nil, TopicError(name, ErrNoSuchTopic, "")
	case t.Err != nil:
		return nil, TopicError(name, t.Err, "")
	}
	return t.Partitions.Numbers(), nil
}

func noSuchPartition(topic string, partitions int, p int32) error {
	return fmt.Errorf("topic %q has %s, numbered from 0, and no partition %d", topic, units.Plural(int64(partitions), "partition"), p)
}
