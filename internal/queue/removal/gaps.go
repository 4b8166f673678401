package removal

import (
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
)

// gapsOf returns where forced promotions have left gaps in a partition. It reads the batch at each promotion, because
// only some promotions leave a gap.
func gapsOf(image *cluster.Image, k share.Key, p *partition.Partition) (begins []int64) {
	t := image.TopicByID(k.Topic)
	if t == nil {
		return nil
	}
	for _, ancestor := range catalog.Ancestry(image, t.Name) {
		if int(k.Partition) >= len(ancestor.Ends) {
			continue
		}
		begin := ancestor.Ends[k.Partition]
		end := begin + mirrorwire.GapOffsets
		if end > p.HighWatermark() || end <= p.LogStartOffset() || slices.Contains(begins, begin) {
			continue
		}
		read := p.ReadBelow(max(begin, p.LogStartOffset()), end, 1)
		if read.Err == nil && read.Records.EndOffset() == end {
			begins = append(begins, begin)
		}
		read.Records.Release()
	}
	return begins
}

// between returns the number of offsets between two positions, without the gaps.
func (l ledLog) between(from, to int64) int64 {
	count := to - from
	for _, begin := range l.gaps {
		count -= max(0, min(to, begin+mirrorwire.GapOffsets)-max(from, begin))
	}
	return count
}
