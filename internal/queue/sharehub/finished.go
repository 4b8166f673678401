package sharehub

import (
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
)

// FinishedSegments filters segments in place, keeping those in which the group has finished all records. It waits until
// that state is stored. An earlier leader cannot undo it, because loading the state has fenced that leader's writes.
func (p *Partition) FinishedSegments(ctx context.Context, segments []log.SegmentInfo) ([]log.SegmentInfo, error) {
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		segments = finishedOf(s, segments)
		return len(segments) == 0 || s.Stored(token)
	})
	if err != nil {
		return nil, err
	}
	return segments, nil
}

// SeeminglyFinished is a guess at FinishedSegments that does not wait. While the state is not loaded, it
// returns all segments.
func (p *Partition) SeeminglyFinished(segments []log.SegmentInfo) []log.SegmentInfo {
	p.mu.Lock()
	defer p.unlock()
	if p.usable() != nil {
		return segments
	}
	return finishedOf(p.mu.share, segments)
}

func finishedOf(s *share.Partition, segments []log.SegmentInfo) []log.SegmentInfo {
	return slices.DeleteFunc(segments, func(seg log.SegmentInfo) bool {
		return s.Finished(seg.BaseOffset, seg.EndOffset-1) < seg.EndOffset-seg.BaseOffset
	})
}

// freed reports whether the log has deleted a record from first to last, although it has earlier ones.
func (p *Partition) freed(first, last int64) bool {
	l, ok := p.log.(interface{ Freed(first, last int64) bool })
	return ok && l.Freed(first, last)
}
