package sharehub

import (
	"context"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// historyBudgetBytes is the size of a node's histories above which they are abridged. Each partition that has
// histories may use an equal share of that in any case, so that the outage of one queue does not erase the errors
// of the others. The total therefore stays below about twice the budget, plus the abridged histories.
const historyBudgetBytes = 16 << 20

// historyBudget counts the histories of a node.
type historyBudget struct {
	bytes      atomic.Int64
	partitions atomic.Int64 // that have histories
}

// limitHistories reports the size of the partition's histories to the hub, and sets their limit. The caller holds mu.
func (p *Partition) limitHistories() {
	own := p.mu.share.HistoryBytes()
	p.setHistoryBytes(own)
	b := &p.hub.histories
	free := historyBudgetBytes - b.bytes.Load()
	equalShare := historyBudgetBytes / max(1, b.partitions.Load())
	p.mu.share.LimitHistories(max(own+free, equalShare))
}

// setHistoryBytes updates the hub's totals. The caller holds mu.
func (p *Partition) setHistoryBytes(bytes int64) {
	before := p.mu.historyBytes
	if bytes == before {
		return
	}
	p.mu.historyBytes = bytes
	b := &p.hub.histories
	b.bytes.Add(bytes - before)
	if before == 0 {
		b.partitions.Add(1)
	} else if bytes == 0 {
		b.partitions.Add(-1)
	}
}

// historyOf returns the history of a record, or nil if it has had no attempt.
func historyOf(s *share.Partition, offset int64) *queuewire.History {
	h := s.History(offset)
	if len(h.Attempts) == 0 {
		return nil
	}
	return &h
}

// RestoreHistories gives redriven records the histories of their dead letters, and returns when that is stored.
func (p *Partition) RestoreHistories(ctx context.Context, histories []queuewire.RedrivenHistory) error {
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		for _, h := range histories {
			if h.Offset < p.log.HighWatermark() {
				s.RestoreHistory(p.hub.now(), h.Offset, h.History)
			}
		}
		return s.Stored(token)
	})
}
