package jobs

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// History returns the attempts of the dead job, or nil if its dead letter has none.
func (l *Letter) History() *queuewire.History {
	h, _ := queuewire.HistoryOfHeader(l.history).Unpack() // a damaged header has no attempts
	if len(h.Attempts) == 0 {
		return nil
	}
	return &h
}

// histories collects the histories of redriven jobs, by partition.
type histories map[int32][]queuewire.RedrivenHistory

// add notes the history of a dead letter for the job that has a name now.
func (h histories) add(l *Letter, name queuewire.JobName) {
	if packed := queuewire.HistoryOfHeader(l.history); packed != "" {
		h[name.Partition] = append(h[name.Partition], queuewire.RedrivenHistory{Offset: name.Offset, History: packed})
	}
}

// restoreHistories passes histories to the leaders of their jobs. Kafka's requests cannot do that.
func (d *redriving) restoreHistories(ctx context.Context, all histories) error {
	n, inBroker := d.c.(Node)
	if !inBroker {
		return nil
	}
	for _, partition := range slices.Sorted(maps.Keys(all)) {
		if err := n.RestoreHistories(ctx, d.queue, partition, all[partition]); err != nil {
			return fmt.Errorf("jobs were redriven, but may lack their earlier attempts: %w", err)
		}
	}
	return nil
}
