package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// A group with delays, order by key, priorities or the like must know a record's headers and key
// before it delivers the record. A record is "seen" once these have been read from the log. Records are seen in offset
// order, and none is delivered while an earlier one is unseen. Keys are not stored, so the
// unfinished records are read again after a change of the leader or of the group's configs.

// Later is a record that must not be delivered before a time.
type Later struct {
	Offset    int64
	NotBefore time.Time
	// Invalid says why the time cannot be read. It is empty if it can.
	Invalid string
}

// Keyed is a record with a key.
type Keyed struct {
	Offset int64
	Key    uint64 // see KeyOf
}

// ReadsRecords reports whether the group needs the keys or headers of records.
func (c *Config) ReadsRecords() bool { return c.Later || c.readsAll() }

// readsAll reports whether keys or headers are needed until a record is finished, and not only until its first delivery.
func (c *Config) readsAll() bool { return c.Ordered || c.takesTurns() || c.removes() }

// ReadsKeys reports whether the caller must fill Read.Keys.
func (c *Config) ReadsKeys() bool { return c.Ordered || c.Fair || c.KeyLimits }

// FollowsLog reports whether the caller should pass all records to See as they arrive, because the
// newest one may be the next to deliver or to remove.
func (c *Config) FollowsLog() bool { return c.takesTurns() || c.removes() }

// Unseen returns the first offset from first to last for which the caller must fill in the keys and
// headers of a Read.
func (p *Partition) Unseen(first, last int64) (offset int64, ok bool) {
	if !p.cfg.ReadsRecords() {
		return 0, false
	}
	if s, ok := p.unseen.within(first, last); ok {
		return s.first, true
	}
	return max(first, p.end), last >= p.end
}

// maxPending is how many changes may wait for the next write. At this limit, reading stops until
// the write begins. That bounds the size of a write, and the number of runs that cannot be paged
// out.
const maxPending = 10_000

// Full reports whether so many changes wait that reading must pause until the next write begins.
func (p *Partition) Full() bool { return p.pending >= maxPending }

// NextUnseen returns the next range of unseen records, which the caller should read for See. last
// is math.MaxInt64 if the range goes on to the end of the log. ok is false if reading has to wait
// for a write.
func (p *Partition) NextUnseen() (first, last int64, ok bool) {
	s, running := p.unseenRunning()
	if !running {
		s = p.firstUnseen()
	}
	if s.last+1 >= p.end {
		s.last = math.MaxInt64
	}
	return s.first, s.last, !p.Full() && p.Err() == nil
}

// seenBelow returns the offset below which records may be delivered.
func (p *Partition) seenBelow() int64 {
	if _, running := p.unseenRunning(); running || p.order != nil && p.order.after > p.written {
		return p.start
	}
	first := p.firstUnseen().first
	if first < p.readFirst {
		return p.start
	}
	p.readFirst = 0
	return first
}

// unseenRunning returns locked records whose keys are not known. They are read first, because no
// other record with the same key may be delivered while they are locked, not even an earlier one.
// The same holds for records that were moved ahead.
func (p *Partition) unseenRunning() (span, bool) {
	for ; len(p.running) > 0; p.running = p.running[1:] {
		if s, ok := p.unseen.within(max(p.running[0].first, p.start, p.logStart), p.running[0].last); ok {
			return s, true
		}
		if o := p.order; o != nil {
			if o.after = p.writing; p.urgent {
				o.after = p.round
			}
		}
	}
	return span{}, false
}

// locked returns the acquired records.
func (p *Partition) locked() (all []span) {
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		if r.status == Acquired {
			all = append(all, span{r.first, r.last})
		}
	}
	return all
}

// firstUnseen returns the first range of records that must be read. It skips unseen records whose
// key and delay no longer matter. If no range is left, it returns an empty one that begins at End.
func (p *Partition) firstUnseen() span {
	for sorted.Map(&p.unseen.lasts).Len() > 0 {
		p.unseen.remove(math.MinInt64, max(p.start, p.logStart)-1)
		first, last, ok := sorted.Map(&p.unseen.lasts).Min()
		if !ok {
			break
		}
		switch r := p.runs.at(first); {
		case !p.mustSee(r):
			last = min(last, r.last)
			p.unblock(r)
			p.unseen.remove(first, last)
		case r.page == nil:
			return span{first, last}
		default:
			p.pageOutIfMany()
			p.at(first)
		}
	}
	return span{p.end, p.end - 1}
}

// mustSee reports whether the keys or delays of an unseen run still matter, so that it must be
// read.
func (p *Partition) mustSee(r *run) bool {
	if g := r.page; g != nil {
		return p.cfg.readsAll() && g.available() > 0 || p.cfg.Later && g.available() > g.held+g.tried
	}
	return p.cfg.readsAll() && (r.status == Available || r.status == Acquired) || p.cfg.Later && r.fresh()
}

// fresh reports whether a delay header can still apply to a run: the run is available, has never been delivered,
// and is not delayed yet. Redriven and rescheduled records are excluded, because an operator has chosen when they
// run.
func (r *run) fresh() bool {
	return r.available() && r.deliveries == 0 && !r.held() && !r.cause.isRescheduled() && !r.cause.redriven()
}

// See notes the keys and delays of the records in read, without delivering any. After that, Ready,
// Held and Blocked count these records correctly.
func (p *Partition) See(now time.Time, read Reading) {
	p.Tick(now)
	if read.From <= p.end {
		p.see(read)
		if p.advance(); p.turns != nil {
			p.listOffers(p.seenBelow())
		}
	}
}

// see applies the delays and keys in read to the unseen records, and finishes the offsets between
// its batches, which have nothing to deliver.
func (p *Partition) see(read Reading) {
	p.extend(read.To - 1)
	next := read.From
	for i := range read.Batches {
		b := &read.Batches[i]
		p.finishAvailable(next, b.First-1)
		for first := max(b.First, read.From); ; {
			s, ok := p.unseen.within(max(first, p.start), b.Last)
			if !ok || !p.cfg.ReadsRecords() {
				break
			}
			p.seeCycles(b.CameRound, s)
			p.seeTimes(b, s)
			p.seeUpdates(b.Updates, s)
			p.seeKeys(b, s)
			p.seeLanes(b, s)
			p.seeSizes(b.Sizes, s)
			p.seeExpiries(b.Expiries, s)
			first = s.last + 1
		}
		next = b.Last + 1
	}
	p.finishAvailable(next, read.To-1)
	if p.cfg.ReadsRecords() {
		p.unseen.remove(read.From, read.To-1)
	}
}

// seeTimes applies the delays that b lists for the records in s.
func (p *Partition) seeTimes(b *Read, s span) {
	if b.Unreadable != "" {
		p.refuse(s, b.Unreadable)
	}
	if !p.cfg.Later {
		return
	}
	now := p.wall(p.now)
	for i := 0; i < len(b.Later); i++ {
		l := &b.Later[i]
		if l.Offset < s.first || l.Offset > s.last {
			continue
		}
		if l.Invalid != "" && p.cfg.StrictDelays {
			p.refuse(span{l.Offset, l.Offset}, l.Invalid)
		}
		if !l.NotBefore.After(now) {
			continue
		}
		r := p.at(l.Offset)
		if !r.fresh() {
			continue
		}
		last := l.Offset
		for ; i+1 < len(b.Later) && b.Later[i+1].Offset == last+1 && last < min(r.last, s.last) && b.Later[i+1].NotBefore.Equal(l.NotBefore); i++ {
			last++
		}
		// Store the delay, so that the next leader need not read the record. The write is not
		// urgent: if it is lost, the record is read again.
		p.changeInMemory(l.Offset, last, func(r *run) { r.notBefore, r.round = l.NotBefore.UnixMilli(), p.round })
		p.markDirty(l.Offset, last)
	}
}

// refuse dead-letters records whose delay or key cannot be read. The records are delivered instead if the group
// has no dead-letter topic, because they would be lost. They are also delivered if they have come back through a
// redrive or a cycle of dead-letter queues.
func (p *Partition) refuse(s span, reason string) {
	for offset := s.first; offset <= s.last && p.cfg.DeadLetters; {
		r := p.at(offset)
		last := min(r.last, s.last)
		if r.fresh() && r.cause == NoCause {
			p.giveUp(offset, last, Unreadable, reason)
		}
		offset = last + 1
	}
}
