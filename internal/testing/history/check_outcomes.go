package history

import (
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Try is one delivery to a worker that isolates, with what the worker did.
type Try struct {
	Attempt int  // as the broker has numbered it
	Alone   bool // the broker has marked it, and the worker has then reported its start
	Outcome queuewire.Outcome
	// Certain says that no call of this try has failed. Otherwise a fault may have turned it into a lost worker.
	Certain bool
}

// JobOutcomes is the whole life of a job.
type JobOutcomes struct {
	Job   Value
	Tries []Try
	Dead  *queuewire.History // nil: it has no dead letter
}

// counts reports whether the try must count towards the delivery limit. It is written out here and not taken from
// package share, which is what is checked.
func (t Try) counts() bool {
	counting := []queuewire.Outcome{queuewire.OutcomeFailed, queuewire.OutcomeRejected, queuewire.OutcomeTimedOut}
	return slices.Contains(counting, t.Outcome) || t.Outcome == queuewire.OutcomeWorkerLost && t.Alone
}

// CheckOutcomes checks that only a job's own failures count, that only lost workers lead to isolation, and that
// a dead letter lists the attempts. limit is the queue's delivery limit, which is above 2. Workers abandon each take
// whose response they lose.
func CheckOutcomes(queue string, limit int, jobs []JobOutcomes) (anomalies []Anomaly) {
	for _, j := range jobs {
		if text := j.fault(limit); text != "" {
			anomalies = append(anomalies, Anomaly{
				Kind: WrongOutcome, Topic: queue, Partition: -1, Offset: -1, Value: j.Job, Text: fmt.Sprintf("%s: %+v, %+v", text, j.Tries, j.Dead),
			})
		}
	}
	return anomalies
}

func (j *JobOutcomes) fault(limit int) string {
	if len(j.Tries) == 0 {
		return "it was never delivered"
	}
	if j.Tries[0].Attempt != 1 {
		return "its first attempt has another number"
	}
	losses := 0
	for i, next := range j.Tries[1:] {
		t := j.Tries[i]
		losses = t.lossesAfter(losses)
		if text := t.faultBefore(next, losses, limit); text != "" {
			return fmt.Sprintf("after try %d %s", i+1, text)
		}
	}
	return j.faultOfEnd(limit)
}

// lossesAfter returns how many workers in a row were lost, at least.
func (t Try) lossesAfter(before int) int {
	switch {
	case t.Outcome == queuewire.OutcomeWorkerLost:
		return before + 1
	case t.Outcome == queuewire.OutcomeInterrupted, t.Outcome == queuewire.OutcomeNotStarted:
		return before
	}
	return 0
}

func (t Try) faultBefore(next Try, losses, limit int) string {
	rise := next.Attempt - t.Attempt
	mayCount := t.counts() || t.Alone && !t.Certain
	final := []queuewire.Outcome{queuewire.OutcomeSucceeded, queuewire.OutcomeRejected, queuewire.OutcomeCancelled}
	switch {
	case t.Certain && slices.Contains(final, t.Outcome), next.Attempt > limit:
		return "it was delivered again"
	case rise < 0, rise > 1, rise == 1 && !mayCount:
		return "an attempt was counted that was not its failure"
	case rise == 0 && t.Certain && t.counts():
		return "its failure was not counted"
	case losses >= 2 && !next.Alone:
		return "it was not isolated"
	case next.Alone && t.Certain && (t.Outcome == queuewire.OutcomeFailed || t.Outcome == queuewire.OutcomeTimedOut):
		return "an ordinary failure led to isolation"
	}
	return ""
}

func (j *JobOutcomes) faultOfEnd(limit int) string {
	last := j.Tries[len(j.Tries)-1]
	mustDie := last.Outcome == queuewire.OutcomeRejected || last.counts() && last.Attempt == limit
	mustFinish := last.Outcome == queuewire.OutcomeSucceeded || last.Outcome == queuewire.OutcomeCancelled
	switch {
	case j.Dead == nil && !mustFinish:
		return "it is neither done nor dead"
	case j.Dead == nil:
		return ""
	case !mustDie && (last.Certain || !last.Alone || last.Attempt < limit):
		return "it is a dead letter too early"
	case j.Dead.Omitted > 0:
		return ""
	}
	listed := j.Dead.Attempts
	for _, t := range j.Tries {
		if !t.Certain || t.Outcome == queuewire.OutcomeNotStarted {
			continue
		}
		i := slices.IndexFunc(listed, func(a queuewire.Attempt) bool { return a.Outcome == t.Outcome && a.Counted == t.counts() })
		if i < 0 {
			return "its history lacks an attempt"
		}
		listed = listed[i+1:]
	}
	return ""
}
