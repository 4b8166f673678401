package mirror

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/protocol/record"
)

// gaps describes the offsets of a topic that must not be counted as records. The source has gaps from forced promotions
// when a failover is reversed.
type gaps struct {
	// begins holds the first offset of each gap, by partition.
	begins map[int][]int64
	// starts holds the topic's start offsets. Nothing before them counts, because a deleted gap cannot be recognized.
	starts topicOffsets
}

// countBetween returns the number of offsets between two positions in each partition, without the gaps.
func (g gaps) countBetween(from, to []int64) int64 {
	var count int64
	for number, end := range to {
		start := max(0, topicOffsets{at: from}.of(number), g.starts.of(number))
		count += max(0, end-start)
		for _, begin := range g.begins[number] {
			count -= max(0, min(end, begin+gapOffsets)-max(start, begin))
		}
	}
	return count
}

// countBetween is gaps.countBetween for one of the cluster's topics.
func (c *cluster) countBetween(ctx context.Context, topic string, from, to []int64) int64 {
	c.findGaps(ctx, topic, from, to)
	return c.knownGaps(topic).countBetween(from, to)
}

// knownGaps returns what findGaps has found, or the zero value.
func (c *cluster) knownGaps(topic string) gaps {
	l := c.layout.Load()
	if l == nil || l.topics[topic] == nil {
		return gaps{}
	}
	cached, _ := c.gaps.Load(l.topics[topic].id)
	found, _ := cached.(gaps)
	return found
}

// findGaps looks up a topic's gaps once, if one could lie between two positions. After a failure the next call tries again.
func (c *cluster) findGaps(ctx context.Context, topic string, from, to []int64) {
	t := c.layout.Load().topics[topic]
	if t == nil || lagOf(to, from) < gapOffsets || c.knownGaps(topic).begins != nil || c.failure.Load() != nil {
		return
	}
	begins, err := c.readGaps(ctx, t)
	if err != nil {
		return
	}
	if starts := c.offsets(ctx, logStart, []string{topic})[topic]; starts.err == nil {
		c.gaps.Store(t.id, gaps{begins, starts})
	}
}

// readGaps reads the batches at which a topic and its ancestors were promoted, because only some promotions leave a gap.
func (c *cluster) readGaps(ctx context.Context, t *topicLayout) (map[int][]int64, error) {
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	mirrors, _, err := admin.ListMirrors(listing, c.Client, t.name)
	if err != nil && !errors.Is(err, mirrorwire.ErrNotServed) {
		return nil, err
	}
	found := map[int][]int64{}
	if len(mirrors) == 0 {
		return found, nil
	}
	for _, ancestor := range mirrors[0].Ancestry() {
		for number, begin := range ancestor.Ends[:min(len(ancestor.Ends), len(t.leaders))] {
			answer, err := c.fetchOne(ctx, t.leaders[number].node, topicPartition{t.name, int32(number)}, begin+gapOffsets-1)
			if errors.Is(err, kerr.OffsetOutOfRange) {
				continue
			}
			if err != nil {
				return nil, err
			}
			h, err := record.ParseHeader(answer.RecordBatches)
			isGap := err == nil && (h.IsControl() || h.Records == 0) && h.BaseOffset <= begin
			if isGap && !slices.Contains(found[number], begin) {
				found[number] = append(found[number], begin)
			}
		}
	}
	return found, nil
}
