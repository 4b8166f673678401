package share

import (
	"iter"
	"slices"
	"time"

	"github.com/tidwall/btree"
)

// Config says how a share group treats the records of a partition. It may change at any
// time (SetConfig).
type Config struct {
	LockDuration time.Duration // how long a member has for a delivery: share.record.lock.duration.ms
	// DeliveryLimit is how many deliveries of a record may fail before it is given up:
	// share.delivery.count.limit.
	DeliveryLimit int
	MaxAcquired   int  // how many records may be acquired at a time: share.partition.max.record.locks
	Paused        bool // nothing is delivered; earlier deliveries can be acknowledged
	Later         bool // records may be for a later time
	Ordered       bool // records with the same key are delivered in order, one at a time
	Committed     bool // whoever reads for Acquire leaves out transactions that are open or were aborted
	NoRenewal     bool // members may not extend their locks: share.renew.acknowledge.enable
	DeadLetters   bool // records that are given up become dead letters, and are kept until these are stored
	// Backoff returns how long a record is held back after that many of its deliveries have
	// failed. If it is nil, records are not held back.
	Backoff func(deliveries int) time.Duration
}

// MostHeld is how many runs of records a partition can read past at a time, because they
// are for a later time or wait for others with their key. Each takes memory. If there are
// more, the records after them wait.
const MostHeld = 250_000

// Partition is what one share group has done with one partition. It is not safe
// for concurrent use.
type Partition struct {
	cfg  Config
	born time.Time

	start, end int64
	logStart   int64 // the log has no records below this offset
	runs       runs
	ready      btree.Set[int64] // first offsets of runs that can be acquired
	timers     *btree.BTreeG[timer]
	owners     map[holder]*owner
	idle       *owner              // the last one that was left without records: mostly it is the next to acquire some
	counts     [Archived + 1]int64 // records between start and end, by status
	held       int64               // available records that are held back
	begun      begun
	mostHeld   int // see LimitHeld

	round   uint64 // number of the round that gets the current changes, from 1 on
	writing uint64 // the round that is being stored; 0: none
	stored  int64  // the stored value of start
	changed []span // in this round
	urgent  bool   // somebody waits for the changes of this round to be stored
	due     bool   // a record that was held back can be delivered when they are stored
	changes int    // how often something changed
	answers []any  // tokens that wait for this round
	waiting []any  // tokens that wait for the round that is being stored
	write   State  // kept to use its memory again

	order  *order           // nil: records with one key are delivered in any order
	unseen btree.Set[int64] // first offsets of runs that are unseen

	counters Counters

	letters    btree.Map[int64, *run] // runs that wait for their dead letters, by the number of the first letter, without those that are set aside
	aside      int64                  // records whose letters are set aside
	nextLetter int64
	producer   Producer
}

// holder is a member of the group, or the transaction in which a member has acknowledged
// records.
type holder struct {
	member string
	in     Transaction
}

// owner has acquired records.
type owner struct {
	holder
	runs map[*run]struct{}
}

type span struct{ first, last int64 }

// instant is a time in nanoseconds since this partition was made, by the monotonic clock if
// there is one. 0 means no time.
type instant int64

// timer says when something happens to the run that begins at first.
type timer struct {
	at    instant
	first int64
}

// New makes a partition from its stored state. Records between the batches of the state,
// and after them, are available.
func New(now time.Time, cfg Config, s State) *Partition {
	return newPartition(now, cfg, s, slices.Values(s.Batches))
}

// Restore is New for a state that may have hundreds of thousands of batches.
func Restore(now time.Time, cfg Config, s *Stored) *Partition {
	return newPartition(now, cfg, State{Start: s.start, NextLetter: s.nextLetter, Producer: s.producer}, s.Batches)
}

func newPartition(now time.Time, cfg Config, s State, batches iter.Seq[Batch]) *Partition {
	p := &Partition{
		cfg: cfg, born: now.Add(-1), start: s.Start, end: s.Start, stored: s.Start, round: 1, mostHeld: MostHeld,
		nextLetter: max(s.NextLetter, 1), producer: s.Producer,
		owners: map[holder]*owner{},
		timers: btree.NewBTreeGOptions(func(a, b timer) bool {
			return a.at < b.at || a.at == b.at && a.first < b.first
		}, btree.Options{NoLocks: true}),
	}
	p.restore(batches)
	if p.advance(); p.start != s.Start {
		p.Begin()
	}
	p.setOrdered(cfg.Ordered)
	return p
}

// restore adds the runs of the stored batches. There can be hundreds of thousands, and the
// first record waits for them. So neighbours are merged before they are in any index.
func (p *Partition) restore(batches iter.Seq[Batch]) {
	var last *run
	var some []run // allocated together
	add := func(r run) {
		p.end = r.last + 1
		if last != nil && r.follows(last) {
			last.last = r.last
			return
		}
		if last != nil {
			p.link(last)
		}
		if len(some) == cap(some) {
			some = make([]run, 0, min(2*cap(some)+1, 64))
		}
		some = append(some, r)
		last = &some[len(some)-1]
	}
	for b := range batches {
		if b.Last < p.end {
			continue
		}
		if b.First > p.end {
			add(run{first: p.end, last: b.First - 1, status: Available})
		}
		add(p.restored(b.from(p.end)))
	}
	if last != nil {
		p.link(last)
	}
}

func (p *Partition) restored(b Batch) run {
	r := run{
		first: b.First, last: b.Last, status: b.Status, deliveries: b.Deliveries,
		letter: b.Letter, cause: b.Cause, reason: b.Reason,
	}
	if !b.NotBefore.IsZero() && b.Status == Available {
		r.at = p.instant(b.NotBefore)
		if b.Owner != "" {
			r.status, r.owner, r.kept = Acquired, p.knownOwner(holder{member: b.Owner}), true
		}
	}
	if b.Transaction.ID != "" {
		r.status, r.owner = Acquired, p.knownOwner(holder{in: b.Transaction})
	}
	return r
}

// knownOwner returns an owner before what it has is in the indexes, so that neighbouring runs get
// the same one.
func (p *Partition) knownOwner(h holder) *owner {
	o := p.owner(h)
	p.owners[h] = o
	return o
}

// SetConfig changes how records are treated from now on. Current locks keep their end.
func (p *Partition) SetConfig(cfg Config) {
	p.cfg = cfg
	p.setOrdered(cfg.Ordered)
}

// Start returns the first record that the group has not finished with.
func (p *Partition) Start() int64 { return p.start }

// End returns the first record that nobody has looked at.
func (p *Partition) End() int64 { return p.end }

// StoredStart returns the stored value of Start. Records below it never come again,
// whatever happens.
func (p *Partition) StoredStart() int64 { return p.stored }

// Count returns how many records between Start and End have that status.
func (p *Partition) Count(s Status) int64 { return p.counts[s] }

func (p *Partition) instant(t time.Time) instant { return max(1, instant(t.Sub(p.born))) }

func (p *Partition) time(at instant) time.Time { return p.born.Add(time.Duration(at)) }

// link adds a new run.
func (p *Partition) link(r *run) {
	p.runs.put(r)
	p.index(r)
}

// unlink removes a run.
func (p *Partition) unlink(r *run) {
	p.runs.remove(r)
	p.unindex(r)
}

// index adds a run to all indexes. While a run is in them, it must not be changed. Load is the
// btrees' way to add what mostly comes at the end.
func (p *Partition) index(r *run) {
	p.counts[r.status] += r.size()
	if r.ready() {
		p.ready.Load(r.first)
	}
	if r.held() {
		p.held += r.size()
	}
	p.begun.add(r, 1)
	if r.unseen {
		p.unseen.Insert(r.first)
	}
	if r.at != 0 {
		p.timers.Load(timer{r.at, r.first})
	}
	if r.aside() {
		p.aside += r.size()
	}
	if r.letter != 0 && r.round == 0 {
		p.letters.Set(r.letter, r)
	}
	if r.owner != nil {
		if len(r.owner.runs) == 0 {
			p.owners[r.owner.holder] = r.owner
		}
		r.owner.runs[r] = struct{}{}
	}
}

// unindex removes a run from all indexes, so that all but its first offset can be changed.
func (p *Partition) unindex(r *run) {
	p.counts[r.status] -= r.size()
	if r.ready() {
		p.ready.Delete(r.first)
	}
	if r.held() {
		p.held -= r.size()
	}
	p.begun.add(r, -1)
	if r.unseen {
		p.unseen.Delete(r.first)
	}
	if r.at != 0 {
		p.timers.Delete(timer{r.at, r.first})
	}
	if r.aside() {
		p.aside -= r.size()
	}
	if r.letter != 0 && r.round == 0 {
		p.letters.Delete(r.letter)
	}
	if r.owner != nil {
		delete(r.owner.runs, r)
		if len(r.owner.runs) == 0 {
			delete(p.owners, r.owner.holder)
			p.idle = r.owner
		}
	}
}

// split divides the run that has offset, so that a run begins there.
func (p *Partition) split(offset int64) {
	r := p.runs.at(offset)
	if r == nil || r.first == offset {
		return
	}
	p.unindex(r)
	rest := *r
	rest.first = offset
	if r.letter != 0 {
		rest.letter += offset - r.first
	}
	r.last = offset - 1
	p.index(r)
	p.link(&rest)
}

// alter changes the records from first to last.
func (p *Partition) alter(first, last int64, to func(r *run)) {
	p.split(first)
	p.split(last + 1)
	for r := range p.runs.overlapping(first, last) {
		p.unindex(r)
		to(r)
		p.index(r)
	}
	p.join(first, last)
}

// change changes the records from first to last, and includes them in the next write.
func (p *Partition) change(first, last int64, to func(r *run)) {
	p.alter(first, last, func(r *run) {
		to(r)
		r.round = p.round
	})
	p.changes++
	p.urgent = true
	if n := len(p.changed); n > 0 && p.changed[n-1].last+1 == first {
		p.changed[n-1].last = last
	} else {
		p.changed = append(p.changed, span{first, last})
	}
}

// join merges neighbouring runs with the same state, from first to last and one more on
// both sides.
func (p *Partition) join(first, last int64) {
	r := p.runs.at(max(first-1, p.start))
	for r != nil && r.first <= last {
		next := p.runs.after(r)
		if next == nil || !next.follows(r) {
			r = next
			continue
		}
		p.unindex(r)
		p.unlink(next)
		r.last = next.last
		p.index(r)
	}
}

// know adds records up to last at which nobody has looked yet.
func (p *Partition) know(last int64) {
	first := p.end
	if last < first {
		return
	}
	p.link(&run{first: first, last: last, status: Available, unseen: p.order != nil})
	p.end = last + 1
	p.join(first, last)
}

// advance moves start past finished records.
func (p *Partition) advance() {
	for r := p.runs.first(); r != nil && r.status.finished(); r = p.runs.first() {
		p.unlink(r)
		p.start = r.last + 1
	}
}

// LogStarts says that the log no longer has records below offset. If they are acquired,
// they end with their lock. If they wait for their dead letter, they stay.
func (p *Partition) LogStarts(offset int64) {
	if offset <= p.logStart {
		return
	}
	p.logStart = offset
	p.know(offset - 1)
	for at := p.start; at < offset; {
		r := p.runs.at(at)
		at = min(r.last, offset-1) + 1
		if r.status == Available {
			p.change(r.first, at-1, func(r *run) { r.end(Archived) })
		} else if r.unseen {
			p.alter(r.first, at-1, func(r *run) { r.unseen = false }) // their keys can no longer be read
		}
	}
	p.advance()
}
