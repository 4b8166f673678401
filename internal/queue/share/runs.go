package share

import (
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/sorted"
)

// run is a range of consecutive records in the same state. A paged run (page != nil) stands for the
// many runs in its page, and uses only first and last. The fields are ordered to avoid padding,
// because there can be many runs.
type run struct {
	first, last int64
	page        *page

	notBefore int64   // when an available run may be acquired, in Unix milliseconds; 0: now
	lock      instant // when the lock of an acquired run ends; 0: it has none
	since     instant // when it was acquired; 0: not known
	began     instant // when its running time began, unless it waits; it may be 0 or less
	cutOffAt  instant // when a pushed run is cut off unless it is renewed; 0 for all other runs
	fullLock  instant // the lock at the last Disconnect; 0 once the member has renewed it (reconnect.go)
	started   int64   // when the attempt of an acquired run started, in Unix milliseconds; 0: not known. For a new run, see storeDue
	// round is the round of writes that will store this state, or 0 if it is stored already.
	round      uint64
	deadLetter int64  // for Archiving: number of the first record's dead letter; 0: it has none yet
	owner      *owner // of an acquired run
	reason     string
	history    queuewire.PackedHistory
	deliveries int16
	status     Status
	cause      Cause
	stop       Stop
	waits      bool // the member will report when it starts the work, and has not yet
	lockStored bool // the lock is stored
	renewed    bool // the member has extended the lock
	blocked    bool // another record with the same key comes first, or it is in the lap (behind.go)
	expired    bool // it has expired while a member holds it

	lastLock      bool // it has run for too long, and renewOnce has extended its lock
	interruptions int8 // the part of deliveries that does not count for the delivery limit
	losses        int8 // how many workers in a row were lost while they had it (isolation.go)
	outlived      bool // its member was heard from after it had run for too long (noteSurvivors)
	alone         bool // see ExtendAlone
	notAlone      bool // see ExtendNotAlone; this is not stored
	shuttingDown  bool // see ExtendInShutdown
	cutOff        bool // see cut_off.go
}

func (r *run) size() int64 { return r.last - r.first + 1 }

// available reports whether the run is in memory and can be acquired, now or later.
func (r *run) available() bool { return r.page == nil && r.status == Available }

// held reports whether the run is held back for a later time.
func (r *run) held() bool { return r.notBefore != 0 }

// ready reports whether the run can be acquired.
func (r *run) ready() bool { return r.available() && r.round == 0 && !r.held() && !r.blocked }

// follows reports whether r continues the run before in the same state, so that one run can
// replace both.
func (r *run) follows(before *run) bool {
	if before.last+1 != r.first || r.status != before.status || r.round != before.round || r.page != nil || before.page != nil {
		return false
	}
	switch r.status {
	case Acquired:
		return false // each delivery has a lock of its own
	case Acknowledged:
		return true
	case Archiving:
		return r.hasPastOf(before) &&
			(r.deadLetter == 0 && before.deadLetter == 0 || before.deadLetter != 0 && r.deadLetter == before.deadLetter+before.size())
	}
	return r.hasPastOf(before) && r.notBefore == before.notBefore && r.started == before.started && r.blocked == before.blocked
}

// hasPastOf reports whether the earlier deliveries of two runs have left them in the same state.
func (r *run) hasPastOf(other *run) bool {
	return r.deliveries == other.deliveries && r.interruptions == other.interruptions && r.losses == other.losses &&
		r.cause == other.cause && r.reason == other.reason && r.history == other.history
}

// end sets the run's status, and clears its owner, lock and delay.
func (r *run) end(s Status) {
	r.lastLock = false
	r.status, r.owner, r.notBefore, r.lock, r.since, r.lockStored, r.renewed = s, nil, 0, 0, 0, false, false
	r.began, r.waits = 0, false
	r.stop = 0
	r.started = 0
	r.shuttingDown = false
	r.outlived = false
	r.alone = false
	r.notAlone = false
	r.cutOff = false
	r.cutOffAt = 0
	r.fullLock = 0
	r.cause &^= snoozed
	if r.expired = false; s != Available {
		r.blocked = false
	}
}

func (r *run) endDelay() { r.notBefore, r.cause = 0, r.cause&^(onHold|snoozed) }

// finish marks the run as finished. It clears the other fields, so that the run can merge with
// finished neighbours.
func (r *run) finish() { *r = run{first: r.first, last: r.last, round: r.round, status: Acknowledged} }

// runs holds all runs of a partition by their first offset, without gaps. Unlike Partition.at, its
// methods do not page runs in.
type runs struct {
	tree    sorted.MapField[int64, *run]
	recent  *run  // a cache: one change looks up the same run many times
	lookups int64 // calls of at
}

// at returns the run that contains offset, or nil.
func (s *runs) at(offset int64) *run {
	s.lookups++
	if r := s.recent; r != nil && r.first <= offset && offset <= r.last {
		return r
	}
	var found *run
	sorted.Map(&s.tree).Descend(offset, func(_ int64, r *run) bool {
		found = r
		return false
	})
	if found == nil || found.last < offset {
		return nil
	}
	s.recent = found
	return found
}

func (s *runs) put(r *run) {
	sorted.Map(&s.tree).Load(r.first, r)
	s.recent = r
}

func (s *runs) remove(r *run) {
	sorted.Map(&s.tree).Delete(r.first)
	s.recent = nil
}

// after returns the run after r, or nil.
func (s *runs) after(r *run) *run { return s.at(r.last + 1) }

// overlapping yields, in order, the runs that overlap the offsets from first to last. It looks them
// up with at. The loop body may change the run that it gets. If it moves the start of another run,
// it must leave the loop.
func overlapping(at func(int64) *run, first, last int64) func(yield func(*run) bool) {
	return func(yield func(*run) bool) {
		for offset := first; offset <= last; {
			r := at(offset)
			if r == nil {
				return
			}
			offset = r.last + 1
			if !yield(r) {
				return
			}
		}
	}
}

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

// index adds a run to all indexes. Call unindex before changing the run, because its fields are the
// keys. The btrees' Load is like Set, but faster for keys that come in ascending order.
func (p *Partition) index(r *run) {
	p.sum(r, 1)
	if r.ready() || r.page != nil && r.page.ready() {
		sorted.Map(&p.ready).Load(r.first, struct{}{})
	}
	if timers, t := p.timerOf(r); timers != nil {
		sorted.Tree(timers).Load(t)
	}
	if r.deadLetter != 0 && r.round == 0 {
		sorted.Map(&p.deadLetters).Set(r.deadLetter, r)
	}
	if r.owner != nil {
		if len(r.owner.runs) == 0 {
			p.owners[r.owner.holder] = r.owner
		}
		r.owner.runs[r] = struct{}{}
	}
}

// unindex removes a run from all indexes, so that its fields can be changed, except first.
func (p *Partition) unindex(r *run) {
	p.sum(r, -1)
	if r.ready() || r.page != nil && r.page.ready() {
		sorted.Map(&p.ready).Delete(r.first)
	}
	if timers, t := p.timerOf(r); timers != nil {
		sorted.Tree(timers).Delete(t)
	}
	if r.deadLetter != 0 && r.round == 0 {
		sorted.Map(&p.deadLetters).Delete(r.deadLetter)
	}
	if r.owner != nil {
		delete(r.owner.runs, r)
		if len(r.owner.runs) == 0 {
			delete(p.owners, r.owner.holder)
			p.idle = r.owner
		}
	}
}

// sum adds a run to the partition's totals if times is 1, and subtracts it if times is -1.
func (p *Partition) sum(r *run, times int64) {
	if g := r.page; g != nil {
		p.paged += int(times)
		p.counts[Available] += times * g.available()
		p.counts[Acknowledged] += times * g.finished
		p.counts[Archiving] += times * g.archiving
		p.unnumbered += times * g.archiving
		p.held += times * g.held
		p.snoozed += times * g.snoozed
		p.retrying += times * g.retrying
		p.blocked += times * g.blocked
		p.historyBytes += times * int64(g.historyBytes)
		return
	}
	p.historyBytes += times * int64(len(r.history))
	records := times * r.size()
	p.counts[r.status] += records
	switch {
	case r.status == Acquired:
		if r.stop != 0 {
			p.stopped += records
		}
		if r.cutOff {
			p.cutOff += records
		}
		if r.owner.records += records; !r.renewed {
			r.owner.unrenewed += records
		}
	case r.deadLetter != 0:
		p.numbered += int(times)
	case r.status == Archiving:
		p.unnumbered += records
	case r.held():
		p.held += records
		if r.isRetrying() {
			p.retrying += records
		}
		if r.cause.IsSnoozed() {
			p.snoozed += records
		}
	case r.blocked:
		p.blocked += records
	}
}

// split divides the run that contains offset, so that a run begins there.
func (p *Partition) split(offset int64) {
	if r := p.runs.at(offset); r == nil || r.first == offset {
		return
	}
	r := p.at(offset)
	if r.first == offset {
		return
	}
	p.unindex(r)
	rest := *r
	rest.first = offset
	if r.deadLetter != 0 {
		rest.deadLetter += offset - r.first
	}
	r.last = offset - 1
	p.index(r)
	p.link(&rest)
}

// changeInMemory calls the function to on the runs of the records from first to last, splitting and merging runs as
// needed. Unlike change, it causes no write.
func (p *Partition) changeInMemory(first, last int64, to func(r *run)) {
	p.split(first)
	p.split(last + 1)
	for r := range overlapping(p.at, first, last) {
		p.unindex(r)
		ready, status := r.ready(), r.status
		if to(r); !ready && r.ready() {
			p.offer(r.first, r.last)
		}
		if p.length != nil && r.status != status {
			p.length.moved(r, status)
		}
		p.noteLock(r, status)
		p.index(r)
	}
	p.join(first, last)
}

// change is like changeInMemory, and also adds the records to the next write, which becomes urgent.
func (p *Partition) change(first, last int64, to func(r *run)) {
	p.changeInMemory(first, last, func(r *run) {
		to(r)
		r.round = p.round
	})
	p.urgent = true
	p.markDirty(first, last)
}

// markDirty adds the records from first to last to the next write. The caller has set the round of
// their runs.
func (p *Partition) markDirty(first, last int64) {
	p.changes++
	p.pending++
	if n := len(p.changed); n > 0 && p.changed[n-1].last+1 == first {
		p.changed[n-1].last = last
	} else {
		p.changed = append(p.changed, span{first, last})
	}
}

// join merges consecutive runs that have the same state. It covers the offsets from first to last
// and the adjacent run on each side.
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
