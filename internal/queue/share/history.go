package share

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// A record's history is a part of its state, so it is stored, paged out and backed up with it. It ends when the record
// is finished, or moves into the dead letter. A record that succeeds at once never has one.

// HistoryBytes returns the size of all histories of the partition.
func (p *Partition) HistoryBytes() int64 { return p.historyBytes }

// LimitHistories sets the size of all histories above which each history that changes is abridged.
func (p *Partition) LimitHistories(bytes int64) { p.historyLimit = bytes }

// record adds the attempt of an acquired run to its history. The run must not be in the indexes.
func (p *Partition) record(r *run, outcome queuewire.Outcome, counted bool, o *Options) {
	if !p.cfg.RecordsAttempts {
		return
	}
	a := p.attemptOf(r)
	a.Outcome = outcome
	a.Counted = counted
	a.Error = o.Error
	if a.Error.Type == "" && a.Error.Message == "" {
		a.Error.Message = queuewire.ClipMiddle(o.Reason, queuewire.MaxErrorMessageBytes)
	}
	h, _ := r.history.Unpack() // this package has packed it
	h.Attempts = append(h.Attempts, a)
	dies := outcome == queuewire.OutcomeRejected || counted && p.usedUp(r)
	if dies && p.counts[Archiving] < fewDeadLetters {
		r.history = h.Pack() // the dead letter takes it off the node's budget in a moment
	} else {
		r.history = p.pack(&h)
	}
}

// wasNacked reports whether the worker of an earlier delivery of r has itself reported a failure or an interruption.
// It returns false if the history does not have that delivery.
func (r *run) wasNacked(delivery int16) bool {
	h, _ := r.history.Unpack() // this package has packed it
	// The delivery count leaves out snoozes.
	attempts := slices.DeleteFunc(h.Attempts, func(a queuewire.Attempt) bool { return a.Outcome == queuewire.OutcomeSnoozed })
	i := len(attempts) - 1 - int(r.deliveries-delivery)
	if delivery <= 0 || i < 0 {
		return false
	}
	a := &attempts[i]
	return a.Outcome == queuewire.OutcomeFailed || a.Outcome == queuewire.OutcomeInterrupted && a.Error.Message != lockExpiredText
}

// fewDeadLetters is how many records may wait for their dead letters before the histories of further ones are abridged too.
const fewDeadLetters = 1000

// attemptOf returns the attempt of an acquired run so far.
func (p *Partition) attemptOf(r *run) queuewire.Attempt {
	a := queuewire.Attempt{StartedMillis: r.started, Worker: r.owner.worker.Name}
	if r.started != 0 {
		a.DurationMillis = max(0, p.wall(p.now).UnixMilli()-r.started)
	}
	return a
}

func (p *Partition) pack(h *queuewire.History) queuewire.PackedHistory {
	if p.historyBytes >= p.historyLimit {
		h.Abridge()
	}
	return h.Pack()
}

// History returns the recent attempts of an unfinished record, including one that is running.
func (p *Partition) History(offset int64) queuewire.History {
	r := p.at(offset)
	if r == nil || !p.cfg.RecordsAttempts {
		return queuewire.History{}
	}
	h, _ := r.history.Unpack() // this package has packed it
	if r.status == Acquired && !r.owner.looks && !p.awaitsIsolation(r) {
		h.Attempts = append(h.Attempts, p.attemptOf(r))
	}
	return h
}

// RestoreHistory gives a redriven record the history of its dead letter, before any attempts that it has had since.
// It does nothing if the record is finished, or has that history already.
func (p *Partition) RestoreHistory(now time.Time, offset int64, packed queuewire.PackedHistory) {
	p.Tick(now)
	h, _ := packed.Unpack() // a damaged header has no attempts
	if len(h.Attempts) == 0 || !p.cfg.RecordsAttempts || offset < max(p.start, p.logStart) {
		return
	}
	p.extend(offset)
	r := p.at(offset)
	since, _ := r.history.Unpack()
	restored := slices.ContainsFunc(since.Attempts, func(a queuewire.Attempt) bool { return a.Redriven })
	if restored || r.status != Available && r.status != Acquired {
		return
	}
	h.Attempts[len(h.Attempts)-1].Redriven = true
	h.Attempts = append(h.Attempts, since.Attempts...)
	h.Omitted += since.Omitted
	merged := p.pack(&h)
	p.change(offset, offset, func(r *run) { r.history = merged })
}
