package partition

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/protocol/record"
)

// State is what [Partition.Snapshot] has returned, for a program that has the batches and runs no replica.
type State struct {
	LogStart, HighWatermark int64
	// Manifest lists the records in tiered storage. SnapshotAt writes it as it is then.
	Manifest *manifest.Manifest

	encoded []byte // without the manifest
	freed   spans
	open    []openTransaction
	aborted map[int64][]abortedTransaction // by producer, in the order of their offsets
}

// ParseState reads a snapshot. An empty one is that of a partition that never had a record.
func ParseState(snapshot []byte) (*State, error) {
	if len(snapshot) == 0 {
		snapshot = New("", Config{}, nil, nil).Snapshot()
	}
	s, err := decodeState(snapshot)
	if err != nil {
		return nil, err
	}
	aborted := map[int64][]abortedTransaction{}
	for _, a := range s.transactions.aborted {
		aborted[a.producerID] = append(aborted[a.producerID], a)
	}
	return &State{
		LogStart: s.logStart, HighWatermark: s.hw, Manifest: s.manifest,
		encoded: snapshot[:len(snapshot)-s.manifestBytes], freed: s.freed, open: s.transactions.open, aborted: aborted,
	}, nil
}

// LocalStart returns the first offset that the segments must have.
func (s *State) LocalStart() int64 { return max(s.LogStart, s.Manifest.LocalStart) }

// OfRun returns the state whose Hides is right for the batches of a run in tiered storage.
func (s *State) OfRun(run *manifest.Index) *State {
	of := *s
	of.aborted = map[int64][]abortedTransaction{}
	for _, a := range run.Aborted {
		of.aborted[a.ProducerID] = append(of.aborted[a.ProducerID], abortedTransaction{first: a.FirstOffset, marker: a.LastOffset})
	}
	return &of
}

// SnapshotAt returns the snapshot for a log that has the same records, and another last index.
func (s *State) SnapshotAt(index uint64) []byte {
	b := slices.Clone(s.encoded)
	binary.BigEndian.PutUint64(b[2:], index)
	if s.Manifest.Version > 0 {
		b = s.Manifest.Append(b)
	}
	return b
}

// Hides reports whether a batch is a marker, was freed, or belongs to an aborted transaction.
func (s *State) Hides(h *record.Header) bool {
	if h.IsControl() || s.freed.meet(h.BaseOffset, h.LastOffset()) {
		return true
	}
	aborted := s.aborted[h.ProducerID]
	i := sort.Search(len(aborted), func(i int) bool { return aborted[i].marker > h.BaseOffset })
	return h.IsTransactional() && i < len(aborted) && aborted[i].first <= h.BaseOffset
}

// Undecided reports whether a batch belongs to a transaction that has no marker in this partition.
func (s *State) Undecided(h *record.Header) bool {
	return h.IsTransactional() && slices.ContainsFunc(s.open, func(o openTransaction) bool {
		return o.producerID == h.ProducerID && o.first <= h.BaseOffset
	})
}

// AbortMarkers returns the producers of the aborted transactions that end between two offsets, by the offsets of their markers.
func (s *State) AbortMarkers(from, end int64) map[int64]int64 {
	markers := map[int64]int64{}
	for producer, all := range s.aborted {
		for _, a := range all {
			if from <= a.marker && a.marker < end {
				markers[a.marker] = producer
			}
		}
	}
	return markers
}
