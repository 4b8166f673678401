package sharehub

import (
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
)

// Spared describes the disk space that retention cannot free because of a partition's oldest unfinished job.
type Spared struct {
	Offset int64 // of the job
	Bytes  int64 // of the finished records after it, which the topic would have deleted otherwise
}

// fewSpared is the size below which spared bytes are not reported. Every busy queue finishes some jobs out of order.
const fewSpared = 1 << 20

// spared estimates Spared.Bytes from the sizes of segments, as if all their records were equally large. It is 0 if
// they are few. The caller holds mu.
func (p *Partition) spared() int64 {
	if p.hub.cfg.Deletable == nil {
		return 0
	}
	return sparedBytes(p.mu.share, p.hub.cfg.Deletable(p.key))
}

func sparedBytes(s *share.Partition, segments []log.SegmentInfo) int64 {
	var bytes, offsets, from, end int64
	for _, seg := range segments {
		if seg.EndOffset <= s.Start() {
			continue
		}
		first := max(seg.BaseOffset, s.Start())
		if offsets == 0 {
			from = first
		}
		bytes += bytesOf(seg.Bytes, seg.EndOffset-first, seg.EndOffset-seg.BaseOffset)
		offsets, end = offsets+seg.EndOffset-first, seg.EndOffset
	}
	if bytes < fewSpared {
		return 0
	}
	unfinished := end - from - s.Finished(from, end-1)
	if bytes = bytesOf(bytes, offsets-unfinished, offsets); bytes < fewSpared {
		return 0
	}
	return bytes
}

// bytesOf scales bytes by the fraction some/all.
func bytesOf(bytes, some, all int64) int64 {
	return int64(float64(bytes) * float64(some) / float64(all))
}
