package share

import "github.com/tidwall/btree"

// run is a range of neighbouring records in the same state. There can be many, so the order
// of the fields saves memory.
type run struct {
	first, last int64
	// at is when the lock of an acquired run ends, or when an available run may be
	// acquired.
	at    instant
	since instant // when it was acquired; 0: not known
	// round is the round of writes that stores this state. 0 means that it is stored.
	round      uint64
	letter     int64  // for Archiving: number of the first record's dead letter; 0: set aside
	owner      *owner // of an acquired run
	reason     string
	deliveries int16
	status     Status
	cause      Cause
	kept       bool // the lock is stored
	// These two are used if records with the same key are delivered in order.
	unseen  bool // the records' keys are not known
	blocked bool // an earlier record with the same key is not finished
}

func (r *run) size() int64 { return r.last - r.first + 1 }

// aside reports whether the run's letters are set aside.
func (r *run) aside() bool { return r.status == Archiving && r.letter == 0 }

// held reports whether the run is held back for a later time.
func (r *run) held() bool { return r.status == Available && r.at != 0 }

// ready reports whether the run can be acquired.
func (r *run) ready() bool {
	return r.status == Available && r.round == 0 && r.at == 0 && !r.unseen && !r.blocked
}

// follows reports whether r continues the run before in the same state, so that one run can
// replace both.
func (r *run) follows(before *run) bool {
	if before.last+1 != r.first || r.owner != before.owner || r.round != before.round || r.at != before.at ||
		r.unseen != before.unseen || r.blocked != before.blocked {
		return false
	}
	switch r.status {
	case Acquired:
		return false // each delivery has a lock of its own
	case Acknowledged, Archived:
		return r.status == before.status
	case Archiving:
		return before.status == Archiving && r.deliveries == before.deliveries && r.cause == before.cause &&
			r.reason == before.reason && (r.letter == 0 && before.letter == 0 || before.letter != 0 && r.letter == before.letter+before.size())
	}
	return before.status == Available && r.deliveries == before.deliveries
}

// runs has all runs of a partition, by their first offset. They leave no gap.
type runs struct {
	tree   btree.Map[int64, *run]
	recent *run // found or added last; one change looks for the same run many times
}

// at returns the run that has an offset, or nil.
func (s *runs) at(offset int64) *run {
	if r := s.recent; r != nil && r.first <= offset && offset <= r.last {
		return r
	}
	var found *run
	s.tree.Descend(offset, func(_ int64, r *run) bool {
		found = r
		return false
	})
	if found == nil || found.last < offset {
		return nil
	}
	s.recent = found
	return found
}

func (s *runs) put(r *run) {
	s.tree.Load(r.first, r)
	s.recent = r
}

func (s *runs) remove(r *run) {
	s.tree.Delete(r.first)
	s.recent = nil
}

// first returns the run with the lowest offsets, or nil.
func (s *runs) first() *run {
	_, r, ok := s.tree.Min()
	if !ok {
		return nil
	}
	return r
}

// after returns the run after r, or nil.
func (s *runs) after(r *run) *run { return s.at(r.last + 1) }

// overlapping yields the runs with offsets from first to last, in their order. The caller
// may change the run that it gets. It may only change where other runs begin if it then
// stops.
func (s *runs) overlapping(first, last int64) func(yield func(*run) bool) {
	return func(yield func(*run) bool) {
		for offset := first; offset <= last; {
			r := s.at(offset)
			if r == nil {
				return
			}
			offset = r.last + 1
			if !yield(r) {
				return
			}
		}
	}
}
