package share

import "slices"

// Letter is a record that has to be stored as a dead letter.
type Letter struct {
	Offset     int64
	Number     int64 // counts all letters of this partition, without a gap
	Deliveries int16
	Cause      Cause
	Reason     string
}

// Letters returns the next dead letters, in the order of their numbers: the first ones for
// which Buried was not called yet.
func (p *Partition) Letters(most int) []Letter {
	var out []Letter
	p.letters.Scan(func(_ int64, r *run) bool {
		for offset := r.first; offset <= r.last && len(out) < most; offset++ {
			out = append(out, Letter{offset, r.letter + offset - r.first, r.deliveries, r.cause, r.reason})
		}
		return len(out) < most
	})
	return out
}

// HasLetters reports whether Letters returns any.
func (p *Partition) HasLetters() bool { return p.letters.Len() > 0 }

// Aside reports whether letters are set aside.
func (p *Partition) Aside() bool { return p.aside > 0 }

// Producer returns the producer that writes the dead letters.
func (p *Partition) Producer() Producer { return p.producer }

// SetProducer sets the producer that writes the dead letters from now on. All letters get
// new numbers, including those that were set aside. None of them may be stored yet.
func (p *Partition) SetProducer(pr Producer) {
	p.number(pr, func(*run) bool { return true })
}

// SetAside removes the letter with that number from the line, because it cannot be stored
// now, and the others must not wait for it. The others get new numbers, for another
// producer.
func (p *Partition) SetAside(number int64, pr Producer) {
	for _, r := range p.letters.Values() {
		if offset := r.first + number - r.letter; offset >= r.first && offset <= r.last {
			p.change(offset, offset, func(r *run) { r.letter = 0 })
			break
		}
	}
	p.number(pr, func(r *run) bool { return r.letter != 0 })
}

// number gives new numbers to all letters in the line, including those that are not stored
// as letters yet.
func (p *Partition) number(pr Producer, inLine func(*run) bool) {
	var waiting []span
	for r := range p.runs.overlapping(p.start, p.end) {
		if r.status == Archiving && inLine(r) {
			waiting = append(waiting, span{r.first, r.last})
		}
	}
	p.producer, p.nextLetter = pr, 1
	// Two runs must never have the same number, not even for a moment.
	for _, s := range waiting {
		p.change(s.first, s.last, func(r *run) { r.letter = 0 })
	}
	for _, s := range waiting {
		p.change(s.first, s.last, func(r *run) {
			r.letter = p.nextLetter
			p.nextLetter += r.size()
		})
	}
}

// Buried says that the letters up to that number are stored, so that their records are
// finished. Later letters come after offset from in the producer's partition.
func (p *Partition) Buried(number, from int64) {
	if from > 0 { // it can be lower than before, if that partition was restored
		p.producer.From = from
	}
	for _, r := range slices.Clone(p.letters.Values()) {
		if r.letter > number {
			break
		}
		p.change(r.first, min(r.last, r.first+number-r.letter), func(r *run) {
			r.end(Archived)
			r.letter, r.cause, r.reason = 0, NoCause, ""
		})
	}
	p.advance()
}
