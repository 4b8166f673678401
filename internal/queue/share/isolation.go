package share

import "time"

// A record that crashes its worker also ends the attempts of the worker's other records. Isolation finds the cause
// without counting attempts against those other records. A record becomes a suspect when two of its workers in a
// row are lost. A worker that supports isolation lets its other jobs finish, confirms with ExtendAlone that it has
// none left, and runs only the suspect. The loss of such a worker counts as an attempt only after that
// confirmation.
//
// The worker has to confirm because its other jobs may come from other partitions or queues, which this leader
// cannot see. The loss of a worker that does not support isolation always counts, because a crashing record would
// otherwise never become a dead letter.
//
// A worker pauses its other work for at most IsolationWait, because a job may be long or may wait for another job.
// If its other jobs are still running by then, the worker starts the suspect alongside them, without confirming.
// If the suspect is still running, the worker withdraws its confirmation with ExtendNotAlone. Most suspects are
// harmless and succeed, and a record that keeps crashing gets a longer pause each time.

const (
	// lossesToIsolate is the number of consecutive lost workers that makes a record a suspect.
	lossesToIsolate = 2
	// maxLosses caps the loss count, which limits IsolationWait to about 11 hours.
	maxLosses = 8
	// minLimitForIsolation is the lowest delivery limit at which isolation is used. A user who sets a lower limit does
	// not want the extra deliveries.
	minLimitForIsolation = 3
)

// IsolationWait returns how long a worker may pause its other work for a suspect (Delivery.Losses): 10 seconds
// at first, and four times as long after each further loss.
func IsolationWait(losses int8) time.Duration {
	if losses < lossesToIsolate {
		return 0
	}
	return 10 * time.Second << (2 * (min(losses, maxLosses) - lossesToIsolate))
}

// Worker is what the partition knows about the program behind a member.
type Worker struct {
	Name string // for the history; at most queuewire.MaxWorkerBytes
	// Isolates says that the worker runs suspects alone.
	Isolates bool
	// Take is the hash of the id with which the worker can abandon the take of a lease, or 0.
	Take uint64
}

// IsLastAttempt reports whether the failure of an attempt, counted from 1, would reach a delivery limit, so that
// a worker which does not isolate should not run it together with other such attempts.
func IsLastAttempt(attempt, limit int) bool { return limit >= minLimitForIsolation && attempt >= limit }

// isolates reports whether the group's settings let a worker isolate records.
func (p *Partition) isolates(w *Worker) bool {
	limit := p.cfg.DeliveryLimit
	return w.Isolates && p.cfg.RecordsAttempts && !p.cfg.NoRenewal && (limit <= 0 || limit >= minLimitForIsolation)
}

// LossLimit returns the delivery limit if the loss of a worker would count as an attempt of all its records, including those
// that it has not started. Otherwise it returns 0.
func (p *Partition) LossLimit(w *Worker) int {
	if p.isolates(w) {
		return 0
	}
	return max(p.cfg.DeliveryLimit, 0)
}

// isSuspect reports whether a worker is told to run the records of r alone.
func (p *Partition) isSuspect(r *run, w *Worker) bool {
	return r.losses >= lossesToIsolate && p.isolates(w)
}

// forgives reports whether the loss of an acquired run's worker may be the fault of another record.
func (p *Partition) forgives(r *run) bool { return p.isolates(&r.owner.worker) && !r.alone }

// noteCompany records whether the worker runs r alone, as reported by a lock extension. ExtendNotAlone is final,
// because a worker may repeat ExtendAlone on several connections, and one of those requests may arrive late.
func (r *run) noteCompany(v Verdict) {
	r.notAlone = r.notAlone || v == ExtendNotAlone
	r.alone = (r.alone || v == ExtendAlone) && !r.notAlone
}

func (p *Partition) noteLosses(r *run, change lossChange) {
	switch {
	case change == clearLosses, change == clearFewLosses && r.interruptions < interruptionsOfFailure:
		r.losses = 0
	case change == addLoss && p.cfg.RecordsAttempts:
		r.losses = min(r.losses+1, maxLosses)
	}
}

// mostTogether returns how many records of a run may be delivered together to a worker, or 0 for no limit.
//
// For a worker that does not isolate, the number falls as the attempts rise, as in Kafka. Otherwise one record that
// crashes its worker would use up the deliveries of all the records that come with it.
func (p *Partition) mostTogether(r *run, w *Worker) int64 {
	limit := p.cfg.DeliveryLimit
	switch {
	case p.isSuspect(r, w):
		return 1
	case p.isolates(w), limit <= 0, p.cfg.LimitAtTake: // callers of SQS expect full responses
		return 0
	case IsLastAttempt(r.attempts()+1, limit):
		return 1
	}
	threshold := max(2, (limit+1)/2)
	if over := r.attempts() - threshold; over >= 0 {
		return max(1, r.size()>>min(over+1, 62))
	}
	return 0
}

// awaitsIsolation reports whether a worker has the records of r, and waits for its other jobs before it starts them.
func (p *Partition) awaitsIsolation(r *run) bool {
	return r.status == Acquired && r.waits && p.isSuspect(r, &r.owner.worker)
}
