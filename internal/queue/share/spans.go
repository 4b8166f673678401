package share

import "github.com/fanfold/fanfold/internal/sorted"

// span is the offsets from first to last.
type span struct{ first, last int64 }

// spans is a set of offsets.
type spans struct {
	lasts sorted.MapField[int64, int64] // each span's last offset, by its first; spans do not touch
}

// within returns the first span of the set that overlaps the offsets from first to last, clipped to
// them.
func (s *spans) within(first, last int64) (found span, ok bool) {
	if sorted.Map(&s.lasts).Len() == 0 || first > last {
		return span{}, false
	}
	sorted.Map(&s.lasts).Descend(first, func(_, end int64) bool {
		found, ok = span{first, min(end, last)}, end >= first
		return false
	})
	if !ok {
		sorted.Map(&s.lasts).Ascend(first, func(begin, end int64) bool {
			found, ok = span{begin, min(end, last)}, begin <= last
			return false
		})
	}
	return found, ok
}

func (s *spans) add(first, last int64) {
	if first > last {
		return
	}
	for touching, ok := s.take(first-1, last+1); ok; touching, ok = s.take(first-1, last+1) {
		first, last = min(first, touching.first), max(last, touching.last)
	}
	sorted.Map(&s.lasts).Set(first, last)
}

func (s *spans) remove(first, last int64) {
	for whole, ok := s.take(first, last); ok; whole, ok = s.take(first, last) {
		if whole.first < first {
			sorted.Map(&s.lasts).Set(whole.first, first-1)
		}
		if whole.last > last {
			sorted.Map(&s.lasts).Set(last+1, whole.last)
		}
	}
}

// take removes and returns the last span that overlaps the offsets from first to last, without
// clipping it.
func (s *spans) take(first, last int64) (whole span, ok bool) {
	sorted.Map(&s.lasts).Descend(last, func(begin, end int64) bool {
		whole, ok = span{begin, end}, end >= first
		return false
	})
	if ok {
		sorted.Map(&s.lasts).Delete(whole.first)
	}
	return whole, ok
}
