package share

import (
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/sorted"
)

// DeadLetter identifies a record that has to be written to the dead-letter topic.
type DeadLetter struct {
	Offset     int64
	Number     int64 // consecutive; the producer's sequence number is derived from it
	Deliveries int16
	Cause      Cause
	Reason     string
	History    queuewire.PackedHistory
}

// noBacklog is the value of Partition.backlog when no dead letter waits for a number. Only the dead
// letters that are written next get numbers; the others form a backlog. If the dead-letter topic is
// unavailable for long, that backlog can be paged out, and a new producer need not renumber it.
const noBacklog = math.MaxInt64

// One write of the state holds at most mostReasons bytes of reasons. Further reasons are cut to
// shortReason bytes.
const (
	mostReasons = 8 << 20
	shortReason = 40
)

// giveUp stops delivering the records from first to last. They become dead letters, or are finished
// at once if the group has no dead-letter topic.
func (p *Partition) giveUp(first, last int64, cause Cause, reason string) {
	p.countDeaths(span{first, last}, cause)
	if !p.cfg.DeadLetters {
		p.change(first, last, (*run).finish)
		return
	}
	p.change(first, last, func(r *run) {
		r.end(Archiving)
		if p.reasons += len(reason); p.reasons > mostReasons {
			reason = shorten(reason, shortReason)
		}
		r.cause, r.reason = cause, reason
		if p.backlog == noBacklog && p.numbered < sizes.numberedRuns {
			p.number(r)
		} else {
			p.backlog = min(p.backlog, r.first)
		}
	})
}

func (p *Partition) countDeaths(s span, cause Cause) {
	records := s.last - s.first + 1
	forwarded := p.cfg.DeadLetters && (p.cfg.Routes || p.cfg.Forwards && !cause.IsFailure())
	if !forwarded {
		p.CountDied(records)
	}
	if !p.cfg.DeadLetters && cause == DeliveryLimitReached { // a rejection has a counter of its own
		p.counters.Dropped += records
	}
}

// seeCycles marks the records in s that have come round a cycle of dead letters.
func (p *Partition) seeCycles(offsets []int64, s span) {
	for _, offset := range offsets {
		if offset < s.first || offset > s.last {
			continue
		}
		if r := p.at(offset); r.cause == NoCause && (r.status == Available || r.status == Acquired) {
			p.changeInMemory(offset, offset, func(r *run) { r.cause = cameRound })
		}
	}
}

// CountDropped adds records to Counters.Dropped, whose dead letters had nowhere to go.
func (p *Partition) CountDropped(records int64) { p.counters.Dropped += records }

// CountDied adds records to Counters.Died.
func (p *Partition) CountDied(records int64) { p.counters.Died += records }

// IsFailure reports whether a record was given up for its own fault, and not for waiting too long or in a full queue.
func (c Cause) IsFailure() bool { return c != Expired && c != Overflowed }

// number gives the dead letters of a run the next consecutive numbers.
func (p *Partition) number(r *run) {
	r.deadLetter = p.nextDeadLetter
	p.nextDeadLetter += r.size()
}

// numberBacklog gives numbers to dead letters of the backlog, until sizes.numberedRuns runs have
// them.
func (p *Partition) numberBacklog() {
	for p.backlog != noBacklog && p.numbered < sizes.numberedRuns && p.unnumbered > 0 {
		r := p.runs.at(max(p.backlog, p.start))
		switch {
		case r == nil:
			p.backlog = noBacklog
		case r.page != nil && r.page.archiving > 0:
			p.at(max(p.backlog, p.start))
		default:
			if p.backlog = r.last + 1; r.status == Archiving && r.deadLetter == 0 {
				p.change(r.first, r.last, p.number)
			}
		}
	}
	if p.unnumbered == 0 {
		p.backlog = noBacklog
	}
}

// DeadLetters returns up to most dead letters to write next, in the order of their numbers. It returns
// them again until ConfirmDeadLetters confirms them.
func (p *Partition) DeadLetters(most int) []DeadLetter {
	var out []DeadLetter
	sorted.Map(&p.deadLetters).Scan(func(_ int64, r *run) bool {
		for offset := r.first; offset <= r.last && len(out) < most; offset++ {
			out = append(out, DeadLetter{offset, r.deadLetter + offset - r.first, r.deliveries, r.cause, r.reason, r.history})
		}
		return len(out) < most
	})
	return out
}

// HasDeadLetters reports whether there are dead letters to write now.
func (p *Partition) HasDeadLetters() bool { return sorted.Map(&p.deadLetters).Len() > 0 }

// HasUnconfirmedDeadLetter reports whether a record from first to last has a numbered dead letter that is not
// confirmed. That dead letter may be in the dead-letter topic already.
func (p *Partition) HasUnconfirmedDeadLetter(first, last int64) bool {
	return slices.ContainsFunc(sorted.Map(&p.deadLetters).Values(), func(r *run) bool { return r.first <= last && r.last >= first })
}

// HasUnnumberedDeadLetters reports whether there are dead letters without a number. Those that were set aside get one
// only from SetProducer.
func (p *Partition) HasUnnumberedDeadLetters() bool { return p.unnumbered > 0 }

// Producer returns the producer that writes the dead letters.
func (p *Partition) Producer() Producer { return p.producer }

// SetProducer sets the producer that writes the dead letters from now on. All dead letters get new
// numbers, including those that were set aside. The caller must know that the old producer has
// written none of them, or they would be written twice.
func (p *Partition) SetProducer(pr Producer) {
	p.clearNumbers(pr)
	p.backlog = p.start
	p.numberBacklog()
}

// SetAside skips the dead letter with that number, because its topic refuses it and the others must
// not wait for it. Sequence numbers cannot have gaps, so the others get new numbers and the new
// producer pr.
func (p *Partition) SetAside(number int64, pr Producer) {
	for _, r := range sorted.Map(&p.deadLetters).Values() {
		if offset := r.first + number - r.deadLetter; offset >= r.first && offset <= r.last {
			p.change(offset, offset, func(r *run) { r.deadLetter = 0 })
			break
		}
	}
	for _, s := range p.clearNumbers(pr) {
		p.change(s.first, s.last, p.number)
	}
	p.numberBacklog()
}

// SkipDeadLetters takes the numbers from the dead letters of some records, so that ConfirmDeadLetters leaves them.
// They wait for SetProducer. The numbers get gaps, so this is only for dead letters without a producer.
func (p *Partition) SkipDeadLetters(offsets []int64) {
	for _, offset := range offsets {
		p.change(offset, offset, func(r *run) { r.deadLetter = 0 })
	}
}

// clearNumbers sets a new producer, removes the numbers of all dead letters, and returns the
// records that had one. Renumbering takes two steps because the index is by number: two runs must
// never share one, even for a moment.
func (p *Partition) clearNumbers(pr Producer) (had []span) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		if r.deadLetter != 0 {
			had = append(had, span{r.first, r.last})
		}
	}
	p.producer, p.nextDeadLetter = pr, 1
	for _, s := range had {
		p.change(s.first, s.last, func(r *run) { r.deadLetter = 0 })
	}
	return had
}

// ConfirmDeadLetters confirms that the dead letters up to number are in the dead-letter topic, and finishes
// their records. If from is not 0, later dead letters will be at that offset of the producer's
// partition or above.
func (p *Partition) ConfirmDeadLetters(number, from int64) {
	if from > 0 { // from may be lower than before, if the dead-letter partition was restored
		p.producer.From = from
	}
	for _, r := range slices.Clone(sorted.Map(&p.deadLetters).Values()) {
		if r.deadLetter > number {
			break
		}
		p.change(r.first, min(r.last, r.first+number-r.deadLetter), (*run).finish)
	}
	p.advance()
	p.numberBacklog()
}
