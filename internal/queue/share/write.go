package share

import (
	"cmp"
	"slices"
	"time"
)

// mostLazyChanges is how many changes may gather before a write, if none of them is urgent. A crash
// loses them, and their records are then read again.
const mostLazyChanges = 1000

// Flush returns what has changed since the last call, to be stored. ok is false if there is nothing
// that must be stored now, or if a write is under way. When the changes are stored, call Written.
// changes is valid until then.
func (p *Partition) Flush() (changes State, ok bool) {
	if p.writing != 0 || len(p.changed) == 0 || !p.urgent && !p.due && p.pending < mostLazyChanges || p.Err() != nil {
		return State{}, false
	}
	p.advance()
	w := &p.write
	w.Start, w.NextDeadLetter, w.Producer = p.start, p.nextDeadLetter, p.producer
	w.Batches = w.Batches[:0]
	slices.SortFunc(p.changed, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	next := p.start
	for _, s := range p.changed {
		for r := range overlapping(p.runs.at, max(s.first, next), s.last) {
			if r.round == p.round {
				w.Batches = append(w.Batches, p.batch(r))
			}
			next = r.last + 1
		}
	}
	p.changed, p.pending, p.reasons, p.urgent, p.due = p.changed[:0], 0, 0, false, false
	p.writing, p.round = p.round, p.round+1
	p.waiting, p.answers = p.answers, make([]any, 0, len(p.answers))
	return *w, true
}

// Urgent reports whether there are changes that must be stored soon, and that Flush has not returned
// yet.
func (p *Partition) Urgent() bool { return p.urgent && len(p.changed) > 0 }

// Callers returns how many tokens the next write will answer.
func (p *Partition) Callers() int { return len(p.answers) }

// Releasing reports whether some release is not stored yet. Its records count as ready, but later ones
// are acquired before them.
func (p *Partition) Releasing() bool { return p.released > p.written }

// Written says that the changes of the last Flush are stored. It returns the tokens of the
// acknowledgements that can be answered now.
func (p *Partition) Written(now time.Time) (tokens []any) {
	if p.writing == 0 {
		return nil
	}
	for _, b := range p.write.Batches {
		for r := range overlapping(p.runs.at, max(b.First, p.start), b.Last) {
			if r.round != p.writing {
				continue
			}
			if r.held() { // a delayed run's index entries do not depend on its round
				r.round = 0
				continue
			}
			p.unindex(r)
			if r.round = 0; r.ready() {
				p.offer(r.first, r.last)
			}
			p.index(r)
		}
		p.join(max(b.First, p.start), b.Last)
	}
	p.writing, p.written, p.stored = 0, p.writing, p.write.Start
	if p.order != nil {
		// Not only from the last stored start: a record below it may have been brought back while
		// that start was being written.
		p.advanceLines(0, p.stored-1)
		for _, b := range p.write.Batches {
			p.advanceLines(b.First, b.Last)
		}
	}
	if p.turns != nil {
		p.forgetLanes(p.write.Batches)
		if p.inBatches() { // keys get their places now, before others become ready
			p.listOffers(p.seenBelow())
		}
	}
	p.forgetExpiries()
	if n := len(p.write.Batches); n > sizes.liveRuns/4 {
		p.pageOutAt -= n // these runs could not be paged out before they were stored
	}
	if cap(p.write.Batches) > mostLazyChanges && p.pending < mostLazyChanges {
		p.write.Batches = nil // free the buffer, because such large writes are rare
	}
	p.Tick(now)
	tokens = p.waiting
	p.waiting = nil
	return tokens
}

// Unanswered returns the tokens of all acknowledgements that are not stored yet.
func (p *Partition) Unanswered() []any {
	return slices.Concat(p.waiting, p.answers, p.storing.tokens, p.endings.tokens)
}

// Begin makes the next Flush store the start offset, even if nothing else has changed. Otherwise a
// group that starts at the end of the log would, after a restart, start at the new end and skip
// records.
func (p *Partition) Begin() {
	p.changed, p.urgent = append(p.changed, span{p.start, p.start - 1}), true
}

// batch returns the stored form of a run. It is the inverse of runOf.
func (p *Partition) batch(r *run) Batch {
	b := Batch{
		First: r.first, Last: r.last, Status: r.status, Deliveries: r.deliveries, Interruptions: r.interruptions,
		DeadLetter: r.deadLetter, Cause: r.cause, Reason: r.reason, History: r.history, Losses: r.losses,
	}
	if r.held() {
		b.NotBefore = time.UnixMilli(r.notBefore)
		b.Attempt.StartedMillis = r.started
	}
	if r.status == Acquired && r.owner.looks {
		b.Status = Available
		b.Deliveries--
	} else if r.status == Acquired {
		if b.Status, b.Transaction = Available, r.owner.in; r.lockStored {
			b.Owner, b.NotBefore = r.owner.member, p.wall(r.lock)
			if r.awaitsResult() {
				b.NotBefore = p.wall(p.after(p.cfg.LockDuration))
			}
			b.Ran = p.ran(r)
			b.Stop = r.stop
		}
		if p.cfg.RecordsAttempts && (r.lockStored || r.owner.in.ID != "") {
			b.Attempt = OpenAttempt{Worker: r.owner.worker, StartedMillis: r.started, ShuttingDown: r.shuttingDown, Alone: r.alone}
		}
	}
	return b
}
