package push

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// Most handlers keep running when their request is cut off, so a job is locked for the full push timeout as soon
// as it is taken. Even if this node fails, the job blocks its key until that time is over. It counts against the queue's
// concurrency limit only until share.CutOffAfter has passed without an extension.

const (
	// leaseMargin is added to a lease to cover sending the job and settling it.
	leaseMargin = 10 * time.Second
	// checkEvery is how often a long request extends its job. That shows the leader that the request is still open, and
	// finds out whether the job was cancelled.
	checkEvery = 5 * time.Second
	// timeoutWithoutRenewal caps the push timeout in a queue that does not allow lock renewal.
	timeoutWithoutRenewal = 20 * time.Second
	// settleTimeout limits the last call for a job while the node stops.
	settleTimeout = time.Second
)

// limits holds the time limits of one request.
type limits struct {
	timeout time.Duration
	// maxRunning is the queue's maximum running time, or 0 if it has none.
	maxRunning time.Duration
}

func (w *Worker) limits() limits {
	c := w.Queues.Config(w.Queue)
	l := limits{timeout: w.Timeout(), maxRunning: units.Millis(c.MaxRunningMillis)}
	if !c.Renew {
		l.timeout = min(l.timeout, timeoutWithoutRenewal)
	}
	return l
}

func (l limits) lease() time.Duration {
	return min(l.timeout, cmp.Or(l.maxRunning, l.timeout)) + leaseMargin
}

// endAtMaxRunning returns a context that ends at the queue's maximum running time.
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
	if limits.maxRunning > 0 { // a lock that outlasts the maximum running time would count as an attempt
		abandonUntil = began.Add(min(limits.lease(), limits.maxRunning-settleTimeout))
	}
	held, stopChecks := w.watch(posting, receipts, leaseEnd)
	running, stopClock := limits.endAtMaxRunning(held)
	result := w.Post(running, &j.Job, limits.timeout)
	cause := context.Cause(running)
	stopClock()
	stopChecks()
	j.Job = queueapi.Job{}
	j.claim.Release()
	switch {
	case hasKind(cause, queueapi.RanTooLong):
		result.Outcome = queueapi.Outcome{Verdict: queueapi.Release, Reason: queuewire.RanTooLong} // result.Kind decides whether this counts as an attempt
	case cause != nil && result.Verdict != queueapi.Ack && result.Kind != flow.Refused:
		w.finish(posting, receipts, queueapi.Outcome{Verdict: queueapi.Abandon, Time: lockUntil(abandonUntil)}, limits)
		w.end(request, Result{Kind: flow.CutOff})
		return
	}
	maxRunning := w.limits().maxRunning // it may have changed
	result.overran = hasKind(cause, queueapi.RanTooLong) || maxRunning > 0 && time.Since(began)+settleTimeout >= maxRunning
	w.finish(posting, receipts, w.end(request, result), limits)
}

func lockUntil(end time.Time) time.Duration { return max(time.Until(end), time.Millisecond) }

func hasKind(err error, kind queueapi.Kind) bool {
	return err != nil && queueapi.ErrorOf(err, queueapi.Unavailable).Kind == kind
}

// watch returns a context that ends if the queue says that the job is cancelled or lost. A short request costs only a timer.
func (w *Worker) watch(ctx context.Context, receipts []string, leaseEnd time.Time) (_ context.Context, stop func()) {
	ctx, lose := context.WithCancelCause(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(checkEvery, func() {
		defer close(done)
		for keepGoing := true; keepGoing && w.Queues.Config(w.Queue).Renew; keepGoing = wait.For(ctx, checkEvery) {
			err := w.settle(ctx, receipts, queueapi.Outcome{Verdict: queueapi.Extend, Time: lockUntil(leaseEnd)})
			if err != nil && !hasKind(err, queueapi.Unavailable) {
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

// finish settles jobs, retrying for up to the lease duration. If it never succeeds, the lease expires.
func (w *Worker) finish(posting context.Context, receipts []string, o queueapi.Outcome, limits limits) {
	for end := time.Now().Add(limits.lease()); posting.Err() == nil; wait.For(posting, settleTimeout) {
		if !hasKind(w.settle(posting, receipts, o), queueapi.Unavailable) || time.Now().After(end) {
			return
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	_ = w.settle(ctx, receipts, o)
}

func (w *Worker) settle(ctx context.Context, receipts []string, o queueapi.Outcome) error {
	if o.Verdict == queueapi.Ack && w.Queues.KeepsResults(w.Queue) {
		o.Results = slices.Repeat([]*queuewire.ResultReport{{DurationMillis: -1}}, len(receipts))
	}
	errs, err := w.Queues.Settle(ctx, w.Caller, w.Queue, receipts, o)
	return cmp.Or(append(errs, err)...)
}
