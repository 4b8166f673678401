package share

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A record's attempt history is part of its state, so it is stored, paged out and backed up with that state. The
// history is discarded when the record is finished, or moved into its dead letter. A record that succeeds on its
// first attempt never has a history.

// HistoryBytes returns the size of all histories of the partition.
func (p *Partition) HistoryBytes() int64 { return p.historyBytes }

// LimitHistories sets a budget for the total size of the histories. Above it, a history is abridged whenever it changes.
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
	h, _ := r.history.Unpack() // it cannot fail, because this package packed the history
	h.Attempts = append(h.Attempts, a)
	dies := outcome == queuewire.OutcomeRejected || counted && p.usedUp(r)
	if dies && p.counts[Archiving] < maxUnabridgedDeadLetters {
		r.history = h.Pack() // do not abridge it, because it is about to move into the dead letter
	} else {
		r.history = p.pack(&h)
	}
}

// wasNacked reports whether the worker of an earlier delivery of r has itself reported a failure or an interruption.
// It returns false if the history does not have that delivery.
func (r *run) wasNacked(delivery int16) bool {
	h, _ := r.history.Unpack() // it cannot fail, because this package packed the history
	// The delivery count leaves out snoozes.
	attempts := slices.DeleteFunc(h.Attempts, func(a queuewire.Attempt) bool { return a.Outcome == queuewire.OutcomeSnoozed })
	i := len(attempts) - 1 - int(r.deliveries-delivery)
	if delivery <= 0 || i < 0 {
		return false
	}
	a := &attempts[i]
	switch a.Outcome {
	case queuewire.OutcomeInterrupted:
		return a.Error.Message != lockExpiredText
	case queuewire.OutcomeTimedOut:
		return a.Error.Message != overranSilentlyText
	}
	return a.Outcome == queuewire.OutcomeFailed
}

// overranSilentlyText is the error message of an OutcomeTimedOut whose worker sent no nack, and may still acknowledge.
// A stored history has nothing else to distinguish that by.
const overranSilentlyText = queuewire.RanTooLong + ", and its visibility timeout expired"

// maxUnabridgedDeadLetters is how many records may wait for their dead letters before the histories of further ones are abridged too.
const maxUnabridgedDeadLetters = 1000

// attemptOf describes the current attempt of an acquired run.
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
	h, _ := r.history.Unpack() // it cannot fail, because this package packed the history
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
