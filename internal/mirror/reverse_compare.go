package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/protocol/record"
)

// firstRewritten returns the offset from which an original has other records than its promoted copy, or else end. A
// cluster that starts from a backup or a disk snapshot reuses offsets that were already copied. All records after the
// first such offset are new, which allows a binary search.
func (m *Mirror) firstRewritten(ctx context.Context, copied *mirrorwire.Mirror, number int32, start, end int64) (int64, error) {
	at := topicPartition{copied.Topic, number}
	first := end
	// The search begins with the last batch, because that usually matches.
	for probe := end - 1; start < end; probe = start + (end-start)/2 {
		ours, err := m.target.firstCommitted(ctx, at, probe, end)
		if err != nil {
			return 0, err
		}
		if ours.Records == 0 {
			end = probe
			continue
		}
		switch same, err := m.wasCopied(ctx, copied, at, &ours); {
		case err != nil:
			return 0, err
		case same:
			start = ours.NextOffset()
		default:
			first = max(start, ours.BaseOffset)
			end = min(probe, first)
		}
	}
	return first, nil
}

// wasCopied reports whether the promoted copy received one of the original's batches.
func (m *Mirror) wasCopied(ctx context.Context, copied *mirrorwire.Mirror, at topicPartition, ours *record.Header) (bool, error) {
	theirs, err := m.source.firstCommitted(ctx, at, ours.BaseOffset, ours.NextOffset())
	if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) {
		return false, err
	}
	if theirs.Records == 0 { // the copy has deleted these offsets, so only the timestamp is left as evidence
		return ours.MaxTimestamp <= copied.PromotedMillis, nil
	}
	v := conversion{cursor: &cursor{anchor: theirs}}
	return v.agrees(ours, true), nil
}

// firstCommitted returns the header that a copy of the first committed batch between two offsets would have. Its
// Records is 0 if there is no such batch.
func (c *cluster) firstCommitted(ctx context.Context, at topicPartition, from, to int64) (none record.Header, _ error) {
	node := c.layout.Load().topics[at.topic].leaders[at.partition].node
	for from < to {
		answer, err := c.fetchOne(ctx, node, at, from)
		if err != nil {
			return none, err
		}
		batch := firstEntry(answer.RecordBatches)
		if batch == nil {
			break
		}
		h, err := record.Verify(batch)
		if err != nil || h.BaseOffset >= to {
			return none, err
		}
		v := conversion{aborts: answer.AbortedTransactions, aborting: map[int64]bool{}}
		slices.SortFunc(v.aborts, func(a, b abortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
		if !v.isAborted(&h, batch) && !h.IsControl() && h.Records > 0 {
			record.ClearProducer(batch)
			return record.ParseHeader(batch)
		}
		from = max(from+1, h.NextOffset())
	}
	return none, nil
}
