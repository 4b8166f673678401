package share

import (
	"cmp"
	"time"

	"github.com/tidwall/btree"

	"github.com/fanfold/fanfold/internal/queue/spill"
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
	StrictDelays  bool // a record whose delay cannot be read becomes a dead letter
	Paced         bool // whoever sets Limits.Most gives members no more than they can finish in time
	Ordered       bool // records with the same key are delivered in order, one at a time
	Committed     bool // whoever reads for Acquire leaves out transactions that are open or were aborted
	NoRenewal     bool // members may not extend their locks: share.renew.acknowledge.enable
	DeadLetters   bool // records that are given up become dead letters, and are kept until these are stored
	// Backoff returns how long a record is held back after that many of its deliveries have
	// failed. If it is nil, records are not held back.
	Backoff func(deliveries int) time.Duration
}

// Partition is what one share group has done with one partition. It is not safe
// for concurrent use.
type Partition struct {
	cfg   Config
	pages *spill.Store
	err   error // of reading a page

	born     time.Time     // instant 0
	now      instant       // the time of the last call
	wallZero int64         // instant 0 by the wall clock of that call, in Unix nanoseconds
	step     time.Duration // see StepClock

	start, end int64
	logStart   int64 // the log has no records below this offset
	runs       runs
	folded     int              // runs that are folded
	foldAt     int              // how many others there may be
	ready      btree.Set[int64] // first offsets of runs that have records which can be acquired
	locks      *timers
	delays     *timers
	owners     map[holder]*owner
	idle       *owner               // the last one that was left without records: mostly it is the next to acquire some
	counts     [Archiving + 1]int64 // records between start and end, by status
	held       int64                // available records that are held back
	blocked    int64                // others that wait for a record with the same key
	begun      begun

	round   uint64 // number of the round that gets the current changes, from 1 on
	writing uint64 // the round that is being stored; 0: none
	written uint64 // the last round that is stored
	stored  int64  // the stored value of start
	changed []span // in this round
	pending int    // changes in this round
	reasons int    // bytes of reasons in this round
	urgent  bool   // somebody waits for the changes of this round to be stored
	due     bool   // a record that was held back can be delivered when they are stored
	changes int    // how often something changed
	answers []any  // tokens that wait for this round
	waiting []any  // tokens that wait for the round that is being stored
	write   State  // kept to use its memory again

	unseen     spans  // records below end whose contents the group may need (see.go)
	order      *order // nil: records with one key are delivered in any order
	wasOrdered bool   // there has been an order, so records may be blocked

	counters Counters
	timedOut instant // when a lock last ran out; 0: none has with this lock time

	letters    btree.Map[int64, *run] // runs whose dead letters have numbers that are stored, by the first of these
	numbered   int                    // runs whose dead letters have numbers, stored or not
	aside      int64                  // records whose dead letters have none
	backlog    int64                  // from this offset on they get numbers when there is room; noBacklog: none do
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
	runs      map[*run]struct{}
	records   int64
	unrenewed int64 // records whose locks it has not extended
}

// New makes a partition from its stored state. Records between the batches of the state,
// and after them, are available.
func New(now time.Time, cfg Config, s State) *Partition {
	var stored Stored
	stored.Apply(s)
	return Restore(now, 0, cfg, &stored)
}

// Restore is New for a state that may have millions of batches. The partition shares the pages of
// the state, and does not read them yet. step is that of StepClock.
func Restore(now time.Time, step time.Duration, cfg Config, s *Stored) *Partition {
	p := &Partition{
		pages: s.Pages, born: now.Add(-1), step: step,
		start: s.start, stored: s.start, round: 1, foldAt: sizes.liveRuns,
		nextLetter: max(s.nextLetter, 1), producer: s.producer, backlog: noBacklog,
		owners: map[holder]*owner{}, locks: newTimers(), delays: newTimers(),
	}
	p.setClock(now)
	l := linker{p: p, next: s.start}
	s.leaves.Scan(func(_ int64, leaf *leaf) bool {
		if leaf.page != nil && leaf.page.active == 0 {
			l.page(leaf.page)
			return true
		}
		for _, b := range s.read(nil, leaf) {
			l.batch(b)
		}
		return true
	})
	l.flush()
	p.end, p.err = l.next, s.Err()
	if p.advance(); p.start != s.start {
		p.Begin()
	}
	p.SetConfig(cfg)
	return p
}

// failoverGrace is how long a stored lock lasts at least at a new leader. Its member could not extend
// it while there was none, and has to find the new one, which takes no less with a short lock time.
const failoverGrace = 10 * time.Second

// runOf returns the run of a stored batch.
func (p *Partition) runOf(b Batch) run {
	r := run{
		first: b.First, last: b.Last, status: b.Status, deliveries: b.Deliveries,
		letter: b.Letter, cause: b.Cause, reason: b.Reason, blocked: b.blocked,
	}
	switch {
	case b.Transaction.ID != "":
		r.status, r.owner = Acquired, p.knownOwner(holder{in: b.Transaction})
	case b.NotBefore.IsZero() || b.Status != Available:
	case b.Owner != "":
		r.status, r.owner, r.kept, r.renewed = Acquired, p.knownOwner(holder{member: b.Owner}), true, true
		r.lock = p.after(max(b.NotBefore.Sub(p.wall(p.now)), failoverGrace))
	default:
		r.notBefore = b.NotBefore.UnixMilli()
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
	before := p.cfg
	if cfg.LockDuration != before.LockDuration {
		p.timedOut = 0
	}
	if p.cfg = cfg; cfg.Ordered != before.Ordered {
		p.unseen.add(p.start, p.end-1)
	} else if cfg.Later && !before.Later {
		// That is decided now, because a record whose time has come looks as if it had none.
		for r := range overlapping(p.runs.at, p.start, p.end-1) {
			if p.mustSee(r) {
				p.unseen.add(r.first, r.last)
			}
		}
	}
	if !cfg.Ordered {
		p.order = nil
	} else if p.order == nil {
		p.order, p.wasOrdered = p.newOrder(), true
	}
}

// Err returns why the partition is broken, or nil: a page of its index could not be read. A broken
// partition delivers nothing and stores nothing. Throw it away, and restore it.
func (p *Partition) Err() error {
	if p.order != nil {
		return cmp.Or(p.err, p.order.lines.Err(), p.order.keys.Err())
	}
	return p.err
}

// Start returns the first record that the group has not finished with.
func (p *Partition) Start() int64 { return p.start }

// End returns the first record that nobody has looked at.
func (p *Partition) End() int64 { return p.end }

// StoredStart returns the stored value of Start. Records below it never come again,
// whatever happens.
func (p *Partition) StoredStart() int64 { return p.stored }

// Count returns how many records between Start and End have that status. All that are finished
// count as Acknowledged.
func (p *Partition) Count(s Status) int64 { return p.counts[s] }

// know adds records up to last at which nobody has looked yet.
func (p *Partition) know(last int64) {
	first := p.end
	if last < first {
		return
	}
	if p.cfg.needsContents() {
		p.unseen.add(first, last)
	}
	p.link(&run{first: first, last: last, status: Available})
	p.end = last + 1
	p.join(first, last)
}

// advance moves start past finished records.
func (p *Partition) advance() {
	for r := p.at(p.start); r != nil && r.status.finished(); r = p.at(p.start) {
		p.unlink(r)
		p.start = r.last + 1
	}
}

// finishAvailable finishes those records from first to last that are available, now or later.
func (p *Partition) finishAvailable(first, last int64) {
	if first > last {
		return
	}
	p.know(last)
	for offset := max(first, p.start); offset <= last; {
		r := p.runs.at(offset)
		switch g := r.page; {
		case g == nil:
		case g.available() == 0:
			offset = r.last + 1
			continue
		case g.archiving == 0 && r.first == offset && r.last <= last: // the page need not be read
			p.unindex(r)
			r.page = nil
			p.index(r)
		default:
			r = p.at(offset)
		}
		end := min(r.last, last)
		if r.status == Available {
			p.change(offset, end, (*run).finish)
		}
		offset = end + 1
	}
}

// LogStarts says that the log no longer has records below offset. If they are acquired,
// they end with their lock. If they wait for their dead letter, they stay.
func (p *Partition) LogStarts(offset int64) {
	if offset <= p.logStart {
		return
	}
	p.logStart = offset
	p.finishAvailable(p.start, offset-1)
	p.advance()
}
