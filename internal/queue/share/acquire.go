package share

import (
	"cmp"
	"math"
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

	// What follows is needed if Unseen says so.

	// Later has the records of the batch that are for a later time, in the order of their
	// offsets. It counts only until the records were delivered once.
	Later []Later
	// Keys has the records with a key, in the order of their offsets.
	Keys []Keyed
	// Unreadable says why the records cannot be decoded. It is empty if they can.
	Unreadable string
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
	// Most is a limit that also holds within a record batch. 0 means none.
	Most int64
	// Lock is how long the records are the member's. 0 means the group's lock time.
	Lock time.Duration
}

// Delivery is a range of neighbouring records that a member has acquired.
type Delivery struct {
	First, Last int64
	Deliveries  int16 // this one included
}

// Next returns where to read for a member. first is the first record that can be acquired,
// and more of them follow up to last. last is math.MaxInt64 if nobody has looked at them
// yet. ok is false if as many records are acquired as allowed, if the group is paused, or
// if too many changes wait to be stored.
func (p *Partition) Next(now time.Time) (first, last int64, ok bool) {
	p.Tick(now)
	if p.cfg.Paused || p.counts[Acquired] >= int64(p.cfg.MaxAcquired) || p.Full() {
		return 0, 0, false
	}
	seen := p.seenBelow()
	r := p.firstReady()
	if r == nil || r.first >= seen {
		return p.NextUnseen()
	}
	first = r.first
	for next := p.runs.after(r); next != nil && next.ready(); next = p.runs.after(r) {
		r = next
	}
	if r.last+1 == p.end {
		return first, math.MaxInt64, p.Err() == nil
	}
	return first, r.last, p.Err() == nil
}

// firstReady returns the first run that can be acquired, or nil.
func (p *Partition) firstReady() *run {
	for {
		first, ok := p.ready.Min()
		if !ok {
			return nil
		}
		r := p.runs.at(first)
		if r.page == nil {
			return r
		}
		p.unfold(r, firstReadyRecord)
	}
}

// Acquire gives a member what it can have of the records that were read for it.
func (p *Partition) Acquire(now time.Time, member string, read Reading, l Limits) []Delivery {
	p.Tick(now)
	if read.From > p.end {
		return nil // nobody has looked at the records between
	}
	a := acquisition{
		p: p, limits: l, seen: math.MaxInt64,
		owner: p.owner(holder{member: member}), room: int64(p.cfg.MaxAcquired) - p.counts[Acquired],
	}
	if l.Most > 0 {
		a.room = min(a.room, l.Most)
	}
	if p.cfg.needsContents() {
		p.see(read)
		a.seen = p.seenBelow()
	}
	next := read.From
	for i := 0; i < len(read.Batches) && !a.full(); i++ {
		b := &read.Batches[i]
		p.finishAvailable(next, b.First-1)
		a.batch(b)
		next = b.Last + 1
	}
	if !a.full() {
		p.finishAvailable(next, read.To-1)
	}
	if p.advance(); p.Err() != nil {
		return nil
	}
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
	seen   int64 // records from this offset on must not be taken
	room   int64 // how many more records may be acquired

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
func (a *acquisition) batch(b *Read) {
	for offset, end := max(b.First, a.p.start), min(b.Last, a.seen-1); offset <= end && a.more(); {
		a.know(offset, end)
		r := a.p.runs.at(offset)
		if r.page != nil && r.page.ready() {
			if r.first == offset {
				a.p.unfold(r, firstReadyRecord)
			} else {
				a.p.unfold(r, offset)
			}
			continue
		}
		if last := min(r.last, end); r.ready() {
			offset += a.take(r, offset, last)
		} else {
			offset = last + 1
		}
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
	count := min(r.deliveries, maxDeliveries-1) + 1
	a.p.alter(first, last, func(r *run) {
		r.status, r.deliveries, r.owner, r.lock, r.since = Acquired, count, a.owner, a.p.after(cmp.Or(a.limits.Lock, a.p.cfg.LockDuration)), a.p.now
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
