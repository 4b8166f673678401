package share

import (
	"cmp"
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
)

// Config says how a share group treats the records of a partition. It may change at any
// time (SetConfig).
type Config struct {
	// KeepsResults says that workers should be asked for Options.Result, and that deaths are recorded.
	KeepsResults bool
	LockDuration time.Duration // how long a member has for a delivery: share.record.lock.duration.ms
	MaxRunning   time.Duration // how long a delivery may run, however often it is renewed (stop.go); 0: no limit
	// DeliveryLimit is how many deliveries of a record may fail before it is given up:
	// share.delivery.count.limit.
	DeliveryLimit int
	LimitAtTake   bool // such a record stays available, and is given up when it would be delivered again
	MaxAcquired   int  // how many records may be acquired at a time: share.partition.max.record.locks
	Paused        bool // nothing is delivered; earlier deliveries can be acknowledged
	Mirror        bool // the topic is a mirror, so deleted records may have been finished in the source cluster
	Later         bool // delay headers of records are honoured
	EndDelays     bool // delays that were read from headers earlier end too (end_delays.go); not with Later
	StrictDelays  bool // a record whose delay cannot be read becomes a dead letter
	Paced         bool // the caller sets Limits.Most to what a member can finish in time
	Ordered       bool // records with the same key are delivered in order, one at a time
	Priorities    bool // records with a higher priority are delivered first
	Fair          bool // keys take turns
	KeyLimits     bool // the caller may make the records of a key wait (held_keys.go)
	Committed     bool // the caller reads only committed records for Acquire
	NoRenewal     bool // members may not extend their locks: share.renew.acknowledge.enable
	DeadLetters   bool // records that are given up become dead letters, and are kept until these are stored
	Forwards      bool // dead letters go to a queue, as for a delay, so expiry and overflow do not count as deaths
	Routes        bool // dead letters go to an exchange, so the caller counts the deaths once it knows their routes
	// RecordsAttempts turns on histories (history.go) and isolation (isolation.go). Release 0.5 cannot read what they store.
	RecordsAttempts bool
	// Backoff returns how long a record is held back after that many of its deliveries have
	// failed. If it is nil, records are not held back.
	Backoff func(deliveries int) time.Duration
	// BehindAfter is after how many failed deliveries a record goes behind those that wait (behind.go).
	// With 0, or with Ordered, it keeps its place.
	BehindAfter int
	// ReplaceFor is how long the newer records of a key replace the waiting one (replace.go), or 0. It needs Ordered,
	// Committed and RecordsAttempts.
	ReplaceFor time.Duration
	// TrimFromMillis is the wall-clock time before which Trim does nothing, or 0.
	TrimFromMillis int64

	Expiry Expiry
	Length Length
	Limits limiter.Limits // the caller gets permits for Acquire
	Dedup  limiter.Dedup  // the caller finds duplicates: see DropDuplicates
}

// Partition is the delivery state of one share group in one partition: which records are available,
// locked or finished. It is not safe for concurrent use.
type Partition struct {
	// endings wait for the next TakeEndings, and storing for EndingsStored.
	endings, storing endings

	cfg   Config
	pages *spill.Store
	err   error // the first error from reading a page

	born     time.Time                     // instant 0
	now      instant                       // the time of the last call
	wallZero int64                         // the wall-clock time of instant 0 as of that call, in Unix nanoseconds
	step     time.Duration                 // see SetWallOffset
	stalls   func(time.Time) time.Duration // see FollowStalls
	stalled  time.Duration                 // its last result
	logEnd   func() int64                  // see FollowLogEnd

	start, end int64
	logStart   int64 // the log has no records below this offset
	runs       runs
	paged      int                              // how many runs are paged out
	pageOutAt  int                              // page out when that many runs are in memory
	ready      sorted.MapField[int64, struct{}] // first offsets of runs that have records which can be acquired
	locks      *timers
	delays     *timers
	owners     map[holder]*owner
	idle       *owner               // the last owner that ran out of records; kept for reuse, as it usually acquires next
	counts     [Archiving + 1]int64 // records between start and end, by status
	held       int64                // available records that are held back
	snoozed    int64                // those of them that a member has snoozed
	stopped    int64                // acquired records whose delivery is stopped
	retrying   int64                // delayed records that wait for a retry
	cutOff     int64                // acquired records whose push request was cut off (cut_off.go)
	blocked    int64                // available records that are not held back, but wait for an earlier one with their key, or for the end of the lap
	prolonged  map[int64]prolonged  // by offset

	round   uint64 // the round of writes that collects the current changes; the first is 1
	writing uint64 // the round that is being stored; 0: none
	written uint64 // the last round that is stored
	stored  int64  // the stored value of start
	changed []span // the offsets that changed in this round
	pending int    // changes in this round
	reasons int    // bytes of reasons in this round
	urgent  bool   // the changes of this round must be stored at once, for example to answer a member
	due     bool   // a delay has ended, and its record can be delivered once this round is stored
	changes int    // counts all changes, so that a call can tell whether it made one
	answers []any  // tokens that wait for this round
	waiting []any  // tokens that wait for the round that is being stored
	write   State  // the result of the last Flush; its memory is reused

	released uint64 // the round of the last release

	unseen     spans  // records below end whose key or delay may still have to be read (see.go)
	order      *order // nil: records with one key are delivered in any order
	wasOrdered bool   // ordering is or was on, so records may be blocked
	running    []span // records that were locked when their keys began to matter, or were moved ahead (see unseenRunning)
	turns      *turns // nil: records are delivered in the order of their offsets

	// These are for replacement (replace.go).
	waitingKeys     map[int64]waitingKey // by KeyOf; nil if no record is replaced
	mostWaitingKeys int                  // the largest size of that map
	readFirst       int64                // see ReadBeforeDelivering

	// These hold the records that are behind others (behind.go). With order, there are none.
	laps      map[uint8]*laps // by priority
	keyLaps   map[lane]*lap   // only in a fair group
	behind    spans           // the records of all laps
	delivered int64           // how many records have been acquired

	expiries    *expiries    // nil: no record expires
	length      *length      // nil: any number of records may wait
	runningKeys *runningKeys // nil without Config.KeyLimits
	unstarted   []Unstarted  // for the next TakeUnstarted

	historyBytes int64 // of all runs and pages
	historyLimit int64 // see LimitHistories

	counters Counters
	timedOut instant // when a lock last expired; 0: none has since LockDuration changed

	deadLetters    sorted.MapField[int64, *run] // dead letters that are ready to be written (their numbers are stored), by number
	numbered       int                          // runs whose dead letters have numbers, stored or not
	unnumbered     int64                        // dead letters without a number
	backlog        int64                        // the offset at which numberBacklog goes on, or noBacklog
	nextDeadLetter int64
	producer       Producer
}

// holder is a member of the group, or the transaction in which a member has acknowledged
// records.
type holder struct {
	member string
	in     Transaction
	// awaitsResult says that the deliveries have ended, and that their endings are being stored (endings.go).
	awaitsResult bool
}

// works reports whether the holder is a member that is still working on its records.
func (h *holder) works() bool { return h.in.ID == "" && !h.awaitsResult }

// owner is a holder with the records that it has acquired.
type owner struct {
	holder
	runs      map[*run]struct{}
	records   int64
	unrenewed int64 // records whose locks it has not extended
	service   service
	worker    Worker
	// For a transaction: the member that has acknowledged in it, and whether its session has ended since. This is not stored.
	acceptedBy string
	memberLeft bool
	looks      bool // see looks.go
	pushes     bool // see cut_off.go

	disconnected bool // see reconnect.go
}

// New makes a partition from its stored state. Records between the batches of the state,
// and after them, are available.
func New(now time.Time, cfg Config, s State) *Partition {
	var stored Stored
	stored.Apply(s)
	return Restore(now, 0, cfg, &stored)
}

// Restore is like New, for a state that may have millions of batches. The partition shares the
// pages of s, and reads them only when needed. For step, see SetWallOffset.
func Restore(now time.Time, step time.Duration, cfg Config, s *Stored) *Partition {
	p := &Partition{
		pages: s.Pages, born: now.Add(-1), step: step,
		start: s.start, stored: s.start, round: 1, pageOutAt: sizes.liveRuns,
		nextDeadLetter: max(s.nextDeadLetter, 1), producer: s.producer, backlog: noBacklog, historyLimit: math.MaxInt64,
		owners: map[holder]*owner{}, locks: newTimers(), delays: newTimers(),
	}
	p.setClock(now)
	l := linker{p: p, next: s.start}
	sorted.Map(&s.leaves).Scan(func(_ int64, leaf *leaf) bool {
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

// failoverGrace is the least time that a stored lock lasts on a new leader. The member could not
// renew the lock while there was no leader, and it needs time to find the new one, however short
// the group's lock duration is.
const failoverGrace = 10 * time.Second

// runOf returns the run of a stored batch.
func (p *Partition) runOf(b Batch) run {
	r := run{
		first: b.First, last: b.Last, status: b.Status, deliveries: b.Deliveries, interruptions: b.Interruptions,
		deadLetter: b.DeadLetter, cause: b.Cause, reason: b.Reason, blocked: b.blocked,
		history: b.History, losses: b.Losses,
	}
	switch {
	case b.Transaction.ID != "":
		r.status, r.owner = Acquired, p.knownOwner(holder{in: b.Transaction})
	case b.NotBefore.IsZero() || b.Status != Available:
	case b.Owner != "":
		r.status, r.owner, r.lockStored, r.renewed = Acquired, p.knownOwner(holder{member: b.Owner}), true, true
		r.lock = p.after(max(b.NotBefore.Sub(p.wall(p.now)), failoverGrace))
		r.stop = b.Stop
		r.began = p.after(-max(b.Ran, 0))
		r.waits = b.Ran < 0
		p.awaitRenewal(&r, failoverGrace)
	default:
		r.notBefore = b.NotBefore.UnixMilli()
		r.started = b.Attempt.StartedMillis
	}
	if r.owner != nil {
		r.owner.worker = b.Attempt.Worker
		r.started = b.Attempt.StartedMillis
		r.alone = b.Attempt.Alone
		r.shuttingDown = b.Attempt.ShuttingDown
	}
	return r
}

// knownOwner is like owner, but registers the owner at once. Restore needs that, because it creates
// several runs of one holder before any of them is indexed.
func (p *Partition) knownOwner(h holder) *owner {
	o := p.owner(h)
	p.owners[h] = o
	return o
}

// SetConfig changes how records are treated from now on. Current locks keep their end.
func (p *Partition) SetConfig(cfg Config) {
	before := p.cfg
	p.setMaxRunning(cfg.MaxRunning)
	if cfg.LockDuration != before.LockDuration {
		p.timedOut = 0
	}
	if cfg.Ordered || cfg.BehindAfter == 0 {
		p.endLaps()
	}
	if p.cfg = cfg; cfg.Ordered != before.Ordered {
		p.unseen.add(p.start, p.end-1)
	} else if cfg.Later && !before.Later {
		// Mark the records now. Later, a record whose delay has ended would look like one that was
		// never read.
		for r := range overlapping(p.runs.at, p.start, p.end-1) {
			if p.mustSee(r) {
				p.unseen.add(r.first, r.last)
			}
		}
	}
	if !cfg.Ordered {
		if p.inBatches() {
			p.restartTurns()
		}
		p.order = nil
	} else if p.order == nil {
		p.order, p.wasOrdered = p.newOrder(), true
	}
	p.configureReplacement(&before)
	p.configureTurns(&before)
	p.configureExpiry(&before)
	p.configureLength(before.Length)
	p.configureRunningKeys()
	if cfg.EndDelays && !before.EndDelays {
		p.endHeaderDelays()
	}
}

// Err returns the error if a page could not be read, or nil. After such an error the partition
// delivers and stores nothing. The caller must discard it and restore it.
func (p *Partition) Err() error {
	err := cmp.Or(p.err, p.length.err())
	if p.expiries != nil {
		err = cmp.Or(err, p.expiries.err)
	}
	if p.order != nil {
		err = cmp.Or(err, p.order.lines.Err(), p.order.keys.Err())
	}
	if p.turns != nil {
		err = cmp.Or(err, p.turns.err())
	}
	return err
}

// Start returns the first record that the group has not finished with.
func (p *Partition) Start() int64 { return p.start }

// End returns the first offset that the partition does not track yet. Records from there on have
// never been delivered.
func (p *Partition) End() int64 { return p.end }

// StoredStart returns the stored value of Start. No crash or change of the leader delivers the
// records below it again.
func (p *Partition) StoredStart() int64 { return p.stored }

// Count returns how many records between Start and End have that status. All that are finished
// count as Acknowledged.
func (p *Partition) Count(s Status) int64 { return p.counts[s] }

// extend moves End past last. The new records are available.
func (p *Partition) extend(last int64) {
	first := p.end
	if last < first {
		return
	}
	if p.cfg.ReadsRecords() {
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
	p.extend(last)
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

// LogStarts tells the partition that the log starts at offset now. Available records below it are
// dropped at once, and locked ones instead of a retry. Records that wait for their dead letter
// stay.
func (p *Partition) LogStarts(offset int64) {
	if offset <= p.logStart {
		return
	}
	p.logStart = offset
	first, last := p.start, offset-1
	before := p.Finished(first, last)
	p.finishAvailable(first, last)
	if !p.cfg.Mirror {
		p.counters.Deleted += p.Finished(first, last) - before
	}
	p.advance()
}
