package spill

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/fanfold/fanfold/internal/sorted"
)

// Pair is a member of a Set. Pairs are sorted by A, and then by B.
type Pair struct{ A, B int64 }

// Compare returns -1, 0 or 1 if p comes before q, is q, or comes after it.
func (p Pair) Compare(q Pair) int {
	if p.A != q.A {
		return cmp.Compare(p.A, q.A)
	}
	return cmp.Compare(p.B, q.B)
}

// Set is a sorted set of pairs, such as a key and an offset. It is divided into leaves. Only the
// most recently opened leaves are in memory as pairs; the others are pages. It is not safe for
// concurrent use.
type Set struct {
	store                 *Store
	leaves                *sorted.TreeField[*leaf] // sorted by leaf.from
	open                  []*leaf                  // in the order in which they were opened
	probe                 leaf                     // a reused key for searches in leaves
	recent, next          *leaf                    // a cache for leafOf: a leaf and the one after it; nil after leaves has changed
	leafPairs, openLeaves int
	len                   int
	lookups               int64
	unused                []Pair // memory for the next leaf that is opened
	buf                   []byte
	err                   error
}

// leaf holds the pairs from l.from up to, but not including, the next leaf's from.
type leaf struct {
	from  Pair
	len   int
	pairs []Pair // nil: the leaf is closed
	page  *Page  // nil: the leaf has changed since it was opened
}

// The sizes of a Set. Tests make them smaller.
var (
	leafPairs  = 512
	openLeaves = 8
)

const pairBytes = 16

// NewSet makes an empty Set.
func NewSet(store *Store) *Set {
	less := func(a, b *leaf) bool { return a.from.Compare(b.from) < 0 }
	return &Set{store: store, leaves: sorted.NewTree(less), leafPairs: leafPairs, openLeaves: openLeaves}
}

// NewScatteredSet is like NewSet for a Set that is used at many places at a time. Its pages are
// smaller, and it keeps up to about a megabyte of them open.
func NewScatteredSet(store *Store) *Set {
	s := NewSet(store)
	s.Scatter()
	return s
}

// Scatter gives an existing Set the sizes of NewScatteredSet.
func (s *Set) Scatter() {
	s.leafPairs = max(4, leafPairs/2)
	s.openLeaves = 32 * openLeaves
}

// Len returns how many pairs there are.
func (s *Set) Len() int { return s.len }

// Err returns the first error of reading a page. After it the Set lacks pairs, and must not be
// relied on.
func (s *Set) Err() error { return s.err }

// Add adds a pair, if it is not there.
func (s *Set) Add(p Pair) {
	l := s.leafOf(p)
	if l == nil {
		if l, _ = sorted.Tree(s.leaves).Min(); l == nil {
			l = &leaf{pairs: []Pair{}}
			s.opened(l)
		}
		sorted.Tree(s.leaves).Delete(l)
		l.from, s.recent = p, nil
		sorted.Tree(s.leaves).Set(l)
	}
	i, found := slices.BinarySearchFunc(s.read(l), p, Pair.Compare)
	if found {
		return
	}
	s.len++
	if l.set(slices.Insert(l.pairs, i, p)); l.len <= s.leafPairs {
		return
	}
	half := l.len / 2
	if i == l.len-1 {
		half = i // ascending inserts then leave full leaves behind, not half-full ones
	}
	rest := &leaf{from: l.pairs[half]}
	rest.set(slices.Clone(l.pairs[half:]))
	l.set(l.pairs[:half])
	sorted.Tree(s.leaves).Set(rest)
	s.recent = nil
	s.opened(rest)
}

// Remove removes a pair, if it is there.
func (s *Set) Remove(p Pair) {
	l := s.leafOf(p)
	if l == nil {
		return
	}
	i, found := slices.BinarySearchFunc(s.read(l), p, Pair.Compare)
	if !found {
		return
	}
	s.len--
	l.set(slices.Delete(l.pairs, i, i+1))
	if l.len >= s.leafPairs/4 || sorted.Tree(s.leaves).Len() == 1 {
		return
	}
	if l.len == 0 {
		s.drop(l)
	} else if next := s.after(l); next != nil && l.len+next.len <= s.leafPairs {
		pairs := slices.Clone(l.pairs) // reading next may close l
		pairs = append(pairs, s.read(next)...)
		s.drop(next)
		s.read(l)
		l.set(pairs)
	}
}

// From returns the first pair that is not below p.
func (s *Set) From(p Pair) (_ Pair, ok bool) {
	s.lookups++
	l := s.leafOf(p)
	if l == nil {
		l, _ = sorted.Tree(s.leaves).Min()
	}
	for ; l != nil; l = s.after(l) {
		pairs := s.read(l)
		if i, _ := slices.BinarySearchFunc(pairs, p, Pair.Compare); i < len(pairs) {
			return pairs[i], true
		}
	}
	return Pair{}, false
}

func (l *leaf) set(pairs []Pair) { l.pairs, l.len, l.page = pairs, len(pairs), nil }

// leafOf returns the leaf to which a pair belongs. It is nil if the pair is below all of them.
func (s *Set) leafOf(p Pair) (found *leaf) {
	if l := s.recent; l != nil && l.from.Compare(p) <= 0 && (s.next == nil || p.Compare(s.next.from) < 0) {
		return l
	}
	s.probe.from = p
	sorted.Tree(s.leaves).Descend(&s.probe, func(l *leaf) bool {
		found = l
		return false
	})
	if s.recent = nil; found != nil {
		s.recent, s.next = found, s.after(found)
	}
	return found
}

func (s *Set) after(l *leaf) (next *leaf) {
	if l == s.recent {
		return s.next
	}
	sorted.Tree(s.leaves).Ascend(l, func(other *leaf) bool {
		if other != l {
			next = other
		}
		return next == nil
	})
	return next
}

// drop removes a leaf that is open.
func (s *Set) drop(l *leaf) {
	sorted.Tree(s.leaves).Delete(l)
	s.recent = nil
	s.open = slices.DeleteFunc(s.open, func(other *leaf) bool { return other == l })
}

// read opens a leaf, and returns its pairs. They are valid until another leaf is opened.
func (s *Set) read(l *leaf) []Pair {
	if l.pairs != nil {
		return l.pairs
	}
	b, err := l.page.Read(&s.buf)
	s.err = cmp.Or(s.err, err)
	l.pairs, s.unused = slices.Grow(s.unused[:0], l.len+1), nil
	for ; len(b) >= pairBytes; b = b[pairBytes:] {
		l.pairs = append(l.pairs, Pair{int64(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))})
	}
	s.opened(l)
	return l.pairs
}

// opened notes that a leaf is open, and closes the oldest one if there are too many.
func (s *Set) opened(l *leaf) {
	if s.open = append(s.open, l); len(s.open) <= s.openLeaves {
		return
	}
	oldest := s.open[0]
	s.open = slices.Delete(s.open, 0, 1)
	if oldest.page == nil {
		s.buf = s.buf[:0]
		for _, p := range oldest.pairs {
			s.buf = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(s.buf, uint64(p.A)), uint64(p.B))
		}
		oldest.page = s.store.Put(s.buf)
	}
	s.unused, oldest.pairs = oldest.pairs, nil
}

// Lookups returns how often From has been called.
func (s *Set) Lookups() int64 { return s.lookups }
