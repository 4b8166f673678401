package share

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// Reading describes the part of the log that was read for a member: the offsets from From up to,
// but not including, To. An offset in this range that is in no batch has nothing to deliver:
// compaction removed it, or it is a transaction marker or an aborted record.
type Reading struct {
	From, To int64
	Batches  []Read // in the order of their offsets
}

// batchOf returns the batch that has an offset, or nil.
func (r *Reading) batchOf(offset int64) *Read {
	i, _ := slices.BinarySearchFunc(r.Batches, offset, func(b Read, offset int64) int { return cmp.Compare(b.Last, offset) })
	if i == len(r.Batches) || r.Batches[i].First > offset {
		return nil
	}
	return &r.Batches[i]
}

// Read describes one record batch of a Reading.
type Read struct {
	First, Last int64

	// The caller fills the following fields only for records that Unseen returns.

	// Later lists the delayed records of the batch, by offset. A delay applies only to the first
	// delivery.
	Later []Later
	// Keys has the records with a key, in the order of their offsets.
	Keys []Keyed
	// Updates has those of Keys that take part in replacement, if the group has Config.ReplaceFor.
	Updates []Update
	// Copies has those of Keys that name an original, in the order of their offsets.
	Copies []Copy
	// Priorities has the records with a priority above 0, in the order of their offsets.
	Priorities []Prioritized
	// Expiries has the records that expire, in the order of their offsets.
	Expiries []Expiring
	// Sizes has all records, if the group limits the bytes that wait.
	Sizes []Sized
	// CameRound has the records that the group has given up before, and that have come back as dead
	// letters of other queues without a delivery on the way.
	CameRound []int64
	// Unreadable says why the records cannot be decoded. It is empty if they can.
	Unreadable string
}

// Reuse makes b describe other records, of which nothing is known yet. It keeps the memory of its
// lists.
func (b *Read) Reuse(first, last int64) {
	b.First, b.Last, b.Unreadable = first, last, ""
	b.Later = b.Later[:0]
	b.Keys = b.Keys[:0]
	b.Copies = b.Copies[:0]
	b.Updates = b.Updates[:0]
	b.Expiries = b.Expiries[:0]
	b.Sizes = b.Sizes[:0]
	b.CameRound = b.CameRound[:0]
	b.Priorities = b.Priorities[:0]
}

// Limits bounds what one call of Acquire gives to a member.
type Limits struct {
	MaxRecords int
	// Exact is Kafka's acquire mode record_limit: never more than MaxRecords. Otherwise whole
	// record batches are added until MaxRecords is reached or passed.
	Exact bool
	// Prefetches says that the member may take records long before it starts them (service.go).
	Prefetches bool
	// ReportsStarts says that the running time of the records begins when the member says so (Options.Ran).
	ReportsStarts bool
	// Worker describes the program behind the member.
	Worker Worker
	// Looks says that the member only looks at the records (looks.go).
	Looks bool
	// BatchRecords is the preferred size of a Delivery. A Delivery ends with the first record batch
	// that brings it to this size. Clients acknowledge a Delivery as a whole.
	BatchRecords int
	// Most is a hard limit on the number of records, even in the middle of a record batch. 0 means
	// no limit.
	Most int64
	// Lock is the lock duration of these records. 0 means Config.LockDuration.
	Lock time.Duration
	// SameKey lets a group with order by key deliver several records of one key together.
	// The deliveries are then listed key by key, and not by offset.
	SameKey bool
	// Find, if not nil, is asked for a seen record that is next, but not in the reading. It reports whether
	// the caller can deliver it, and the records up to last. Otherwise a fetch ends at such a record.
	Find func(offset int64) (last int64, ok bool)
	// ReadOn, if not nil, is asked for more of the log when no seen record is left, and the fetch is not full. It
	// returns unseen records from first on, and at most up to last. They are delivered only through Find.
	ReadOn func(first, last int64) (read Reading, ok bool)
	// Admit, if not nil, is asked before n records with one key are acquired in a group with
	// Config.KeyLimits. As many are acquired as it returns. If that is 0, the key is held (HoldKey).
	// If it is negative, no more records are acquired.
	Admit func(key uint64, n int64) int64
}

// Delivery is a range of neighbouring records that a member has acquired.
type Delivery struct {
	First, Last int64
	Deliveries  int16 // the delivery count, including this delivery
	Uncounted   int8  // the part of Deliveries that does not count towards the delivery limit
	Losses      int8  // of a suspect, which the worker must run alone (isolation.go); 0 for all other records
}

// continues reports whether d can be joined to the delivery before it.
func (d *Delivery) continues(before *Delivery) bool {
	return before.Last+1 == d.First && before.Deliveries == d.Deliveries && before.Uncounted == d.Uncounted && before.Losses == 0 && d.Losses == 0
}

// Next returns the offsets that the caller should read from the log for Acquire. first is the first
// record that can be acquired, and last ends the range of such records. last is math.MaxInt64 if
// the range goes on beyond End. ok is false if Config.MaxAcquired is reached, if the group is
// paused, or if too many changes wait to be stored.
func (p *Partition) Next(now time.Time) (first, last int64, ok bool) {
	p.Tick(now)
	if p.cfg.Paused || p.counts[Acquired] >= int64(p.cfg.MaxAcquired) || p.Full() {
		return 0, 0, false
	}
	if len(p.laps) > 0 {
		p.advanceLaps()
	}
	if p.turns != nil {
		if _, s, ok := p.nextTurn(); ok {
			return s.first, math.MaxInt64, p.Err() == nil
		}
		return p.NextUnseen()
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
		first, _, ok := sorted.Map(&p.ready).Min()
		if !ok {
			return nil
		}
		r := p.runs.at(first)
		if r.page == nil {
			return r
		}
		p.pageIn(r, firstReadyRecord)
	}
}

func (p *Partition) hasReadyBefore(offset int64) bool {
	r := p.firstReady()
	return r != nil && r.first < offset
}

// Acquire locks the available records of read for a member, up to the limits, and returns them.
func (p *Partition) Acquire(now time.Time, member string, read Reading, l Limits) []Delivery {
	p.Tick(now)
	if read.From > p.end {
		return nil // this would skip the records from End to read.From
	}
	a := acquisition{
		p: p, read: read, limits: l, seen: math.MaxInt64,
		owner: p.owner(holder{member: member}), room: int64(p.cfg.MaxAcquired) - p.counts[Acquired],
	}
	a.owner.worker = l.Worker
	if l.Looks {
		a.owner.looks = true
		a.limits.Lock = lookLock
	}
	if l.Most > 0 {
		a.room = min(a.room, l.Most)
	}
	if l.SameKey {
		p.BeginBatches()
	}
	if p.cfg.ReadsRecords() {
		wasReadingFirst := p.readFirst > 0
		p.see(read)
		a.seen = p.seenBelow()
		if wasReadingFirst && p.turns == nil && p.hasReadyBefore(read.From) { // these records were only read, and it is not their turn
			a.seen = p.start
		}
	}
	if p.turns != nil {
		a.inTurns()
	} else {
		a.byOffset()
	}
	if p.turns != nil && (!l.SameKey || p.order == nil) {
		a.sort()
	}
	if p.advance(); p.Err() != nil {
		return nil
	}
	return a.out
}

// owner returns the owner for h. A new one enters p.owners only when index gives it a run.
func (p *Partition) owner(h holder) *owner {
	if o := p.owners[h]; o != nil {
		return o
	}
	if p.idle != nil && p.idle.holder == h {
		return p.idle
	}
	return &owner{holder: h, runs: map[*run]struct{}{}, service: newService(h.member), pushes: isPushLease(h.member)}
}

// acquisition holds the progress of one call of Acquire.
type acquisition struct {
	p      *Partition
	read   Reading
	limits Limits
	owner  *owner
	seen   int64 // records from this offset on must not be taken
	room   int64 // how many more records may be acquired

	taken int64
	alone bool // a record that failed before was taken, so no others are added (see mostTogether)
	out   []Delivery
	ended bool // the last Delivery has reached Limits.BatchRecords
}

func (a *acquisition) full() bool {
	return a.alone || a.room <= 0 || a.taken >= int64(a.limits.MaxRecords)
}

// more reports whether more of a record batch may be taken.
func (a *acquisition) more() bool {
	return !a.alone && a.room > 0 && (!a.limits.Exact || a.taken < int64(a.limits.MaxRecords))
}

// readable reports whether the caller can deliver the records from offset to last.
func (a *acquisition) readable(offset int64) (last int64, ok bool) {
	if b := a.read.batchOf(offset); b != nil {
		return b.Last, true
	}
	if a.limits.Find == nil {
		return 0, false
	}
	return a.limits.Find(offset)
}

// byOffset acquires records in the order of their offsets.
func (a *acquisition) byOffset() {
	next := a.read.From
	for i := 0; i < len(a.read.Batches) && !a.full(); i++ {
		b := &a.read.Batches[i]
		a.p.finishAvailable(next, b.First-1)
		a.batch(b)
		next = b.Last + 1
	}
	if !a.full() {
		a.p.finishAvailable(next, a.read.To-1)
		a.beyondReading()
	}
}

// beyondReading fills the fetch with later records. The ready ones may be far apart, for example if they are retries, or
// if delayed or blocked records lie between them.
func (a *acquisition) beyondReading() {
	p := a.p
	for next := a.read.To; a.limits.Find != nil && !a.full(); {
		r := p.firstReady()
		if r == nil || r.first >= p.seenBelow() {
			if !a.readOn() {
				return
			}
			continue
		}
		first := r.first
		if first < next { // the deliveries must ascend
			return
		}
		last, ok := a.limits.Find(first)
		if !ok {
			return
		}
		a.batch(&Read{First: first, Last: last})
		next = last + 1
	}
}

// readOn sees the next unseen records, and reports whether there were any.
func (a *acquisition) readOn() bool {
	first, last, ok := a.p.NextUnseen()
	if !ok || a.limits.ReadOn == nil {
		return false
	}
	read, ok := a.limits.ReadOn(first, last)
	if !ok {
		return false
	}
	a.p.see(read)
	if a.p.cfg.ReadsRecords() {
		a.seen = a.p.seenBelow()
	}
	return true
}

// sort puts the deliveries into the order of their offsets, and joins neighbours.
func (a *acquisition) sort() {
	slices.SortFunc(a.out, func(d, e Delivery) int { return cmp.Compare(d.First, e.First) })
	joined := a.out[:0]
	for _, d := range a.out {
		if n := len(joined) - 1; n >= 0 && d.continues(&joined[n]) && d.First-joined[n].First < int64(a.limits.BatchRecords) {
			joined[n].Last = d.Last
		} else {
			joined = append(joined, d)
		}
	}
	a.out = joined
}

// batch takes what is available in one record batch.
func (a *acquisition) batch(b *Read) {
	for offset, end := max(b.First, a.p.start), min(b.Last, a.seen-1); offset <= end && a.more(); {
		a.extend(offset, end)
		r := a.p.runs.at(offset)
		if r.page != nil && r.page.ready() {
			if r.first == offset {
				a.p.pageIn(r, firstReadyRecord)
			} else {
				a.p.pageIn(r, offset)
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

// extend starts to track the records from offset to last, if offset is not below End. It adds only
// as many as may be acquired now.
func (a *acquisition) extend(offset, last int64) {
	p := a.p
	if offset < p.end {
		return
	}
	last = min(last, offset+a.room-1)
	if a.limits.Exact {
		last = min(last, offset+int64(a.limits.MaxRecords)-a.taken-1)
	}
	p.extend(last)
}

// take acquires the records of r from first to last, as far as the limits allow, and returns how
// many of them it has dealt with.
func (a *acquisition) take(r *run, first, last int64) int64 {
	if a.p.cfg.LimitAtTake && a.p.usedUp(r) {
		a.p.giveUp(first, last, DeliveryLimitReached, r.reason)
		return last - first + 1
	}
	if a.limits.SameKey && a.p.order != nil {
		return a.takeKey(r, first)
	}
	return a.lock(r, first, last)
}

// lock is take without regard to keys.
func (a *acquisition) lock(r *run, first, last int64) int64 {
	n := min(last-first+1, a.room)
	if a.limits.Exact {
		n = min(n, int64(a.limits.MaxRecords)-a.taken)
	}
	most := a.p.mostTogether(r, &a.owner.worker)
	if most > 0 && a.taken > 0 {
		a.alone = true
		return 0 // leave it for the next fetch, which gets it alone
	}
	if n = a.admit(first, min(n, cmp.Or(most, n))); n == 0 {
		return 0
	}
	a.alone = most > 0
	last = first + n - 1
	count := min(r.deliveries, maxDeliveries-1) + 1
	d := Delivery{First: first, Last: last, Deliveries: count, Uncounted: r.interruptions}
	if a.p.isSuspect(r, &a.owner.worker) {
		d.Losses = r.losses
	}
	a.owner.beginService(a.p.now, first, a.limits.Prefetches)
	a.p.changeInMemory(first, last, func(r *run) {
		r.status, r.deliveries, r.owner, r.lock, r.since = Acquired, count, a.owner, a.p.after(cmp.Or(a.limits.Lock, a.p.cfg.LockDuration)), a.p.now
		a.p.awaitRenewal(r, CutOffAfter)
		r.began = a.p.now
		r.started = a.p.wall(a.p.now).UnixMilli()
		r.waits = (a.limits.ReportsStarts || d.Losses > 0) && !a.p.cfg.NoRenewal // only a renewal can report the start
	})
	a.taken += n
	a.p.counters.Delivered += n
	a.p.delivered += n
	a.room -= n
	if k := len(a.out); k > 0 && !a.ended && d.continues(&a.out[k-1]) {
		a.out[k-1].Last = last
	} else {
		a.out = append(a.out, d)
	}
	a.ended = false
	return n
}

// maxDeliveries is the highest delivery count. It is reached only in groups without a
// limit.
const maxDeliveries = math.MaxInt16
