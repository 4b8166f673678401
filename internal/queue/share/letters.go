package share

import (
	"math"
	"slices"
	"strings"
)

// Letter is a record that has to be stored as a dead letter.
type Letter struct {
	Offset     int64
	Number     int64 // counts all letters of this partition, without a gap
	Deliveries int16
	Cause      Cause
	Reason     string
}

// Only the next dead letters have numbers. If they cannot be written for long, the others are a
// backlog of runs that can be folded, and a new producer does not have to change all of them.
const noBacklog = math.MaxInt64

// A write has at most mostReasons bytes of reasons. Of those beyond that it has the beginning.
const (
	mostReasons = 8 << 20
	shortReason = 40
)

// giveUp ends records on which the group cannot work.
func (p *Partition) giveUp(first, last int64, cause Cause, reason string) {
	if !p.cfg.DeadLetters {
		p.change(first, last, (*run).finish)
		return
	}
	p.change(first, last, func(r *run) {
		r.end(Archiving)
		if p.reasons += len(reason); p.reasons > mostReasons && len(reason) > shortReason {
			reason = strings.ToValidUTF8(reason[:shortReason], "") + "…"
		}
		r.cause, r.reason = cause, reason
		if p.backlog == noBacklog && p.numbered < sizes.line {
			p.number(r)
		} else {
			p.backlog = min(p.backlog, r.first)
		}
	})
}

// number gives the dead letters of a run the next numbers.
func (p *Partition) number(r *run) {
	r.letter = p.nextLetter
	p.nextLetter += r.size()
}

// refill gives numbers to dead letters of the backlog, as far as there is room.
func (p *Partition) refill() {
	for p.backlog != noBacklog && p.numbered < sizes.line && p.aside > 0 {
		r := p.runs.at(max(p.backlog, p.start))
		switch {
		case r == nil:
			p.backlog = noBacklog
		case r.page != nil && r.page.archiving > 0:
			p.at(max(p.backlog, p.start))
		default:
			if p.backlog = r.last + 1; r.status == Archiving && r.letter == 0 {
				p.change(r.first, r.last, p.number)
			}
		}
	}
	if p.aside == 0 {
		p.backlog = noBacklog
	}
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

// InLine reports whether Letters returns any of the records from first to last, now or later. Their
// dead letters may be stored already.
func (p *Partition) InLine(first, last int64) bool {
	return slices.ContainsFunc(p.letters.Values(), func(r *run) bool { return r.first <= last && r.last >= first })
}

// Aside reports whether there are dead letters without a number. Those that were set aside get one
// only from SetProducer.
func (p *Partition) Aside() bool { return p.aside > 0 }

// Producer returns the producer that writes the dead letters.
func (p *Partition) Producer() Producer { return p.producer }

// SetProducer sets the producer that writes the dead letters from now on. All letters get
// new numbers, including those that were set aside. None of them may be stored yet.
func (p *Partition) SetProducer(pr Producer) {
	p.takeNumbers(pr)
	p.backlog = p.start
	p.refill()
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
	for _, s := range p.takeNumbers(pr) {
		p.change(s.first, s.last, p.number)
	}
	p.refill()
}

// takeNumbers sets a new producer, takes their numbers from all dead letters, and returns which had
// one. Two runs must never have the same number, not even for a moment.
func (p *Partition) takeNumbers(pr Producer) (had []span) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		if r.letter != 0 {
			had = append(had, span{r.first, r.last})
		}
	}
	p.producer, p.nextLetter = pr, 1
	for _, s := range had {
		p.change(s.first, s.last, func(r *run) { r.letter = 0 })
	}
	return had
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
		p.change(r.first, min(r.last, r.first+number-r.letter), (*run).finish)
	}
	p.advance()
	p.refill()
}
