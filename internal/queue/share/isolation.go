package share

import "time"

// A record that crashes its worker also ends the attempts of all records that the worker has. To find the guilty one
// without counting attempts against the others, a record whose workers were lost twice in a row is a suspect. A worker
// that supports isolation lets its other jobs finish, confirms with ExtendAlone that it has none left, and runs
// nothing else. Only then does the loss of such a worker count.
//
// The worker has to confirm, because no leader can know what else a worker has: its other jobs may be from other
// partitions or queues. The loss of any other worker always counts, or a crashing record would never become a dead letter.
//
// A worker pauses its other work only for IsolationWait, because any job may be long, or may wait for another one. If
// its other jobs have not ended by then, it starts the suspect beside them, without confirming. If the suspect has not
// ended, it withdraws the confirmation with ExtendNotAlone. Most suspects are innocent and succeed, and the guilty one gets
// a longer pause each time.

const (
	// lossesToIsolate is after how many lost workers in a row a record is a suspect.
	lossesToIsolate = 2
	// mostLosses ends the growth of IsolationWait, at about 11 hours.
	mostLosses = 8
	// leastIsolatedLimit is the lowest delivery limit with isolation. Whoever sets a lower one wants few deliveries.
	leastIsolatedLimit = 3
)

// IsolationWait returns how long a worker may pause its other work for a suspect (Delivery.Losses): 10 seconds
// at first, and four times as long after each further loss.
func IsolationWait(losses int8) time.Duration {
	if losses < lossesToIsolate {
		return 0
	}
	return 10 * time.Second << (2 * (min(losses, mostLosses) - lossesToIsolate))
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
func IsLastAttempt(attempt, limit int) bool { return limit >= leastIsolatedLimit && attempt >= limit }

// isolates reports whether the group's settings let a worker isolate records.
func (p *Partition) isolates(w *Worker) bool {
	limit := p.cfg.DeliveryLimit
	return w.Isolates && p.cfg.RecordsAttempts && !p.cfg.NoRenewal && (limit <= 0 || limit >= leastIsolatedLimit)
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

// noteCompany applies what an extension says about the worker's other jobs. A withdrawal is final, because a worker may
// repeat ExtendAlone on several connections, and one of those requests may arrive late.
func (r *run) noteCompany(v Verdict) {
	r.notAlone = r.notAlone || v == ExtendNotAlone
	r.alone = (r.alone || v == ExtendAlone) && !r.notAlone
}

func (p *Partition) noteLosses(r *run, change lossChange) {
	switch {
	case change == clearLosses, change == clearFewLosses && r.interruptions < interruptionsOfFailure:
		r.losses = 0
	case change == addLoss && p.cfg.RecordsAttempts:
		r.losses = min(r.losses+1, mostLosses)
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
