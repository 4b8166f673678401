package manifest

import (
	"iter"
	"math"
	"slices"
	"sort"

	"github.com/fanfold/fanfold/protocol"
)

// Fanout is how many objects an index lists at most.
const Fanout = 32

// Ref names an object, and sums up the records in it or below it.
type Ref struct {
	Level int64
	Dir   uint64 // random; a run's objects share it, and nothing else has it
	Size  int64  // of the object
	Hash  uint64 // of the object

	From, End int64 // offsets. Compaction or freed segments may have left gaps, also between two refs
	Bytes     int64 // of the batches

	// In milliseconds. The first two are −1 without timestamps. Retention goes by Newest, which is then the upload's time.
	FirstTime, MaxTime, Newest int64
}

// Refs ascend by offset, and do not overlap.
type Refs []Ref

// After returns those that end after an offset.
func (all Refs) After(offset int64) Refs {
	return all[sort.Search(len(all), func(i int) bool { return all[i].End > offset }):]
}

// Sum returns the offsets, bytes and times of an index of these objects.
func (all Refs) Sum() Ref {
	if len(all) == 0 {
		return Ref{Level: 1, FirstTime: -1, MaxTime: -1}
	}
	sum := Ref{Level: all[0].Level + 1, From: all[0].From, FirstTime: all[0].FirstTime, MaxTime: -1}
	for _, r := range all {
		sum.End, sum.Bytes = r.End, sum.Bytes+r.Bytes
		sum.MaxTime, sum.Newest = max(sum.MaxTime, r.MaxTime), max(sum.Newest, r.Newest)
	}
	return sum
}

// Garbage is a directory to delete. From level 2 on, all that its index lists is garbage too.
type Garbage struct {
	Ref
	Due int64 // milliseconds since 1970
}

// Manifest is replaced as a whole, and never changed. The zero value is that of a partition that was never tiered.
type Manifest struct {
	Version int64  // each replacement has the next one
	Home    string // the cluster whose directory has the objects. A copy of a cluster begins with its original's
	// LocalStart is the offset below which records are read from the store, and replicas may drop their files.
	LocalStart int64
	Roots      Refs
	// Uploading is the directory to which a leader may be writing, or 0. So its successor finds the orphans without a listing.
	Uploading uint64
	Garbage   []Garbage
}

// Next returns a copy with the next version.
func (m *Manifest) Next() *Manifest {
	next := *m
	next.Version++
	next.Roots, next.Garbage = slices.Clone(m.Roots), slices.Clone(m.Garbage)
	return &next
}

// End returns the offset after the last uploaded record, or 0.
func (m *Manifest) End() int64 {
	if len(m.Roots) == 0 {
		return 0
	}
	return m.Roots[len(m.Roots)-1].End
}

// HasObjects reports whether the store may have anything of the partition.
func (m *Manifest) HasObjects() bool { return len(m.Roots)+len(m.Garbage) > 0 || m.Uploading != 0 }

// Foldable returns the last roots if one index should take their place. The first roots stay as they are, because retention
// would unfold them again at once.
func (m *Manifest) Foldable() Refs {
	if len(m.Roots) < 2*Fanout {
		return nil
	}
	last := m.Roots[len(m.Roots)-Fanout:]
	if slices.ContainsFunc(last, func(r Ref) bool { return r.Level != last[0].Level }) {
		return nil
	}
	return last
}

// Essential returns the manifest without the objects that no read needs, for a cluster that has copied the others.
func (m *Manifest) Essential(home string, logStart int64) *Manifest {
	next := &Manifest{Version: m.Version + 1, Home: home, LocalStart: m.LocalStart}
	for _, r := range m.Roots.After(logStart) {
		if max(r.From, logStart) < m.LocalStart {
			next.Roots = append(next.Roots, r)
		}
	}
	return next
}

// TimeAt estimates the timestamp of an uploaded record, as if records had come at an even rate. It is −1 if that is not known.
func (m *Manifest) TimeAt(offset int64) int64 {
	later := m.Roots.After(offset)
	if len(later) == 0 || later[0].FirstTime < 0 {
		return -1
	}
	r := later[0]
	return r.FirstTime + int64(float64(r.MaxTime-r.FirstTime)*float64(max(0, offset-r.From))/float64(r.End-r.From))
}

// Index is an object of level 1 or above.
type Index struct {
	Refs    Refs
	Aborted []protocol.AbortedTransaction // all that have records in a run, by the offsets of their markers
}

// Object is an object of level 0, with the index of its run.
type Object struct {
	Ref
	Run *Index
}

// Objects yields the objects with batches from an offset on, and ends with the first error of open. It leaves
// out those, and the indexes, whose records are all older than since (milliseconds).
func (all Refs) Objects(from, since int64, open func(Ref) (*Index, error)) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) { (&Index{Refs: all}).walk(from, since, open, yield) }
}

// AnyTime makes Objects leave nothing out.
const AnyTime = math.MinInt64

func (x *Index) walk(from, since int64, open func(Ref) (*Index, error), yield func(Object, error) bool) (more bool) {
	for _, r := range x.Refs.After(from) {
		if r.MaxTime < since {
			continue
		}
		if r.Level == 0 {
			more = yield(Object{r, x}, nil)
		} else if below, err := open(r); err != nil {
			yield(Object{Ref: r}, err)
			return false
		} else {
			more = below.walk(from, since, open, yield)
		}
		if !more {
			return false
		}
	}
	return true
}
