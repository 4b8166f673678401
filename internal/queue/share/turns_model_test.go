package share

import (
	"math"
	"slices"

	"pgregory.net/rapid"
)

// modelTurns is what the model knows of fairness.
type modelTurns struct {
	// passed counts, for a lane that has had a ready record all the time, the records that each other
	// lane has got since its last turn.
	passed map[lane]map[lane]int
	of     *turns
}

func (m *model) drawTurns() {
	bits := rapid.IntRange(-3, 7).Draw(m.t, "turns")
	m.cfg.Priorities, m.cfg.Fair, m.cfg.KeyLimits = bits > 0 && bits&1 != 0, bits > 0 && bits&2 != 0, bits > 0 && bits&4 != 0
}

func (m *model) changeTurns() {
	if rapid.IntRange(0, 5).Draw(m.t, "seldom") == 0 {
		before := m.cfg
		m.drawTurns()
		m.p.SetConfig(m.cfg)
		if m.cfg.Priorities != before.Priorities || m.cfg.Fair != before.Fair || m.cfg.KeyLimits != before.KeyLimits {
			clear(m.behind)
			clear(m.tail)
		}
	}
}

func (m *model) holdKey() {
	key := rapid.Uint64Range(0, 3).Draw(m.t, "key")
	if m.p.KeyHeld(key) {
		m.p.ResumeKey(key)
	} else {
		m.p.HoldKey(key)
	}
}

// prioritize gives a priority to the record that is published next.
func (m *model) prioritize(r *modelRecord, b *Read) {
	if r.priority = rapid.SampledFrom([]uint8{0, 0, 0, 1, 1, 255}).Draw(m.t, "priority"); r.priority > 0 {
		b.Priorities = append(b.Priorities, Prioritized{int64(len(m.records)), r.priority})
	}
}

func (m *model) lane(offset int64) lane {
	r := m.records[offset]
	if !m.cfg.Fair && !m.cfg.KeyLimits {
		r.key = 0
	}
	if !m.cfg.Priorities {
		r.priority = 0
	}
	return laneOf(r.key, r.priority)
}

// waiting returns the records that could be delivered, among those that were seen.
func (m *model) waiting() (offsets []int64) {
	seen := m.p.seenBelow()
	for offset := m.p.Start(); offset < seen && seen >= m.p.turns.listedTo; offset++ {
		if m.p.at(offset).ready() && !m.p.KeyHeld(m.lane(offset).key()) {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// inTurn checks that no record which is still waiting should have come before the delivered ones.
// With sameKey, those behind the first one of a key come along whatever their priority is.
func (m *model) inTurn(deliveries []Delivery, sameKey bool) {
	if m.p.turns == nil {
		return
	}
	waiting, next := m.waiting(), int64(0)
	keys := map[uint64]bool{}
	for _, d := range deliveries {
		if d.First < next {
			m.t.Fatalf("deliveries are out of order: %v", deliveries)
		}
		next = d.Last + 1
		for offset := d.First; offset <= d.Last; offset++ {
			key, l := m.records[offset].key, m.lane(offset)
			if sameKey && keys[key] {
				continue
			}
			if keys[key] = key != 0; m.p.KeyHeld(l.key()) || l.priority() != m.lane(deliveries[0].First).priority() {
				m.t.Fatalf("offset %d is delivered, though its key is held or its fetch has another priority", offset)
			}
			for _, other := range waiting {
				recordLane := m.lane(other)
				if recordLane.priority() > l.priority() || other < offset && (recordLane == l || recordLane.priority() == l.priority() && !m.cfg.Fair) {
					m.t.Fatalf("offset %d (%+v) is delivered before %d (%+v)", offset, m.records[offset], other, m.records[other])
				}
			}
			m.turns.served(m, l)
		}
	}
}

// served checks that a lane does not get more than the two largest fetches while another one waits.
func (t *modelTurns) served(m *model, l lane) {
	delete(t.passed, l)
	for other, by := range t.passed {
		if by[l]++; other.priority() == l.priority() && by[l] > 30 && t.of == m.p.turns {
			m.t.Fatalf("key %d has got %d records while key %d waits", l.key(), by[l], other.key())
		}
	}
}

// checkTurns checks that the index has all waiting records, and knows their keys.
func (m *model) checkTurns() {
	passed := m.turns.passed
	if m.turns.passed = map[lane]map[lane]int{}; m.p.turns == nil {
		return
	}
	waiting := m.waiting()
	for _, offset := range waiting {
		l := m.lane(offset)
		if key, _, ok := m.p.KeyAt(offset); !ok || key != l.key() {
			m.t.Fatalf("offset %d has the key %d (known: %v), want %d", offset, key, ok, l.key())
		}
		if m.turns.passed[l] = passed[l]; !m.cfg.Fair || passed[l] == nil || m.turns.of != m.p.turns {
			m.turns.passed[l] = map[lane]int{}
		}
	}
	m.turns.of = m.p.turns
	if len(m.records)%2 == 0 { // asking changes the index, so it must also work without
		return
	}
	m.checkNextKeys(waiting)
	if got := m.p.Deliverable(math.MaxInt64); m.p.HeldKeys() > 0 && len(waiting) > 0 && got != int64(len(waiting)) {
		m.t.Fatalf("%d records can be delivered, want %v", got, waiting)
	}
}

// checkNextKeys checks that NextKeys has the keys of the waiting records with the highest priority.
func (m *model) checkNextKeys(waiting []int64) {
	keys := slices.Collect(m.p.NextKeys)
	if len(m.p.keyLaps) > 0 || m.cfg.Fair && len(m.behind) > 0 { // a turn may have given records their places back
		waiting = m.waiting()
	}
	highest := uint8(0)
	for _, offset := range waiting {
		highest = max(highest, m.lane(offset).priority())
	}
	var want []uint64
	for _, offset := range waiting {
		if l := m.lane(offset); l.priority() == highest && !slices.Contains(want, l.key()) {
			want = append(want, l.key())
		}
	}
	if m.cfg.Fair { // the model does not know whose turn it is
		slices.Sort(keys)
		slices.Sort(want)
	}
	if !slices.Equal(keys, want) {
		m.t.Fatalf("the next keys are %v, want %v", keys, want)
	}
}
