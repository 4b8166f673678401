package records

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
)

// bounds has the offsets of a plan's positions in each of its partitions.
type bounds struct {
	partitions []admin.TopicPartition
	// from is never below the log's start. to is −1 if there is no end.
	from, to func(admin.TopicPartition) (int64, error)
	starts   kadm.ListedOffsets // of the logs
}

// findBounds turns positions into offsets.
func findBounds(ctx context.Context, c *admin.Client, plan *Reading) (*bounds, error) {
	partitions, err := selectPartitions(ctx, c, plan)
	if err != nil {
		return nil, err
	}
	starts, err := c.Admin.ListStartOffsets(ctx, plan.Topics...)
	if err != nil {
		return nil, c.Explain(ctx, "list offsets", err)
	}
	listEnds := c.Admin.ListEndOffsets
	if plan.Committed {
		listEnds = c.Admin.ListCommittedOffsets
	}
	ends, err := listEnds(ctx, plan.Topics...)
	if err != nil {
		return nil, c.Explain(ctx, "list offsets", err)
	}
	from, err := admin.Resolve(ctx, c, plan.Topics, plan.From, starts, ends)
	if err != nil {
		return nil, err
	}
	b := &bounds{partitions: partitions, starts: starts, to: func(admin.TopicPartition) (int64, error) { return -1, nil }}
	b.from = func(p admin.TopicPartition) (int64, error) {
		offset, err := from(p)
		if log, ok := starts.Lookup(p.Topic, p.Partition); ok && log.Err == nil {
			offset = max(offset, log.Offset)
		}
		return offset, err
	}
	if plan.To != nil {
		b.to, err = admin.Resolve(ctx, c, plan.Topics, *plan.To, starts, ends)
	}
	return b, err
}

// ranges are what lies between the bounds.
func (b *bounds) ranges() (*admin.Ranges, error) {
	r := &admin.Ranges{Pending: make(map[admin.TopicPartition]*admin.OffsetRange)}
	for _, p := range b.partitions {
		start, err := b.from(p)
		if err != nil {
			return nil, err
		}
		end, err := b.to(p)
		if err != nil {
			return nil, err
		}
		if end < 0 || start < end {
			r.Pending[p] = &admin.OffsetRange{From: start, To: end}
		}
	}
	return r, nil
}

// selectPartitions returns the partitions to read. Each topic must have those that were asked
// for.
func selectPartitions(ctx context.Context, c *admin.Client, plan *Reading) ([]admin.TopicPartition, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, plan.Topics...)
	if err != nil {
		denied := admin.Denied(err, "read topic "+strings.Join(plan.Topics, ", ")+" (the consumer role)")
		return nil, cmp.Or(denied, c.Explain(ctx, "look for topics", err))
	}
	var selected []admin.TopicPartition
	for _, name := range plan.Topics {
		t, ok := details[name]
		if !ok || t.Err != nil {
			denied := admin.Denied(t.Err, "read topic "+name+" (the consumer role)")
			return nil, cmp.Or(denied, admin.TopicError(name, cmp.Or(t.Err, admin.ErrNoSuchTopic), ""))
		}
		for _, p := range plan.Partitions {
			if _, ok := t.Partitions[p]; !ok {
				return nil, fmt.Errorf("topic %q has %s, numbered from 0, and no partition %d", name, units.Plural(int64(len(t.Partitions)), "partition"), p)
			}
		}
		for p := range t.Partitions {
			if plan.Partitions == nil || slices.Contains(plan.Partitions, p) {
				selected = append(selected, admin.TopicPartition{Topic: name, Partition: p})
			}
		}
	}
	return selected, nil
}
