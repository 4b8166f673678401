package share

import (
	"maps"
	"time"

	"github.com/tidwall/btree"
)

// Stored builds the state of a partition from its stored changes.
type Stored struct {
	start, nextLetter int64
	producer          Producer
	batches           btree.Map[int64, kept] // by their first offset
	details           map[int64]details      // of the batches that have some, by the same
	letters           int                    // batches that wait for their dead letters
	transactions      int                    // batches that are acknowledged in a transaction
}

// kept is what most batches consist of, without their first offset. There can be hundreds of
// thousands. They have no pointers, so that the garbage collector does not look at them.
type kept struct {
	last       int64
	notBefore  int64 // Unix milliseconds; 0: at once
	deliveries int16
	status     Status
	detailed   bool // it has details
}

// details is what few batches have.
type details struct {
	owner, reason string
	letter        int64
	cause         Cause
	transaction   Transaction
}

// Apply applies changes. They must come in the order in which they were written.
func (s *Stored) Apply(changes State) {
	s.start, s.nextLetter, s.producer = changes.Start, changes.NextLetter, changes.Producer
	for {
		first, k, ok := s.batches.Min()
		if !ok || first >= s.start {
			break
		}
		b := s.batch(first, k)
		s.remove(b)
		if b.Last >= s.start {
			s.put(b.from(s.start))
		}
	}
	for _, b := range changes.Batches {
		s.Add(b)
	}
}

// Add applies a single change, which does not end before the start.
func (s *Stored) Add(b Batch) {
	if s.appends(b) {
		s.put(b)
		return
	}
	s.cut(b.First, b.Last)
	s.join(b)
}

// appends reports whether a batch comes after all others and is not merged with the last one.
// That is so for nearly all batches of a long queue, and a new leader waits until it has
// applied them.
func (s *Stored) appends(b Batch) bool {
	_, end, ok := s.batches.Max()
	return !ok || b.First > end.last && (b.Status != end.status || !b.Status.finished())
}

func (s *Stored) put(b Batch) {
	k := kept{last: b.Last, deliveries: b.Deliveries, status: b.Status}
	if !b.NotBefore.IsZero() {
		k.notBefore = b.NotBefore.UnixMilli()
	}
	if d := (details{b.Owner, b.Reason, b.Letter, b.Cause, b.Transaction}); d != (details{}) {
		if s.details == nil {
			s.details = map[int64]details{}
		}
		s.details[b.First], k.detailed = d, true
	}
	s.batches.Load(b.First, k)
	if b.Status == Archiving {
		s.letters++
	}
	if b.Transaction.ID != "" {
		s.transactions++
	}
}

func (s *Stored) remove(b Batch) {
	s.batches.Delete(b.First)
	delete(s.details, b.First)
	if b.Status == Archiving {
		s.letters--
	}
	if b.Transaction.ID != "" {
		s.transactions--
	}
}

// batch returns the batch that begins at first.
func (s *Stored) batch(first int64, k kept) Batch {
	b := Batch{First: first, Last: k.last, Status: k.status, Deliveries: k.deliveries}
	if k.notBefore != 0 {
		b.NotBefore = time.UnixMilli(k.notBefore)
	}
	if k.detailed {
		d := s.details[first]
		b.Owner, b.Reason, b.Letter, b.Cause, b.Transaction = d.owner, d.reason, d.letter, d.cause, d.transaction
	}
	return b
}

// HasLetters reports whether records wait for their dead letters.
func (s *Stored) HasLetters() bool { return s.letters > 0 }

// Has reports whether records are acknowledged in a transaction that fits.
func (s *Stored) Has(fits func(Transaction) bool) bool {
	if s.transactions == 0 {
		return false
	}
	for _, d := range s.details {
		if d.transaction.ID != "" && fits(d.transaction) {
			return true
		}
	}
	return false
}

// before returns the batch that begins at or before offset.
func (s *Stored) before(offset int64) (b Batch, ok bool) {
	s.batches.Descend(offset, func(first int64, k kept) bool {
		b, ok = s.batch(first, k), true
		return false
	})
	return b, ok
}

// cut removes what is known about the records from first to last.
func (s *Stored) cut(first, last int64) {
	for {
		b, ok := s.before(last)
		if !ok || b.Last < first {
			return
		}
		s.remove(b)
		if b.Last > last {
			s.put(b.from(last + 1))
		}
		if b.First < first {
			b.Last = first - 1
			s.put(b)
		}
	}
}

// join adds a batch, and merges it with finished neighbours.
func (s *Stored) join(b Batch) {
	if b.Status.finished() {
		if left, ok := s.before(b.First - 1); ok && left.Last+1 == b.First && left.Status == b.Status {
			s.remove(left)
			b.First = left.First
		}
		if right, ok := s.batches.Get(b.Last + 1); ok && right.status == b.Status {
			s.remove(s.batch(b.Last+1, right))
			b.Last = right.last
		}
	}
	s.put(b)
}

// Start returns the first record that is not finished.
func (s *Stored) Start() int64 { return s.start }

// Letters returns the producer of the dead letters and the number of the next one.
func (s *Stored) Letters() (producer Producer, next int64) { return s.producer, s.nextLetter }

// Len returns how many batches there are.
func (s *Stored) Len() int { return s.batches.Len() }

// Batches yields all batches, in the order of their offsets.
func (s *Stored) Batches(yield func(Batch) bool) {
	s.batches.Scan(func(first int64, k kept) bool { return yield(s.batch(first, k)) })
}

// Snapshot returns the state as it is now. The two share memory, as far as s does not change.
func (s *Stored) Snapshot() *Stored {
	c := *s
	c.batches, c.details = *s.batches.IsoCopy(), maps.Clone(s.details)
	return &c
}

// State returns the whole state.
func (s *Stored) State() State {
	batches := make([]Batch, 0, s.Len())
	for b := range s.Batches {
		batches = append(batches, b)
	}
	return State{Start: s.start, Batches: batches, NextLetter: s.nextLetter, Producer: s.producer}
}
