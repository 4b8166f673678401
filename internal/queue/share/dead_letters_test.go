package share

import "pgregory.net/rapid"

// deadTopic is where the model's dead letters are written: as a partition's leader, it takes
// from each producer only the dead letter that follows its last one.
type deadTopic struct {
	producers int64
	last      map[int64]int64 // number of the last dead letter, by producer
	records   map[int64]bool
	again     map[int64]bool // records that were brought back: they may become dead letters again
	known     bool           // the partition knows what was written by leaders before
}

// write takes the dead letter that is next.
func (m *model) write(producer int64, l DeadLetter) {
	g := &m.deadTopic
	if l.Number != g.last[producer]+1 {
		m.t.Fatalf("producer %d writes dead letter %d after %d", producer, l.Number, g.last[producer])
	}
	if g.records[l.Offset] && !g.again[l.Offset] {
		m.t.Fatalf("offset %d is a dead letter twice", l.Offset)
	}
	g.records[l.Offset], g.last[producer] = true, l.Number
}

// learn asks what was written, as a leader does that does not know.
func (m *model) learn() {
	if pr := m.p.Producer(); pr.ID != 0 && !m.deadTopic.known {
		m.deadWritten(m.deadTopic.last[pr.ID])
	}
	m.deadTopic.known = true
}

func (m *model) deadWritten(number int64) {
	for _, l := range m.p.DeadLetters(1 << 20) {
		if l.Number <= number {
			if !m.deadTopic.records[l.Offset] {
				m.t.Fatalf("offset %d is finished without a dead letter", l.Offset)
			}
			m.records[l.Offset].status, m.records[l.Offset].stored = Acknowledged, false
			m.round = append(m.round, l.Offset)
		}
	}
	m.p.ConfirmDeadLetters(number, 0)
}

// newProducer marks all dead letters as changed: they get new numbers.
func (m *model) newProducer() Producer {
	m.deadTopic.producers++
	return Producer{ID: m.deadTopic.producers}
}

func (m *model) renumbered(before []int64) {
	for _, offset := range before {
		m.records[offset].stored = false
		m.round = append(m.round, offset)
	}
}

// inLine are the offsets of all records that wait for their dead letter, and of those that
// do so in line.
func (m *model) inLine() (all, line []int64) {
	for r := range overlapping(m.p.at, m.p.start, m.p.end) {
		for offset := r.first; offset <= r.last && r.status == Archiving; offset++ {
			all = append(all, offset)
			if r.deadLetter != 0 {
				line = append(line, offset)
			}
		}
	}
	return all, line
}

// writeDeadLetters writes some dead letters; the answer may be lost.
func (m *model) writeDeadLetters() {
	m.p.Tick(m.now)
	m.time()
	m.learn()
	deadLetters := m.p.DeadLetters(rapid.IntRange(1, 5).Draw(m.t, "letters"))
	if len(deadLetters) == 0 {
		return
	}
	if m.p.Producer().ID == 0 {
		m.moveLetters()
		return
	}
	for _, l := range deadLetters {
		if r := &m.records[l.Offset]; r.status != Archiving || !r.stored {
			m.t.Fatalf("offset %d becomes a dead letter, though it is %+v", l.Offset, *r)
		}
		m.write(m.p.Producer().ID, l)
	}
	if rapid.IntRange(0, 3).Draw(m.t, "answer lost") == 0 {
		m.deadTopic.known = false
		return
	}
	m.deadWritten(deadLetters[len(deadLetters)-1].Number)
}

// moveLetters has another producer write the dead letters.
func (m *model) moveLetters() {
	m.p.Tick(m.now)
	m.time()
	m.learn()
	all, _ := m.inLine()
	m.p.SetProducer(m.newProducer())
	m.renumbered(all)
}

// setAside has the others pass a dead letter that cannot be written.
func (m *model) setAside() {
	m.p.Tick(m.now)
	m.time()
	m.learn()
	deadLetters := m.p.DeadLetters(1)
	if len(deadLetters) == 0 {
		return
	}
	_, line := m.inLine()
	m.p.SetAside(deadLetters[0].Number, m.newProducer())
	m.renumbered(line)
	for _, l := range m.p.DeadLetters(1 << 20) {
		if l.Offset == deadLetters[0].Offset {
			m.t.Fatalf("offset %d was set aside, and is in line", l.Offset)
		}
	}
}

// writeRemainingDeadLetters writes what is left, at the end: the model does not follow any more.
func (m *model) writeRemainingDeadLetters() {
	m.learn()
	if all, line := m.inLine(); len(all) > len(line) || len(all) > 0 && m.p.Producer().ID == 0 {
		m.moveLetters()
		return
	}
	if deadLetters := m.p.DeadLetters(10); len(deadLetters) > 0 {
		for _, l := range deadLetters {
			m.write(m.p.Producer().ID, l)
		}
		m.deadWritten(deadLetters[len(deadLetters)-1].Number)
	}
}
