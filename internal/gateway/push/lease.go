package push

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// Most handlers go on when their request is cut off. So a job is locked for the handler's whole time from its take on.
// Whatever happens to this node, the job keeps its key and its place in the concurrency until that time is over.

const (
	// leaseMargin is for the way of a job to its handler, and of the answer to the queue.
	leaseMargin = 10 * time.Second
	// checkEvery is how often a long request asks whether its job was cancelled.
	checkEvery = 5 * time.Second
	// withoutRenewal is the handler's time in a queue that forbids long locks.
	withoutRenewal = 20 * time.Second
	// settleWithin limits the last call for a job while the node stops.
	settleWithin = time.Second
)

// limits are the times that a request has.
type limits struct {
	timeout    time.Duration
	maxRunning time.Duration // 0: the queue has none
}

func (w *Worker) limits() limits {
	c := w.Queues.Config(w.Queue)
	l := limits{timeout: w.Timeout(), maxRunning: units.Millis(c.MaxRunningMillis)}
	if !c.Renew {
		l.timeout = min(l.timeout, withoutRenewal)
	}
	return l
}

func (l limits) lease() time.Duration {
	return min(l.timeout, cmp.Or(l.maxRunning, l.timeout)) + leaseMargin
}

// endAtMaxRunning keeps the endpoint from finishing a job whose acknowledgement no longer counts.
func (l limits) endAtMaxRunning(ctx context.Context) (context.Context, context.CancelFunc) {
	if l.maxRunning == 0 {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, l.maxRunning, &queueapi.Error{Kind: queueapi.RanTooLong})
}

// work posts one job, and settles it.
func (w *Worker) work(posting context.Context, j *heldJob, request *flow.Request, limits limits) {
	receipts := []string{j.Receipt}
	began := time.Now()
	leaseEnd := began.Add(limits.lease())
	abandonUntil := leaseEnd
	if limits.maxRunning > 0 { // a lock that lasts beyond that time would make the attempt count
		abandonUntil = began.Add(min(limits.lease(), limits.maxRunning-settleWithin))
	}
	place := flow.Place{Partition: j.Partition, Offset: j.Offset}
	held, stopChecks := w.watch(posting, receipts, leaseEnd)
	running, stopClock := limits.endAtMaxRunning(held)
	result := w.Post(running, &j.Job, limits.timeout)
	cause := context.Cause(running)
	stopClock()
	stopChecks()
	j.Job = queueapi.Job{}
	j.room.Release()
	switch {
	case is(cause, queueapi.RanTooLong):
		result.Outcome = queueapi.Outcome{Verdict: queueapi.Release, Reason: queuewire.RanTooLong} // its kind decides whether that counts
	case cause != nil && result.Verdict != queueapi.Ack && result.Kind != flow.Refused:
		w.finish(posting, receipts, queueapi.Outcome{Verdict: queueapi.Abandon, Time: lockUntil(abandonUntil)}, limits)
		w.keepSlotWhileLocked(posting, request, place, leaseEnd)
		return
	}
	maxRunning := w.limits().maxRunning // it may have changed
	result.overran = is(cause, queueapi.RanTooLong) || maxRunning > 0 && time.Since(began)+settleWithin >= maxRunning
	w.finish(posting, receipts, w.end(request, result), limits)
}

func lockUntil(end time.Time) time.Duration { return max(time.Until(end), time.Millisecond) }

func is(err error, kind queueapi.Kind) bool {
	return err != nil && queueapi.ErrorOf(err, queueapi.Unavailable).Kind == kind
}

// watch returns a context that ends if the queue says that the job is cancelled or lost. A short request costs only a timer.
func (w *Worker) watch(ctx context.Context, receipts []string, leaseEnd time.Time) (_ context.Context, stop func()) {
	ctx, lose := context.WithCancelCause(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(checkEvery, func() {
		defer close(done)
		for goOn := true; goOn && w.Queues.Config(w.Queue).Renew; goOn = wait.For(ctx, checkEvery) {
			err := w.settle(ctx, receipts, queueapi.Outcome{Verdict: queueapi.Extend, Time: lockUntil(leaseEnd)})
			if err != nil && !is(err, queueapi.Unavailable) {
				lose(err)
			}
		}
	})
	return ctx, func() {
		lose(nil)
		if !timer.Stop() {
			<-done
		}
	}
}

// finish settles jobs, and tries for as long as their lease may last. If it fails, the lease runs out.
func (w *Worker) finish(posting context.Context, receipts []string, o queueapi.Outcome, limits limits) {
	for end := time.Now().Add(limits.lease()); posting.Err() == nil; wait.For(posting, settleWithin) {
		if !is(w.settle(posting, receipts, o), queueapi.Unavailable) || time.Now().After(end) {
			return
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), settleWithin)
	defer cancel()
	_ = w.settle(ctx, receipts, o)
}

func (w *Worker) settle(ctx context.Context, receipts []string, o queueapi.Outcome) error {
	errs, err := w.Queues.Settle(ctx, w.Caller, w.Queue, receipts, o)
	return cmp.Or(append(errs, err)...)
}
