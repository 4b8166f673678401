package share

import (
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// keyBits is the size of a key's hash. It leaves room for a priority in an int64.
const keyBits = 55

// KeyOf returns the hash that stands for a key. It is the same on every node, and never 0. Records
// whose keys have the same hash count as records with one key.
func KeyOf(key []byte) uint64 { return max(1, xxhash.Sum64(key)>>(64-keyBits)) }

// Prioritized is a record with a priority above 0.
type Prioritized struct {
	Offset   int64
	Priority uint8
}

// lane identifies the records that have the same key and priority. In sorted order, the lanes of one key are
// adjacent, with the highest priority first.
type lane int64

func laneOf(key uint64, priority uint8) lane { return lane(key<<8 | uint64(^priority)) }

func (l lane) key() uint64     { return uint64(l) >> 8 }
func (l lane) priority() uint8 { return ^uint8(l) }

// laneMap knows the lane of each unfinished record that was seen. It has a pair (last offset, lane)
// for each range of records in one lane, so a backlog of one lane is one pair.
type laneMap struct{ ranges *spill.Set }

func (m laneMap) from(offset int64) (spill.Pair, bool) {
	return m.ranges.From(spill.Pair{A: offset, B: math.MinInt64})
}

// at returns the lane of a record. All unfinished records from offset to last are in the same lane.
func (m laneMap) at(offset int64) (l lane, last int64) {
	if at, ok := m.from(offset); ok {
		return lane(at.B), at.A
	}
	return laneOf(0, 0), math.MaxInt64
}

// set puts the records of s into a lane.
func (m laneMap) set(s span, l lane) {
	switch before, ok := m.from(s.first - 1); {
	case !ok:
	case before == spill.Pair{A: s.first - 1, B: int64(l)}:
		m.remove(s.first-1, s.last)
	default:
		m.forget(s)
	}
	m.ranges.Add(spill.Pair{A: s.last, B: int64(l)})
}

// forget deletes the ranges that end in s. The records before s keep their lanes.
func (m laneMap) forget(s span) {
	if at, ok := m.from(s.first - 1); ok && at.A >= s.first {
		m.ranges.Add(spill.Pair{A: s.first - 1, B: at.B})
	}
	m.remove(s.first, s.last)
}

func (m laneMap) remove(first, last int64) {
	for at, ok := m.from(first); ok && at.A <= last; at, ok = m.from(at.A) {
		m.ranges.Remove(at)
	}
}

// seeLanes records the lanes of the records in s, if the group has priorities, fairness or per-key limits.
func (p *Partition) seeLanes(b *Read, s span) {
	t := p.turns
	if t == nil {
		return
	}
	var keys []Keyed
	var priorities []Prioritized
	if p.cfg.Fair || p.cfg.KeyLimits {
		keys = b.Keys
	}
	if p.cfg.Priorities {
		priorities = b.Priorities
	}
	same, sameLane := span{s.first, s.first - 1}, lane(0)
	for offset := s.first; offset <= s.last; offset = same.last + 1 {
		for len(keys) > 0 && keys[0].Offset < offset {
			keys = keys[1:]
		}
		for len(priorities) > 0 && priorities[0].Offset < offset {
			priorities = priorities[1:]
		}
		key, priority, last := uint64(0), uint8(0), s.last
		if len(keys) > 0 {
			if last = min(last, max(offset, keys[0].Offset-1)); keys[0].Offset == offset {
				key = keys[0].Key
			}
		}
		if len(priorities) > 0 {
			if last = min(last, max(offset, priorities[0].Offset-1)); priorities[0].Offset == offset {
				priority = priorities[0].Priority
			}
		}
		l := laneOf(key, priority)
		if l != sameLane && same.first < offset {
			t.lanes.set(same, sameLane)
			same.first = offset
		}
		same.last, sameLane = last, l
	}
	t.lanes.set(same, sameLane)
	t.offers.add(s.first, s.last)
	if s.last+1 < t.listedTo { // s is read again, and may now interrupt a range of another lane
		if _, next := p.readyFrom(s.last + 1); next >= 0 {
			t.offers.add(next, next)
		}
	}
}

// forgetLanes deletes the lanes of the records that a write has finished.
func (p *Partition) forgetLanes(written []Batch) {
	for i := range written {
		if r := p.runs.at(written[i].Last); r != nil && r.status.finished() && r.round == 0 {
			p.turns.lanes.forget(span{r.first, r.last})
		}
	}
	p.turns.lanes.remove(math.MinInt64, min(p.start, p.stored)-1)
}
