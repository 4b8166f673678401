package jobs

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// History returns the attempts of the dead job, or nil if its dead letter has none.
func (l *Letter) History() *queuewire.History {
	h, _ := queuewire.HistoryOfHeader(l.history).Unpack() // a damaged header has no attempts
	if len(h.Attempts) == 0 {
		return nil
	}
	return &h
}

// addHistoryOfOrigin prepends the original job's attempts to the history of a job that is itself a dead letter. Workers
// on a dead-letter queue know only the dead letter's name, not the original job's.
func (j *Job) addHistoryOfOrigin() {
	if j.own() == nil {
		return
	}
	l, ok := LetterOf(j.own())
	h := l.History()
	if !ok || h == nil {
		return
	}
	j.Notes = append(j.Notes, fmt.Sprintf("It is the dead letter of job %s, and its history begins with %s of that job.",
		l.job, units.Plural(int64(len(h.Attempts)), "attempt")))
	if j.History != nil {
		h.Attempts = append(h.Attempts, j.History.Attempts...)
		h.Omitted += j.History.Omitted
	}
	j.History = h
}

// Histories collects the histories of redriven jobs, by partition.
type Histories map[int32][]queuewire.RedrivenHistory

// Add notes the history for the job at an offset. It may be empty.
func (h Histories) Add(partition int32, offset int64, packed queuewire.PackedHistory) {
	if packed != "" {
		h[partition] = append(h[partition], queuewire.RedrivenHistory{Offset: offset, History: packed})
	}
}

// addLetter records a dead letter's history under the job's current name.
func (h Histories) addLetter(l *Letter, name queuewire.JobName) {
	h.Add(name.Partition, name.Offset, queuewire.HistoryOfHeader(l.history))
}

// Restore passes the histories to the leaders of their jobs. It does nothing outside a broker, because Kafka's
// requests cannot do that.
func (h Histories) Restore(ctx context.Context, c Cluster, q Queue) error {
	n, inBroker := c.(Node)
	if !inBroker {
		return nil
	}
	for _, partition := range slices.Sorted(maps.Keys(h)) {
		if err := n.RestoreHistories(ctx, q, partition, h[partition]); err != nil {
			return fmt.Errorf("jobs were redriven, but may lack their earlier attempts: %w", err)
		}
	}
	return nil
}
