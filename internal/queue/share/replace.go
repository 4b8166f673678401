package share

import (
	"maps"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// With Config.ReplaceFor, a new record replaces the earlier record with the same key, if that record has not
// started. Once a key has been due for ReplaceFor, its waiting record is kept, and newer records replace only each
// other until the kept record starts. So at most two unstarted records of a key are waiting.
//
// Only the result is stored: a replaced record is finished. A new leader reads the unfinished records again, and delivers
// nothing until it has done so (ReadBeforeDelivering). It then repeats every replacement that a crash has lost, because
// the wait is measured between the records' timestamps, and can only seem shorter without the finished records.
// A delayed record also stores when its key was first due (storeDue). Otherwise each new leader would begin the delay
// anew, and a key with a long one might never run.

// Update is a record that can replace an earlier one with its key, and can be replaced by a later one.
type Update struct {
	Keyed
	// Check is a second, independent hash of the key. Key alone is too short to justify removing a job.
	Check uint64
	// Published is the record's timestamp, in Unix milliseconds.
	Published int64
	// Due is when its delay ends, or 0 if it has none.
	Due int64
}

// overtakes reports whether an earlier record with the given due time could not run before u anyway. Keeping that
// record would only delay u.
func (u *Update) overtakes(due int64) bool { return due > u.Published && due >= u.Due }

// waitingKey describes the records of a key that had not started when they were seen.
type waitingKey struct {
	check uint64
	// newest is the offset of the record that the next update replaces.
	newest int64
	// kept is the offset of the last record that was exempted from replacement, or noRecord.
	kept int64
	// newestDue and keptDue are the Update.Due of newest and kept.
	newestDue, keptDue int64
	// published is the earliest timestamp of newest and the records that it has replaced, and due is the earliest time
	// at which one of them could have run.
	published, due int64
	// dueHere is due on this leader's clock. It limits the wait even if a producer's timestamps do not advance.
	dueHere instant
}

const noRecord = -1

// configureReplacement starts or stops replacing records. A longer limit also applies to the records that were kept.
func (p *Partition) configureReplacement(before *Config) {
	switch {
	case p.cfg.ReplaceFor == 0 || p.order == nil:
		p.waitingKeys = nil
		p.readFirst = 0
	case p.waitingKeys == nil || p.cfg.ReplaceFor > before.ReplaceFor:
		p.order.lines.Scatter()
		p.order.keys.Scatter()
		p.restartReplacement()
	}
}

// restartReplacement marks all unfinished records to be read again, so that they replace each other in order.
func (p *Partition) restartReplacement() {
	p.waitingKeys = map[int64]waitingKey{}
	p.unseen.add(p.start, p.end-1)
	p.ReadBeforeDelivering(p.end)
}

// ReadBeforeDelivering holds all deliveries back until the records below end are seen. Call it with the end of the
// committed records when replacement begins on this leader.
func (p *Partition) ReadBeforeDelivering(end int64) { p.readFirst = max(p.readFirst, end) }

// isNew reports whether a record is waiting for its first attempt. A snooze undoes its increment of the delivery
// count, so only the history shows that a snoozed record has run.
func (p *Partition) isNew(offset int64) bool {
	if offset < p.start {
		return false
	}
	r := p.at(offset)
	return r.status == Available && r.deliveries == 0 && r.history == "" && !r.cause.redriven()
}

// seeUpdates lets the records in s replace earlier records. It runs before they are added to their keys' lines (order.go).
func (p *Partition) seeUpdates(all []Update, s span) {
	if p.waitingKeys == nil {
		return
	}
	if p.readFirst > 0 {
		p.seenBelow() // this clears readFirst at the end of the backlog, even if no worker fetches
	}
	for _, u := range all {
		if s.first <= u.Offset && u.Offset <= s.last && p.isNew(u.Offset) {
			p.seeUpdate(u)
		}
	}
}

// seeUpdate decides between u and the waiting records of its key. The first row that applies counts.
//
//	the key's waiting record      and                                     then
//	none, or it has started                                               u waits
//	u itself                                                              nothing changes
//	a later one than u            u is overdue, and may be kept           u is kept
//	a later one than u                                                    u is replaced
//	an earlier one than u         it is overdue, and may be kept          it is kept, and u waits behind it
//	an earlier one than u                                                 it is replaced
//
// A record may be kept if the key has no other kept record, and if the later record does not overtake it. A record that
// was kept before is replaced after all if u overtakes it.
func (p *Partition) seeUpdate(u Update) {
	key := int64(u.Key)
	fresh := p.waitingSince(&u)
	w, known := p.waitingKeys[key]
	sameKey := known && w.check == u.Check
	if sameKey {
		p.followReschedules(&w)
	}
	if overtakesKept := sameKey && u.Offset > w.newest && u.overtakes(w.keptDue) && p.isNew(w.kept); overtakesKept {
		p.replace(key, w.kept)
		w.due = min(w.due, u.Published-p.cfg.ReplaceFor.Milliseconds()) // the key is still overdue
	}
	nothingWaits := !sameKey || !p.isNew(w.newest)
	readAgain := u.Offset == w.newest || u.Offset == w.kept // after a change of settings
	readLate := u.Offset < w.newest                         // the batches around locked records are read first
	switch {
	case nothingWaits:
		w = fresh
	case readAgain:
	case readLate && p.keeps(&w, &fresh, &Update{Published: w.published, Due: w.newestDue}):
		w.kept = u.Offset
		w.keptDue = u.Due
	case readLate:
		p.replace(key, u.Offset)
	case p.keeps(&w, &w, &u):
		fresh.kept = w.newest
		fresh.keptDue = w.newestDue
		w = fresh
	default:
		p.replace(key, w.newest)
		w.newest = u.Offset
		w.newestDue = u.Due
		w.published = min(w.published, fresh.published)
		w.due = min(w.due, fresh.due)
		w.dueHere = min(w.dueHere, fresh.dueHere)
		p.storeDue(&w)
	}
	p.waitingKeys[key] = w
}

// storeDue stores when a key was first due with its newest record, if that record is delayed until later. The delay is
// stored anyway, so this needs no further write.
func (p *Partition) storeDue(w *waitingKey) {
	if r := p.at(w.newest); !p.cfg.RecordsAttempts || r.notBefore <= w.due || r.started == w.due {
		return
	}
	p.changeInMemory(w.newest, w.newest, func(r *run) { r.started, r.round = w.due, p.round })
	p.markDirty(w.newest, w.newest)
}

// followReschedules puts the times that an operator has set in place of those in the records' headers.
func (p *Partition) followReschedules(w *waitingKey) {
	if due, ok := p.rescheduledTo(w.kept); ok {
		w.keptDue = due
	}
	due, ok := p.rescheduledTo(w.newest)
	if !ok {
		return
	}
	w.newestDue = due
	if due > w.due {
		w.due = due
		w.dueHere = p.dueHere(due)
	}
}

// rescheduledTo returns the time that an operator has set for a new record, or 0 if that time has come.
func (p *Partition) rescheduledTo(offset int64) (due int64, ok bool) {
	if !p.isNew(offset) {
		return 0, false
	}
	r := p.at(offset)
	return r.notBefore, r.cause.isRescheduled()
}

// waitingSince returns the state of a key whose only waiting record is u.
func (p *Partition) waitingSince(u *Update) waitingKey {
	w := waitingKey{
		check: u.Check, newest: u.Offset, newestDue: u.Due, kept: noRecord,
		published: u.Published, due: max(u.Published, u.Due), dueHere: p.dueHere(u.Due),
	}
	if stored := p.at(u.Offset).started; stored != 0 && stored < w.due {
		w.due = stored
		w.dueHere = min(w.dueHere, p.dueHere(stored))
	}
	return w
}

// dueHere converts a due time to this leader's clock. A time in the past becomes now.
func (p *Partition) dueHere(due int64) instant {
	delayLeft := time.UnixMilli(due).Sub(p.wall(p.now))
	return p.after(min(max(delayLeft, 0), queuewire.MaxDelay))
}

// keeps reports whether the newest record of earlier is exempt from replacement by later. w is the state of their key.
func (p *Partition) keeps(w, earlier *waitingKey, later *Update) bool {
	return p.hasWaited(earlier, later.Published) && !p.isNew(w.kept) && !later.overtakes(earlier.newestDue)
}

// hasWaited reports whether a key has been due for Config.ReplaceFor when a record with that timestamp arrives.
func (p *Partition) hasWaited(w *waitingKey, published int64) bool {
	if published-w.due >= p.cfg.ReplaceFor.Milliseconds() {
		return true
	}
	// The time that a new leader needs for its backlog must not change the decisions of the previous leader.
	return p.readFirst == 0 && time.Duration(p.now-w.dueHere) >= p.cfg.ReplaceFor
}

// replace finishes a new record. Other finished records stay in their lines until they are stored, but this one leaves
// at once. Otherwise a key that is updated during every write would never have a record that can be delivered.
func (p *Partition) replace(key, offset int64) {
	// If a worker has just given the record back, its stored state may still be a lock, which a new leader would not replace.
	r := p.at(offset)
	justReturned := r.round != 0 && p.Releasing() && (!r.held() || r.cause.IsSnoozed())
	p.change(offset, offset, (*run).finish)
	p.counters.Replaced++
	if !justReturned {
		p.order.leave(key, offset)
		p.unblockNext(key)
	}
	p.pageOutIfMany()
}

// forgetWaiting is called when a record has finished, so that memory grows only with the keys that have jobs.
func (p *Partition) forgetWaiting(key, offset int64) {
	w, known := p.waitingKeys[key]
	if !known || w.newest != offset {
		return
	}
	p.mostWaitingKeys = max(p.mostWaitingKeys, len(p.waitingKeys))
	delete(p.waitingKeys, key)
	// A map never returns its memory, so copy it once it is mostly empty.
	if p.mostWaitingKeys > 1000+8*len(p.waitingKeys) {
		p.waitingKeys = maps.Collect(maps.All(p.waitingKeys))
		p.mostWaitingKeys = 0
	}
}
