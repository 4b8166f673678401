package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A Position is a place in a log whose offset is not known yet.
type Position = queuewire.Position

// What a Position counts from.
const (
	AtBeginning = queuewire.AtBeginning
	AtEnd       = queuewire.AtEnd
	AtOffset    = queuewire.AtOffset
	BeforeEnd   = queuewire.BeforeEnd
	AtTime      = queuewire.AtTime
)

// Resolve returns the offsets of a position in the partitions of some topics.
func Resolve(ctx context.Context, c *Client, topics []string, at Position, starts, ends kadm.ListedOffsets) (func(TopicPartition) (int64, error), error) {
	switch at.Kind {
	case AtBeginning:
		return func(p TopicPartition) (int64, error) { return lookupOffset(starts, p) }, nil
	case AtEnd:
		return func(p TopicPartition) (int64, error) { return lookupOffset(ends, p) }, nil
	case BeforeEnd:
		return func(p TopicPartition) (int64, error) {
			end, err := lookupOffset(ends, p)
			return max(0, end-at.N), err
		}, nil
	case AtTime:
		times, err := c.Admin.ListOffsetsAfterMilli(ctx, at.N, topics...)
		if err != nil || times.Error() != nil {
			err = cmp.Or(c.storeFailure(ctx, ends), err)
		}
		if err != nil {
			return nil, c.Explain(ctx, "list offsets", err)
		}
		return func(p TopicPartition) (int64, error) { return lookupOffset(times, p) }, nil
	}
	return func(TopicPartition) (int64, error) { return at.N, nil }, nil
}

func lookupOffset(offsets kadm.ListedOffsets, p TopicPartition) (int64, error) {
	o, ok := offsets.Lookup(p.Topic, p.Partition)
	if !ok {
		return 0, fmt.Errorf("topic %q, partition %d: the broker did not report its offsets", p.Topic, p.Partition)
	}
	if o.Err != nil {
		return 0, fmt.Errorf("topic %q, partition %d: %s", p.Topic, p.Partition, ProtocolText(o.Err, ""))
	}
	return o.Offset, nil
}
