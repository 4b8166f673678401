package backup

import (
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// noProducer has no transactions, so its marker only takes an offset.
const noProducer = math.MaxInt64

// holeFiller writes the batches of a partition, and markers into its gaps. A lost marker would leave a transaction
// open for readers, and hide its producer's later records. And no reader gets past a gap at the end of the log.
type holeFiller struct {
	*log.Builder
	state     *partition.State
	gaps      []gap
	timestamp int64

	next  int64                   // the first offset that may be written
	epoch int32                   // of the last batch
	open  map[int64]record.Header // the last batch of each producer whose marker has not come
}

// add writes whole batches.
func (f *holeFiller) add(batches []byte) error {
	if len(f.gaps) == 0 || len(batches) == 0 {
		return f.Append(batches)
	}
	first, err := record.ParseHeader(batches)
	if err != nil {
		return err
	}
	if err := f.fillTo(first.BaseOffset); err != nil {
		return err
	}
	if err := f.Append(batches); err != nil {
		return err
	}
	return log.EachBatch(batches, func(h *record.Header, _ []byte) error {
		f.next = h.NextOffset()
		f.epoch = h.LeaderEpoch
		if h.IsControl() {
			delete(f.open, h.ProducerID)
		} else if h.IsTransactional() {
			f.open[h.ProducerID] = *h
		}
		return nil
	})
}

// fillTo writes the markers of the gaps below an offset.
func (f *holeFiller) fillTo(end int64) error {
	for _, g := range f.gaps {
		markers := f.markersFor(max(g.From, f.next), min(g.End, end))
		for _, offset := range slices.Sorted(maps.Keys(markers)) {
			batch := record.AppendMarker(nil, markers[offset], f.timestamp)
			record.SetBaseOffset(batch, offset)
			record.SetLeaderEpoch(batch, max(f.epoch, 1))
			if err := f.Append(batch); err != nil {
				return err
			}
		}
	}
	f.next = max(f.next, end)
	return nil
}

// markersFor returns the markers of a gap by their offsets. The state knows where the aborts were. A commit may stand anywhere.
func (f *holeFiller) markersFor(from, end int64) map[int64]record.Marker {
	if from >= end {
		return nil
	}
	markers := map[int64]record.Marker{}
	for offset, producer := range f.state.AbortMarkers(from, end) {
		markers[offset] = record.Marker{ProducerID: producer, ProducerEpoch: f.open[producer].ProducerEpoch}
	}
	isFree := func(offset int64) bool {
		_, taken := markers[offset]
		return !taken
	}
	for _, producer := range slices.Sorted(maps.Keys(f.open)) {
		for !isFree(from) {
			from++
		}
		if h := f.open[producer]; from < end && !f.state.Hides(&h) && !f.state.Undecided(&h) {
			markers[from] = record.Marker{ProducerID: producer, ProducerEpoch: h.ProducerEpoch, Commit: true}
			delete(f.open, producer)
		}
	}
	if isFree(end - 1) {
		markers[end-1] = record.Marker{ProducerID: noProducer}
	}
	return markers
}
