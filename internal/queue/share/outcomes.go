package share

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Every delivery ends in endAttempt, with one verdict. The table below is the only place that says what a verdict
// means for the record.

// rule is a row of the table rules.
type rule struct {
	outcome queuewire.Outcome // as the history shows it
	fate    fate
	limit   limitKind
	// backoff says that the record waits before its retry, and may go behind the others (behind.go). An
	// acknowledgement with a delay of its own overrides the wait.
	backoff bool
	losses  lossChange
	inPlace bool // a snoozed record does not go behind the others
	untried bool // the job has not run, so the history has no entry, and its rate permit is refunded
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
	noLimit           limitKind = iota // the delivery is subtracted from the delivery count again
	deliveryLimit                      // Config.DeliveryLimit
	interruptionLimit                  // MaxInterruptions
)

// lossChange is a verdict's effect on a record's count of consecutive lost workers (isolation.go).
type lossChange uint8

const (
	keepLosses  lossChange = iota // the attempt does not show whether the record crashes workers
	addLoss                       // the record may have crashed its worker
	clearLosses                   // a worker has survived the record
	// clearFewLosses acts like clearLosses until the record has had several interruptions, and then like keepLosses.
	// Otherwise a job whose handler snoozes while a lock from the crashed attempt is still held would never lose two
	// workers in a row.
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
	// MaxInterruptions is the number of interruptions after which a record is given up, if the group has a delivery
	// limit. It catches records that make every worker shut down.
	MaxInterruptions = 100
	// interruptionsOfFailure is how many interruptions count as one failure for the backoff and the position in the queue.
	interruptionsOfFailure = 5
	// maxShutdownKills is the interruption count up to which a worker that is killed during its shutdown causes only
	// another interruption. Beyond it the worker counts as lost, because the record may be why a supervisor stops its
	// workers, for example by using too much memory. Isolation then protects the other records.
	maxShutdownKills = 20
)

// interruptedPrefix marks a stored reason as the broker's own. The state has no field for that, so it must not change.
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

// The error messages of OutcomeWorkerLost. In a stored history, only lockExpiredText distinguishes an expired lock
// during a shutdown from an interruption that the worker reported, so it must not change.
const (
	lockExpiredText  = "the worker did not answer before its lock expired"
	SessionEndedText = "the worker did not answer before its connection or session ended"
)

// attempts returns the deliveries that count towards the delivery limit.
func (r *run) attempts() int { return int(r.deliveries) - int(r.interruptions) }

// suspicion returns the failure count that determines the backoff and the position in the queue. Interruptions add
// a fraction each, so that a record which stops its workers moves behind the other records long before they reach
// MaxInterruptions.
func (r *run) suspicion() int { return r.attempts() + int(r.interruptions)/interruptionsOfFailure }

// usedUp reports whether the records of a run have reached the delivery limit or MaxInterruptions.
func (p *Partition) usedUp(r *run) bool {
	return p.cfg.DeliveryLimit > 0 && (r.attempts() >= p.cfg.DeliveryLimit || r.interruptions >= MaxInterruptions)
}

// endAttempt ends the delivery of the acquired records from first to last.
func (p *Partition) endAttempt(first, last int64, v Verdict, o *Options) {
	if v == Ack && o.Result != nil {
		p.succeed(first, last, o.Result)
		return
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
		if row.untried {
			p.noteUnstarted(s)
		}
		p.account(s, row, o)
		if row.fate == deadLettered {
			p.die(s, Rejected, o.Reason)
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

// noteShutdown records that the worker of r is shutting down. Supervisors kill a process whose handlers take too
// long to return, and such a kill must count as a deploy and not as a crash.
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
		p.die(s, DeliveryLimitReached, finalReason(r, row.outcome, o))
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
		// Snoozes are unlimited, so without moving back, a few records could occupy all workers forever.
		wait = max(o.Delay, time.Millisecond)
		behind = p.cfg.BehindAfter > 0 && !p.cfg.Ordered && !row.inPlace && !r.expired
		together = false
	case stopsItsWorkers(r, row, o):
		wait = max(p.backoff(r), time.Second) // the queue may have no backoff, and may never move records back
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
	reason = p.truncateReason(reason)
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
		return "" // Stand would take that text to mean that the latest attempt timed out
	}
	return r.reason
}

// finalReason returns the error text of the dead letter of a run that has reached a limit.
func finalReason(r *run, outcome queuewire.Outcome, o *Options) string {
	end := o.Reason
	isKafkaClient := r.owner.service.kind == Member && !r.owner.worker.Isolates
	switch {
	case outcome == queuewire.OutcomeFailed, outcome == queuewire.OutcomeTimedOut:
		return end
	case r.interruptions >= MaxInterruptions:
		end = interruptedText(r.interruptions)
	case isKafkaClient && r.lastError() == "":
		return "" // the dead letter gets Kafka's text
	}
	if previous := r.lastError(); previous != "" && end != "" {
		return end + "; the previous error was: " + previous
	}
	return cmp.Or(end, r.reason)
}

// abandon ends a delivery that its member has not acknowledged. If the worker counts as lost, it adds the number
// of records to counter.
func (p *Partition) abandon(r *run, counter *int64, why string) {
	mayHaveCrashed := r.stop == Overran && !r.outlived && p.isolates(&r.owner.worker)
	switch {
	case r.stop == Overran && !mayHaveCrashed:
		p.endStopped(r, span{r.first, r.last}, Release, &Options{Reason: why})
	case r.stop == Cancelled:
		p.endStopped(r, span{r.first, r.last}, Release, &Options{})
	case r.owner.looks:
		p.acknowledge(r.first, r.last, Return, &Options{})
	case r.shuttingDown && (r.interruptions < maxShutdownKills || !p.isolates(&r.owner.worker)):
		p.acknowledge(r.first, r.last, HandBack, &Options{Reason: why})
	default:
		*counter += r.size()
		p.endAttempt(r.first, r.last, WorkerLost, &Options{Reason: why})
	}
}
