package share

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// Every delivery ends in endAttempt, with one verdict. The table below is the only place that says what a verdict
// means for the record.

// rule is a row of the table.
type rule struct {
	outcome queuewire.Outcome // as the history shows it
	fate    fate
	limit   limitKind
	// backoff says that the record waits before its retry, and may go behind the others (behind.go). An
	// acknowledgement with a delay of its own overrides the wait.
	backoff bool
	losses  lossChange
	inPlace bool // a snoozed record does not go behind the others
	untried bool // the job has not run, so the history has no entry
}

// fate is what becomes of the record.
type fate uint8

const (
	kept          fate = iota + 1 // the delivery continues
	retried                       // unless it has reached a limit; then it becomes a dead letter
	finished                      // it is never delivered again
	deadLettered                  // at once
	inTransaction                 // the end of the transaction decides
)

// limitKind is the limit towards which a delivery counts.
type limitKind uint8

const (
	noLimit           limitKind = iota // the delivery is taken back from the delivery count
	deliveryLimit                      // Config.DeliveryLimit
	interruptionLimit                  // MaxInterruptions
)

// lossChange is the effect on the number of workers that were lost in a row while they had the record (isolation.go).
type lossChange uint8

const (
	keepLosses  lossChange = iota // the attempt proves nothing
	addLoss                       // the record may have crashed its worker
	clearLosses                   // a worker has survived the record
	// clearFewLosses is clearLosses until the record has had several uncounted deliveries. A handler that snoozes while
	// the lock of its crashed predecessor lasts would otherwise never lose two workers in a row.
	clearFewLosses
)

var rules = [...]rule{
	Gap:       {outcome: queuewire.OutcomeSucceeded, fate: finished},
	Ack:       {outcome: queuewire.OutcomeSucceeded, fate: finished},
	cancelled: {outcome: queuewire.OutcomeCancelled, fate: finished},
	AckIn:     {fate: inTransaction},
	Reject:    {outcome: queuewire.OutcomeRejected, fate: deadLettered, limit: deliveryLimit},

	Release:    {outcome: queuewire.OutcomeFailed, fate: retried, limit: deliveryLimit, backoff: true, losses: clearLosses},
	timedOut:   {outcome: queuewire.OutcomeTimedOut, fate: retried, limit: deliveryLimit, backoff: true, losses: clearLosses},
	WorkerLeft: {outcome: queuewire.OutcomeInterrupted, fate: retried, limit: deliveryLimit, backoff: true, losses: clearLosses},
	WorkerLost: {outcome: queuewire.OutcomeWorkerLost, fate: retried, limit: deliveryLimit, backoff: true, losses: addLoss},

	forgivenLoss: {outcome: queuewire.OutcomeWorkerLost, fate: retried, limit: interruptionLimit, losses: addLoss},
	Interrupt:    {outcome: queuewire.OutcomeInterrupted, fate: retried, limit: interruptionLimit, backoff: true},
	HandBack:     {outcome: queuewire.OutcomeInterrupted, fate: retried, limit: interruptionLimit},

	Snooze:      {outcome: queuewire.OutcomeSnoozed, fate: retried, losses: clearFewLosses},
	Excuse:      {outcome: queuewire.OutcomeSnoozed, fate: retried, losses: clearFewLosses},
	Postpone:    {outcome: queuewire.OutcomeSnoozed, fate: retried, losses: clearFewLosses, inPlace: true},
	Skip:        {outcome: queuewire.OutcomeSnoozed, fate: retried, losses: clearFewLosses, untried: true},
	SkipInPlace: {outcome: queuewire.OutcomeSnoozed, fate: retried, losses: clearFewLosses, untried: true, inPlace: true},
	Return:      {outcome: queuewire.OutcomeNotStarted, fate: retried, untried: true},

	Extend:           {fate: kept},
	ExtendStarted:    {fate: kept},
	ExtendAlone:      {fate: kept},
	ExtendNotAlone:   {fate: kept},
	ExtendInShutdown: {fate: kept},
	Abandon:          {fate: kept},
}

// Deliveries that count towards the interruption limit stay in the delivery count, because their work may be repeated.
const (
	// MaxInterruptions ends a record that makes each of its workers stop, if the group has a delivery limit.
	MaxInterruptions = 100
	// interruptionsOfFailure is how many interruptions hold a record back as much as one failure does.
	interruptionsOfFailure = 5
	// killsInShutdown is up to how many interruptions a kill during a shutdown is one more. Beyond that, the record may be
	// what makes a supervisor stop its workers, as by using too much memory. Isolation then spares the other records.
	killsInShutdown = 20
)

const interruptedPrefix = "its workers have stopped "

func interruptedText(count int8) string {
	return fmt.Sprintf("%s%d times without finishing it; the limit is %d", interruptedPrefix, count, MaxInterruptions)
}

// lastError returns the reason of a run if that is the error of a failed attempt.
func (r *run) lastError() string {
	if strings.HasPrefix(r.reason, interruptedPrefix) {
		return ""
	}
	return r.reason
}

// The error messages of OutcomeWorkerLost.
const (
	lockExpiredText  = "the worker did not answer before its lock expired"
	SessionEndedText = "the worker did not answer before its connection or session ended"
)

// attempts returns the deliveries that count towards the delivery limit.
func (r *run) attempts() int { return int(r.deliveries) - int(r.interruptions) }

// suspicion is attempts for the backoff and the place in the queue. It grows slowly with interruptions, so
// that a record which stops its workers lets the others pass long before these reach MaxInterruptions.
func (r *run) suspicion() int { return r.attempts() + int(r.interruptions)/interruptionsOfFailure }

// usedUp reports whether the records of a run have had all their deliveries.
func (p *Partition) usedUp(r *run) bool {
	return p.cfg.DeliveryLimit > 0 && (r.attempts() >= p.cfg.DeliveryLimit || r.interruptions >= MaxInterruptions)
}

// endAttempt ends the delivery of the acquired records from first to last.
func (p *Partition) endAttempt(first, last int64, v Verdict, o *Options) {
	if v == Ack && o.Result != nil {
		p.noteSuccesses(first, last, o.Result)
	}
	if rules[v].fate == finished {
		p.change(first, last, (*run).finish)
		return
	}
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		s := span{offset, min(r.last, last)}
		row := &rules[v]
		if v == WorkerLost && p.forgives(r) {
			row = &rules[forgivenLoss]
		}
		p.account(s, row, o)
		if row.fate == deadLettered {
			p.giveUp(s.first, s.last, Rejected, o.Reason)
		} else {
			p.retry(s, row, o)
		}
		offset = s.last + 1
	}
}

// account applies a row to the counts of the records s, which are in one run, and adds the attempt to their history.
// The caller changes their state next, which causes the write.
func (p *Partition) account(s span, row *rule, o *Options) {
	p.changeInMemory(s.first, s.last, func(r *run) {
		switch row.limit {
		case noLimit:
			r.deliveries--
		case interruptionLimit:
			r.interruptions = min(r.interruptions+1, MaxInterruptions)
		case deliveryLimit: // Acquire has counted it
		}
		p.noteLosses(r, row.losses)
		if !row.untried && !r.owner.looks {
			p.record(r, row.outcome, row.limit == deliveryLimit, o)
		}
	})
}

// noteShutdown applies a renewal by a member that shuts down. Supervisors kill a process whose handlers take too long
// to return, and that is still a deploy and not a crash.
func (p *Partition) noteShutdown(r *run, v Verdict) {
	switch {
	case p.cfg.RecordsAttempts:
		r.shuttingDown = true
	case v == Abandon && r.attempts() > 0: // release 0.5 can only store the count, so it is raised in advance
		r.interruptions = min(r.interruptions+1, MaxInterruptions)
	}
}

// retry makes the records s of one run available again, or gives them up if they have reached a limit.
func (p *Partition) retry(s span, row *rule, o *Options) {
	p.released = p.round
	if s.first < p.logStart {
		last := min(s.last, p.logStart-1)
		p.change(s.first, last, (*run).finish)
		p.counters.Deleted += last - s.first + 1
		s.first = p.logStart
	}
	if s.first > s.last {
		return
	}
	r := p.runs.at(s.first)
	expired := r.expired
	if row.limit != noLimit && p.usedUp(r) && !p.cfg.LimitAtTake {
		p.giveUp(s.first, s.last, DeliveryLimitReached, finalReason(r, row.outcome, o))
	} else {
		p.requeue(r, s, row, o)
	}
	if expired {
		p.expire(s)
	}
}

// requeue makes the records s of the run r available, now or after a delay.
func (p *Partition) requeue(r *run, s span, row *rule, o *Options) {
	outcome := row.outcome
	var wait time.Duration
	behind := false
	together := r.owner.records > 1
	switch {
	case outcome == queuewire.OutcomeSnoozed:
		// No limit ends snoozing, so a few records could otherwise take all the time of the members for ever.
		wait = max(o.Delay, time.Millisecond)
		behind = p.cfg.BehindAfter > 0 && !p.cfg.Ordered && !row.inPlace && !r.expired
		together = false
	case stopsItsWorkers(r, row, o):
		wait = max(p.backoff(r), time.Second) // a queue may have no backoff, and may keep all positions
		behind = p.cfg.BehindAfter > 0 && !p.cfg.Ordered && !p.usedUp(r)
	case row.backoff:
		wait = o.Delay
		if wait == 0 {
			wait = p.backoff(r)
		}
		behind = p.goesBehind(r) && (row.limit == deliveryLimit || wait != None)
	}
	reason := reasonAfter(r, outcome, o)
	if row.limit != noLimit && p.usedUp(r) { // with LimitAtTake, the next take makes it a dead letter
		reason = finalReason(r, outcome, o)
	}
	reason = p.failureOf(reason)
	since := r.since
	p.change(s.first, s.last, func(r *run) {
		r.end(Available)
		r.notBefore = p.heldFor(wait)
		r.reason = reason
		if outcome == queuewire.OutcomeSnoozed {
			r.cause |= snoozed
		}
	})
	if behind {
		reported := outcome == queuewire.OutcomeFailed || outcome == queuewire.OutcomeSnoozed
		p.putBehind(s, failure{since: since, together: together, reported: reported})
	}
}

// stopsItsWorkers reports whether the error of an interrupted attempt may be the cause of the shutdown, and not its result.
// A supervisor may stop a worker whose job has run out of memory, and some workers exit after each job. Such an attempt
// still does not count, but the record must not be the first job of every new worker. A job that was still running when
// its worker announced the shutdown cannot be the cause.
func stopsItsWorkers(r *run, row *rule, o *Options) bool {
	mayBeCause := o.Error != queuewire.JobError{} && !r.shuttingDown
	return mayBeCause && row.limit == interruptionLimit && r.interruptions >= interruptionsOfFailure
}

// backoff returns how long the records of a run wait before their retry.
func (p *Partition) backoff(r *run) time.Duration {
	if p.cfg.Backoff == nil {
		return 0
	}
	return p.cfg.Backoff(max(r.suspicion(), 1))
}

// reasonAfter returns the error text that stays with the records of a run. Only a failure replaces the earlier one.
func reasonAfter(r *run, outcome queuewire.Outcome, o *Options) string {
	switch {
	case outcome == queuewire.OutcomeFailed, outcome == queuewire.OutcomeTimedOut:
		return o.Reason
	case outcome == queuewire.OutcomeSnoozed:
		return cmp.Or(o.Reason, r.reason)
	case outcome == queuewire.OutcomeInterrupted && r.interruptions >= interruptionsOfFailure:
		return cmp.Or(r.lastError(), interruptedText(r.interruptions))
	case outcome == queuewire.OutcomeWorkerLost && r.reason == queuewire.RanTooLong:
		return "" // Stand takes that text for the end of the latest attempt
	}
	return r.reason
}

// finalReason returns the error text of the dead letter of a run that has reached a limit.
func finalReason(r *run, outcome queuewire.Outcome, o *Options) string {
	end := o.Reason
	ofKafka := r.owner.service.kind == Member && !r.owner.worker.Isolates
	switch {
	case outcome == queuewire.OutcomeFailed, outcome == queuewire.OutcomeTimedOut:
		return end
	case r.interruptions >= MaxInterruptions:
		end = interruptedText(r.interruptions)
	case ofKafka && r.lastError() == "":
		return "" // the dead letter gets Kafka's text
	}
	if previous := r.lastError(); previous != "" && end != "" {
		return end + "; the previous error was: " + previous
	}
	return cmp.Or(end, r.reason)
}

// abandon ends the delivery of a run whose member has not answered, and adds it to counter if its worker is lost.
func (p *Partition) abandon(r *run, counter *int64, why string) {
	mayHaveCrashed := r.stop == Overran && !r.outlived && p.isolates(&r.owner.worker)
	switch {
	case r.stop != 0 && !mayHaveCrashed:
		p.endStopped(r, span{r.first, r.last}, Release, &Options{})
	case r.owner.looks:
		p.acknowledge(r.first, r.last, Return, &Options{})
	case r.shuttingDown && (r.interruptions < killsInShutdown || !p.isolates(&r.owner.worker)):
		p.acknowledge(r.first, r.last, HandBack, &Options{Reason: why})
	default:
		*counter += r.size()
		p.endAttempt(r.first, r.last, WorkerLost, &Options{Reason: why})
	}
}
