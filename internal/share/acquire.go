package share

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Reading is what was read from the log for a member: everything from From up to To,
// without To. Offsets there that are in no batch have no record for the group. They were
// compacted away, or are no data.
type Reading struct {
	From, To int64
	Batches  []Read // in the order of their offsets
}

// Read is a record batch.
type Read struct {
	First, Last int64
	// Later has the records of the batch that are for a later time, in the order of their
	// offsets. It counts only until the records were delivered once.
	Later []Later
	// Keys has the records with a key, in the order of their offsets. It is needed if
	// records with the same key are delivered in order.
	Keys []Keyed
}

// Later is a record that must not be delivered before a time.
type Later struct {
	Offset    int64
	NotBefore time.Time
}

// Limits says how much one member takes at a time.
type Limits struct {
	MaxRecords int
	// Exact is Kafka's acquire mode record_limit: never more than MaxRecords. Otherwise
	// whole record batches are taken while there are fewer.
	Exact bool
	// BatchRecords is the smallest number of records in a Delivery, if more follow. A
	// Delivery then ends at the end of a record batch. Clients acknowledge a Delivery as
	// one.
	BatchRecords int
}

// Delivery is a range of neighbouring records that a member has acquired.
type Delivery struct {
	First, Last int64
	Deliveries  int16 // this one included
}

// Next returns where to read for a member. first is the first record that can be acquired,
// and more of them follow up to last. last is math.MaxInt64 if nobody has looked at them
// yet. ok is false if as many records are acquired as allowed, if the group is paused, or
// if too much is held back.
func (p *Partition) Next(now time.Time) (first, last int64, ok bool) {
	p.runTimers(now)
	if p.cfg.Paused || p.counts[Acquired] >= int64(p.cfg.MaxAcquired) {
		return 0, 0, false
	}
	first, found := p.ready.Min()
	if !found {
		if first, found = p.unseen.Min(); !found {
			first = p.end
		}
		return first, math.MaxInt64, p.ReadPast() < p.mostHeld
	}
	r := p.runs.at(first)
	for next := p.runs.after(r); next != nil && next.ready(); next = p.runs.after(r) {
		r = next
	}
	if r.last+1 == p.end {
		return first, math.MaxInt64, true
	}
	return first, r.last, true
}

// ReadPast returns how many runs the partition remembers because it has read past them.
func (p *Partition) ReadPast() int {
	n := max(0, p.timers.Len()-int(p.counts[Acquired]))
	if p.order != nil {
		n += p.order.waits
	}
	return n
}

// Runs returns how many runs of records the partition remembers.
func (p *Partition) Runs() int { return p.runs.tree.Len() }

// LimitHeld sets the largest number of such runs, instead of MostHeld.
func (p *Partition) LimitHeld(most int) { p.mostHeld = most }

// Acquire gives a member what it can have of the records that were read for it.
func (p *Partition) Acquire(now time.Time, member string, read Reading, l Limits) []Delivery {
	p.runTimers(now)
	if read.From > p.end {
		return nil // nobody has looked at the records between
	}
	a := acquisition{
		p: p, limits: l, now: p.instant(now), lock: p.instant(now.Add(p.cfg.LockDuration)),
		owner: p.owner(holder{member: member}), room: int64(p.cfg.MaxAcquired) - p.counts[Acquired],
	}
	next := read.From
	for _, b := range read.Batches {
		if a.full() {
			break
		}
		a.skip(next, b.First-1)
		a.batch(b)
		next = b.Last + 1
	}
	if !a.full() {
		a.skip(next, read.To-1)
	}
	p.advance()
	return a.out
}

func (p *Partition) owner(h holder) *owner {
	if o := p.owners[h]; o != nil {
		return o
	}
	if p.idle != nil && p.idle.holder == h {
		return p.idle
	}
	return &owner{holder: h, runs: map[*run]struct{}{}}
}

// acquisition is one call of Acquire.
type acquisition struct {
	p      *Partition
	limits Limits
	owner  *owner
	now    instant
	lock   instant // when the locks end
	room   int64   // how many more records all members may acquire

	taken int64
	alone bool // what was taken must be delivered alone
	out   []Delivery
	ended bool // the last delivery is large enough
}

func (a *acquisition) full() bool {
	return a.alone || a.room <= 0 || a.taken >= int64(a.limits.MaxRecords)
}

// more reports whether more of a record batch may be taken.
func (a *acquisition) more() bool {
	return !a.alone && a.room > 0 && (!a.limits.Exact || a.taken < int64(a.limits.MaxRecords))
}

// batch takes what is available in one record batch.
func (a *acquisition) batch(b Read) {
	for offset := max(b.First, a.p.start); offset <= b.Last && a.more(); {
		a.know(offset, b.Last)
		r := a.p.runs.at(offset)
		last := min(r.last, b.Last)
		if r.unseen {
			a.p.see(b.Keys, offset, last)
			continue
		}
		if !r.ready() {
			offset = last + 1
			continue
		}
		if r.deliveries == 0 {
			var held bool
			if last, held = a.postpone(b.Later, offset, last); held {
				offset = last + 1
				continue
			}
		}
		offset += a.take(r, offset, last)
	}
	if n := len(a.out); n > 0 && a.out[n-1].Last-a.out[n-1].First+1 >= int64(a.limits.BatchRecords) {
		a.ended = true
	}
}

// know adds records up to last to the partition, if nobody has looked at offset before. It
// adds only as many as may be acquired now.
func (a *acquisition) know(offset, last int64) {
	p := a.p
	if offset < p.end {
		return
	}
	last = min(last, offset+a.room-1)
	if a.limits.Exact {
		last = min(last, offset+int64(a.limits.MaxRecords)-a.taken-1)
	}
	p.know(last)
}

// skip finishes offsets that have no records.
func (a *acquisition) skip(first, last int64) {
	p := a.p
	first = max(first, p.start)
	p.know(last)
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		end := min(r.last, last)
		if r.ready() || r.unseen && r.status == Available && r.round == 0 {
			p.change(offset, end, func(r *run) { r.end(Archived) })
		}
		offset = end + 1
	}
}

// postpone looks for records from offset to last that are for a later time. If the record
// at offset is one, it is held back. Otherwise until says how far the records before the
// next such one go.
func (a *acquisition) postpone(later []Later, offset, last int64) (until int64, held bool) {
	i, _ := slices.BinarySearchFunc(later, offset, func(l Later, offset int64) int { return cmp.Compare(l.Offset, offset) })
	for _, l := range later[i:] {
		at := a.p.instant(l.NotBefore)
		switch {
		case l.Offset > last:
			return last, false
		case at <= a.now:
			continue
		case l.Offset > offset:
			return l.Offset - 1, false
		}
		a.p.postpone(offset, at)
		return offset, true
	}
	return last, false
}

// postpone holds back a record that was never delivered. That is stored, so that the next
// leader does not have to read the record to know it. Nobody waits for that: if it is lost,
// the record is read again.
func (p *Partition) postpone(offset int64, at instant) {
	urgent := p.urgent
	p.change(offset, offset, func(r *run) { r.at = at })
	p.urgent = urgent
}

// take acquires the records of r from first to last, as far as the limits allow.
func (a *acquisition) take(r *run, first, last int64) int64 {
	n := min(last-first+1, a.room)
	if a.limits.Exact {
		n = min(n, int64(a.limits.MaxRecords)-a.taken)
	}
	if most := a.p.isolated(r); most > 0 {
		a.alone = true
		if a.taken > 0 {
			return 0 // the next member that asks gets it
		}
		n = min(n, most)
	}
	last = first + n - 1
	count := min(r.deliveries+1, maxDeliveries)
	a.p.alter(first, last, func(r *run) {
		r.status, r.deliveries, r.owner, r.at, r.since = Acquired, count, a.owner, a.lock, a.now
	})
	a.taken += n
	a.p.counters.Delivered += n
	a.room -= n
	if k := len(a.out); k > 0 && !a.ended && a.out[k-1].Last+1 == first && a.out[k-1].Deliveries == count {
		a.out[k-1].Last = last
	} else {
		a.out = append(a.out, Delivery{first, last, count})
	}
	a.ended = false
	return n
}

// maxDeliveries is the highest delivery count. It is reached only in groups without a
// limit.
const maxDeliveries = math.MaxInt16

// isolated returns how many records of a run may be delivered together after earlier
// deliveries failed. So a record that kills its worker does not use up the deliveries of
// its neighbours. 0 means no limit.
func (p *Partition) isolated(r *run) int64 {
	limit := p.cfg.DeliveryLimit
	if limit <= 0 {
		return 0
	}
	if int(r.deliveries) == limit-1 && limit > 2 {
		return 1
	}
	threshold := max(2, (limit+1)/2)
	if over := int(r.deliveries) - threshold; over >= 0 {
		return max(1, r.size()>>min(over+1, 62))
	}
	return 0
}
