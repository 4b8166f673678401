package partition

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/fanfold/fanfold/protocol/record"
)

// State is what [Partition.Snapshot] has returned, for a program that has the batches and runs no replica.
type State struct {
	LogStart, HighWatermark int64

	encoded []byte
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
	return &State{LogStart: s.logStart, HighWatermark: s.hw, encoded: snapshot, freed: s.freed, open: s.transactions.open, aborted: aborted}, nil
}

// SnapshotAt returns the snapshot for a log that has the same records, and another last index.
func (s *State) SnapshotAt(index uint64) []byte {
	b := slices.Clone(s.encoded)
	binary.BigEndian.PutUint64(b[2:], index)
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
