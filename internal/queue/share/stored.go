package share

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
)

// Stored is the state of a share partition, built up from its stored changes. Its batches are in
// the leaves of a tree. Only the most recently changed leaves are open, that is, unpacked. The
// others are pages, so a state of millions of batches takes little memory. The zero value is an
// empty state.
type Stored struct {
	// Pages keeps the leaves that are not open. If it is nil, they stay in memory.
	Pages *spill.Store
	// Epoch is the leader epoch in which the state was last changed. The state says nothing about
	// records that the log got after that epoch. 0 means that it is not known.
	Epoch int32

	start, nextDeadLetter int64
	producer              Producer
	leaves                sorted.MapField[int64, *leaf] // by their first offset
	open                  []*leaf                       // in the order in which they were opened
	unused                []Batch                       // memory for the next leaf that is opened
	total                 tally
	err                   error
}

// leaf has neighbouring batches, at least one.
type leaf struct {
	first   int64   // its key in the tree
	batches []Batch // of an open leaf
	bytes   int     // the approximate packed size of batches
	page    *page   // of a closed leaf, which is immutable, so snapshots share it
}

func (l *leaf) last() int64 {
	if l.page != nil {
		return l.page.last
	}
	return l.batches[len(l.batches)-1].Last
}

func (l *leaf) size() (batches, bytes int) {
	if l.page != nil {
		return l.page.batches, l.page.bytes
	}
	return len(l.batches), l.bytes
}

// Err returns the first error of reading a page. After it the state lacks batches, and must
// neither be used nor stored.
func (s *Stored) Err() error { return s.err }

// Apply applies changes. They must come in the order in which they were written.
func (s *Stored) Apply(changes State) {
	s.start, s.nextDeadLetter, s.producer = changes.Start, changes.NextDeadLetter, changes.Producer
	if first, _, ok := sorted.Map(&s.leaves).Min(); ok && first < s.start {
		s.Add(Batch{First: first, Last: s.start - 1})
	}
	for i := range changes.Batches {
		s.Add(changes.Batches[i])
	}
}

// Add applies one changed batch, which must not end before Start. Available records that were never
// delivered need no batch, so adding such a batch only deletes the old state of its records.
func (s *Stored) Add(b Batch) {
	if b.Status.finished() {
		b = Batch{First: b.First, Last: b.Last, Status: Acknowledged} // so that neighbours merge
	} else if !b.NotBefore.IsZero() {
		b.NotBefore = time.UnixMilli(b.NotBefore.UnixMilli())
	}
	l := s.gather(b.First-1, min(b.Last, math.MaxInt64-1)+1)
	// The batches from i to j overlap b, or touch it.
	i, _ := slices.BinarySearchFunc(l.batches, b.First-1, func(b Batch, offset int64) int { return cmp.Compare(b.Last, offset) })
	j := i
	for ; j < len(l.batches) && l.batches[j].First-1 <= b.Last; j++ {
		s.total.count(&l.batches[j], -1)
		l.bytes -= l.batches[j].bytes()
	}
	var few [3]Batch
	with := few[:0]
	if i < j && l.batches[i].First < b.First {
		with = append(with, l.batches[i])
		with[0].Last = b.First - 1
	}
	if b != (Batch{First: b.First, Last: b.Last}) {
		with = appendMerged(with, b)
	}
	if i < j && l.batches[j-1].Last > b.Last {
		with = appendMerged(with, l.batches[j-1].from(b.Last+1))
	}
	for k := range with {
		s.total.count(&with[k], 1)
		l.bytes += with[k].bytes()
	}
	l.batches = slices.Replace(l.batches, i, j, with...)
	s.balance(l, i+len(with) == len(l.batches))
}

// appendMerged appends a batch, or adds its records to the last one if they are in the same state.
func appendMerged(batches []Batch, b Batch) []Batch {
	if n := len(batches); n > 0 && batches[n-1].Last+1 == b.First && b.Status != Archiving {
		last, same := &batches[n-1], b
		if same.First, same.Last = last.First, last.Last; same == *last {
			last.Last = b.Last
			return batches
		}
	}
	return append(batches, b)
}

// gather returns one open leaf that holds the batches at both offsets, so that Add can replace what
// lies between them. Leaves that lie wholly between the offsets are dropped without being read.
func (s *Stored) gather(before, after int64) *leaf {
	l := s.leafAt(before)
	if l == nil {
		if _, l, _ = sorted.Map(&s.leaves).Min(); l == nil {
			l = &leaf{batches: s.room(1)}
			s.open = append(s.open, l)
			sorted.Map(&s.leaves).Set(l.first, l)
			return l
		}
	}
	l = s.opened(l)
	for next := s.after(l); next != nil && next.first <= after; next = s.after(l) {
		if next.page != nil && next.last() < after {
			s.total.add(&next.page.tally, -1)
			sorted.Map(&s.leaves).Delete(next.first)
		} else {
			s.join(l, next)
		}
	}
	return l
}

// leafAt returns the last leaf that begins at or before an offset, or nil.
func (s *Stored) leafAt(offset int64) (found *leaf) {
	sorted.Map(&s.leaves).Descend(offset, func(_ int64, l *leaf) bool {
		found = l
		return false
	})
	return found
}

func (s *Stored) after(l *leaf) (next *leaf) {
	sorted.Map(&s.leaves).Ascend(l.first+1, func(_ int64, l *leaf) bool {
		next = l
		return false
	})
	return next
}

// opened returns the open leaf that takes the place of l, or l if it is open.
func (s *Stored) opened(l *leaf) *leaf {
	if l.page == nil {
		return l
	}
	open := &leaf{first: l.first, bytes: l.page.bytes, batches: s.read(s.room(l.page.batches+4), l)}
	sorted.Map(&s.leaves).Set(open.first, open)
	s.open = append(s.open, open)
	return open
}

// read appends the batches of a leaf to dst.
func (s *Stored) read(dst []Batch, l *leaf) []Batch {
	if l.page == nil {
		return append(dst, l.batches...)
	}
	k := newScratch()
	defer scratches.Put(k)
	dst, err := k.unpack(dst, l.page)
	s.err = cmp.Or(s.err, err)
	return dst
}

// join moves the batches of the next leaf into l, which is open.
func (s *Stored) join(l, next *leaf) {
	_, bytes := next.size()
	l.batches, l.bytes = s.read(l.batches, next), l.bytes+bytes
	s.drop(next)
}

func (s *Stored) drop(l *leaf) {
	sorted.Map(&s.leaves).Delete(l.first)
	s.open = slices.DeleteFunc(s.open, func(other *leaf) bool { return other == l })
	s.release(l)
}

// balance splits or merges l if it has become too large or too small, and closes the oldest open
// leaves. atEnd says that the change was at the end of l. The next change is then likely to follow
// it, so a split leaves l full.
func (s *Stored) balance(l *leaf, atEnd bool) {
	if len(l.batches) == 0 {
		if s.drop(l); sorted.Map(&s.leaves).Len() == 0 && cap(s.unused) > sizes.pageBatches/4 {
			s.unused = nil
		}
		return
	}
	if first := l.batches[0].First; first != l.first {
		sorted.Map(&s.leaves).Delete(l.first)
		l.first = first
		sorted.Map(&s.leaves).Set(first, l)
	}
	switch n := len(l.batches); {
	case n > 1 && (n > sizes.pageBatches || l.bytes > sizes.pageBytes) && atEnd && s.after(l) == nil:
		s.split(l, n-1)
	case n > 1 && (n > sizes.pageBatches*5/4 || l.bytes > sizes.pageBytes*5/4):
		s.split(l, n/2)
	case n <= sizes.pageBatches/4 && sorted.Map(&s.leaves).Len() > 1:
		if next := s.after(l); next != nil {
			if batches, bytes := next.size(); n+batches <= sizes.pageBatches && l.bytes+bytes <= sizes.pageBytes {
				s.join(l, next)
			}
		}
	}
	for len(s.open) > sizes.openLeaves {
		oldest, k := s.open[0], newScratch()
		s.open = slices.Delete(s.open, 0, 1)
		if len(oldest.batches) == 0 { // its page could not be read
			sorted.Map(&s.leaves).Delete(oldest.first)
		} else {
			sorted.Map(&s.leaves).Set(oldest.first, &leaf{first: oldest.first, page: k.pack(s.Pages, oldest.batches)})
		}
		scratches.Put(k)
		s.release(oldest)
	}
}

// release recycles the slice of a leaf that has left the tree. It also clears the leaf, because
// unused slots of the tree's nodes may still point to it and keep it alive.
func (s *Stored) release(l *leaf) {
	if l.page == nil {
		s.unused, l.batches = l.batches[:0], nil
	}
}

// room returns an empty slice with room for that many batches.
func (s *Stored) room(batches int) []Batch {
	room := slices.Grow(s.unused, batches)
	s.unused = nil
	return room
}

func (s *Stored) split(l *leaf, at int) {
	rest := &leaf{first: l.batches[at].First, batches: append(s.room(len(l.batches)), l.batches[at:]...)}
	for i := range rest.batches {
		rest.bytes += rest.batches[i].bytes()
	}
	l.batches, l.bytes = l.batches[:at], l.bytes-rest.bytes
	sorted.Map(&s.leaves).Set(rest.first, rest)
	s.open = append(s.open, rest)
}

// HasDeadLetters reports whether records wait for their dead letters.
func (s *Stored) HasDeadLetters() bool { return s.total.archiving > 0 }

// HasAttempts reports whether Batch.HasAttempts is true for any batch.
func (s *Stored) HasAttempts() bool { return s.total.withAttempts > 0 }

// Has reports whether records are acknowledged in a transaction for which fits returns true.
func (s *Stored) Has(fits func(Transaction) bool) (found bool) {
	if s.total.transactions == 0 {
		return false
	}
	sorted.Map(&s.leaves).Scan(func(_ int64, l *leaf) bool {
		batches := l.batches
		if l.page != nil && l.page.transactions > 0 {
			batches = s.read(nil, l)
		}
		found = slices.ContainsFunc(batches, func(b Batch) bool { return b.Transaction.ID != "" && fits(b.Transaction) })
		return !found
	})
	return found
}

// Start returns the first record that is not finished.
func (s *Stored) Start() int64 { return s.start }

// End returns the offset after the last batch, or Start if there is none.
func (s *Stored) End() int64 {
	if _, l, ok := sorted.Map(&s.leaves).Max(); ok {
		return l.last() + 1
	}
	return s.start
}

// DeadLetterProducer returns the producer of the dead letters and the number of the next one.
func (s *Stored) DeadLetterProducer() (producer Producer, next int64) {
	return s.producer, s.nextDeadLetter
}

// Len returns how many batches there are.
func (s *Stored) Len() int { return s.total.batches }

// Bytes returns the approximate size of the batches in packed form.
func (s *Stored) Bytes() int { return s.total.bytes }

// Finished returns how many records after the start are finished.
func (s *Stored) Finished() int64 { return s.total.finished }

// Memory returns about how many bytes the state takes, without those of its pages.
func (s *Stored) Memory() int64 {
	const leafMemory = 300
	bytes := sorted.Map(&s.leaves).Len()*leafMemory + cap(s.unused)*batchMemory
	for _, l := range s.open {
		bytes += cap(l.batches)*batchMemory + l.bytes
	}
	return int64(bytes)
}

// Part returns the batches from the offset from on, until their packed size reaches about bytes.
// The result is empty if there are no more.
func (s *Stored) Part(from int64, bytes int) (part []Batch) {
	l := s.leafAt(from)
	if l == nil {
		_, l, _ = sorted.Map(&s.leaves).Min()
	}
	for ; l != nil && (bytes > 0 || len(part) == 0); l = s.after(l) {
		if l.last() < from {
			continue
		}
		_, size := l.size()
		part, bytes = s.read(part, l), bytes-size
	}
	return slices.DeleteFunc(part, func(b Batch) bool { return b.Last < from })
}

// Batches yields all batches, in the order of their offsets.
func (s *Stored) Batches(yield func(Batch) bool) {
	sorted.Map(&s.leaves).Scan(func(_ int64, l *leaf) bool {
		batches := l.batches
		if l.page != nil {
			batches = s.read(nil, l)
		}
		return !slices.ContainsFunc(batches, func(b Batch) bool { return !yield(b) })
	})
}

// Snapshot returns the state as it is now. The two share their pages.
func (s *Stored) Snapshot() *Stored {
	c := *s
	*sorted.Map(&c.leaves) = *sorted.Map(&s.leaves).IsoCopy()
	c.open = nil
	c.unused = nil
	for _, l := range s.open {
		own := &leaf{first: l.first, batches: slices.Clone(l.batches), bytes: l.bytes}
		sorted.Map(&c.leaves).Set(own.first, own)
		c.open = append(c.open, own)
	}
	return &c
}

// Head returns the state without its batches.
func (s *Stored) Head() State {
	return State{Start: s.start, NextDeadLetter: s.nextDeadLetter, Producer: s.producer}
}

// State returns the whole state.
func (s *Stored) State() State {
	whole := s.Head()
	whole.Batches = slices.AppendSeq(make([]Batch, 0, s.Len()), s.Batches)
	return whole
}

// Cut returns the change that deletes the state of all records from offset on. ok is false if there
// is nothing to delete.
func (s *Stored) Cut(offset int64) (change State, ok bool) {
	change = s.Head()
	if end := s.End(); end > offset {
		change.Start, change.Batches = min(s.start, offset), []Batch{{First: offset, Last: end - 1}}
	}
	return change, change.Batches != nil
}
