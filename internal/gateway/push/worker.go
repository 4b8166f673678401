package push

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// maxWaitWithClaim limits how long a take waits for jobs while holding a claim on the shared memory budget.
const maxWaitWithClaim = time.Second

var takeBackoff = wait.Backoff{First: 100 * time.Millisecond, Max: 10 * time.Second}

// Result is the interpretation of an endpoint's response.
type Result struct {
	// Outcome is how the job is settled, unless the flow decides that a failure does not count as an attempt.
	queueapi.Outcome
	Kind       flow.Kind
	RetryAfter time.Duration

	// overran is true if the queue's maximum running time has passed, or will pass before the job is settled.
	overran bool
}

// WorkerConfig says what a Worker does. All fields are required.
type WorkerConfig struct {
	Queues *queueapi.Service
	Caller queueapi.Caller
	Queue  queueapi.Queue
	// Definition is the key of the push or the subscription. Jobs are taken with its owner's permissions and quota.
	Definition string
	// Most returns how many requests may be open.
	Most func() int
	// Timeout returns how long the handler may take.
	Timeout func() time.Duration
	// Post sends a job, and waits for the response until the timeout. Its context ends if the job's lease is lost.
	Post func(_ context.Context, _ *queueapi.Job, timeout time.Duration) Result
	// Idle is called after a take without jobs, with its error if it had one.
	Idle func(context.Context, error)
}

// Worker posts the jobs of one queue. It keeps only as many as it can start.
type Worker struct {
	WorkerConfig
	mu struct {
		sync.Mutex
		flow *flow.Flow
	}
	// changed signals that a slot may have become free. It has capacity 1.
	changed chan struct{}
	tasks   sync.WaitGroup

	// owner is charged for the Worker's memory. Only Run's goroutine uses this field and the next three.
	owner budget.Owner
	// jobCost is the memory cost of the largest job of the last take.
	jobCost int64
	// lastDenial is the permission error that was last passed to Idle, or empty.
	lastDenial string
	// overBudget is true if some jobs of the last take did not fit into the memory budget.
	overBudget bool
	// lacksMemory is true while Run waits for memory.
	lacksMemory atomic.Bool
}

// NewWorker returns a Worker that does not run yet.
func NewWorker(cfg WorkerConfig) *Worker {
	w := &Worker{WorkerConfig: cfg, changed: make(chan struct{}, 1), owner: budget.Owner{Part: cfg.Definition}, jobCost: requestBytes}
	w.mu.flow = flow.New(cfg.Queues.Now(), flow.Config{Slots: 1})
	return w
}

// Run takes jobs until the taking context ends, and returns once their requests have finished. Open requests are cut
// off when the posting context ends. While the cluster is on hold, Run starts no requests.
func (w *Worker) Run(taking, posting context.Context) {
	defer w.tasks.Wait()
	for failures := 0; taking.Err() == nil && w.Queues.AwaitResume(taking); {
		room, look, pause := w.nextTake()
		if room == 0 && !look {
			wait.OrWake(taking, min(pause, time.Second), w.changed)
			continue
		}
		limits := w.limits()
		take := queueapi.Take{Max: room, Wait: queueapi.MaxWait, Visibility: limits.lease(), Insist: true, Pushes: true}
		var jobs []heldJob
		var err error
		looked := false
		if look {
			take.Wait = 0 // after a wait, the next jobs would no longer be the inspected ones
			take.Max, looked, err = w.skipHeldBack(taking)
		}
		if take.Max > 0 {
			jobs, err = w.takeForOwner(taking, take)
		}
		if err == nil {
			failures = 0
		}
		switch {
		case len(jobs) > 0 && limits != w.limits(): // the limits changed during the wait, so the lease may be too short
			w.giveBack(taking, jobs)
		case len(jobs) > 0 && w.Queues.Definitions().Hold() != cluster.NoHold: // the hold began during the wait
			w.giveBack(taking, jobs)
		case len(jobs) > 0:
			w.start(taking, posting, jobs, limits)
		case !w.overBudget && (!looked || err != nil) && taking.Err() == nil:
			w.Idle(taking, w.unlessReported(err))
			wait.For(taking, takeBackoff.Pause(failures)) // back off even without an error, because takes return at once during shutdown
			failures++
		}
	}
}

// nextTake returns how many jobs to take, and whether to look at the next jobs first. If there is nothing to do,
// the caller asks again after pause.
func (w *Worker) nextTake() (jobs int, look bool, pause time.Duration) {
	c := w.Queues.Config(w.Queue)
	cfg := flow.Config{Slots: w.Most(), Grace: units.Millis(c.PushGraceMillis), HasRate: c.Rate.Jobs > 0 || c.KeyRate.Jobs > 0}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.flow.Config = cfg
	return w.mu.flow.Room(time.Now())
}

func (w *Worker) take(ctx context.Context, take queueapi.Take) ([]heldJob, error) {
	fit, first := w.awaitMemory(ctx)
	if fit == 0 {
		return nil, ctx.Err()
	}
	take.Max = min(take.Max, fit, queueapi.MaxBatch)
	if first != nil {
		take.Wait = min(take.Wait, maxWaitWithClaim)
	}
	return w.takeWithinBudget(ctx, take, first)
}

// skipHeldBack looks at the next jobs, and delays those that the flow holds back. It returns how many of the others to take.
func (w *Worker) skipHeldBack(ctx context.Context) (take int, looked bool, _ error) {
	jobs, err := w.takeForOwner(ctx, queueapi.Take{Max: queueapi.MaxBatch, Wait: queueapi.MaxWait, Look: true})
	w.mu.Lock()
	waits, take := w.mu.flow.Look(time.Now(), flowJobs(jobs))
	w.mu.Unlock()
	receipts := map[flow.Wait][]string{}
	for i, how := range waits {
		jobs[i].claim.Release()
		receipts[how] = append(receipts[how], jobs[i].Receipt)
	}
	wait.Each(slices.Collect(maps.Keys(receipts)), queueapi.MaxBatch, func(how flow.Wait) error {
		return w.settle(ctx, receipts[how], outcomeOf(how)) // after an error, the jobs are redelivered
	})
	return take, len(jobs) > 0, err
}

// start posts the jobs that the flow chooses, and gives the others back.
func (w *Worker) start(taking, posting context.Context, jobs []heldJob, limits limits) {
	var unneeded []heldJob
	skipped := map[flow.Wait][]string{}
	for i, choice := range w.choose(jobs) {
		switch j := jobs[i]; {
		case choice.Request != nil:
			w.Queues.ChargeWork(w.Definition, &j.Job)
			w.tasks.Go(func() { w.work(posting, &j, choice.Request, limits) })
		case choice.Delay == 0:
			unneeded = append(unneeded, j)
		default:
			j.claim.Release()
			skipped[choice.Wait] = append(skipped[choice.Wait], j.Receipt)
		}
	}
	for how, receipts := range skipped {
		w.tasks.Go(func() { w.finish(posting, receipts, skipOutcome(how), limits) })
	}
	w.giveBack(taking, unneeded)
}

func flowJobs(jobs []heldJob) []flow.Job {
	taken := make([]flow.Job, len(jobs))
	for i := range jobs {
		j := &jobs[i]
		taken[i] = flow.Job{Place: flow.Place{Partition: j.Partition, Offset: j.Offset}, Attempt: j.Attempt(), Bytes: len(j.Value), Published: time.UnixMilli(j.Timestamp)}
		taken[i].Key = hashOfKey(j.Key)
	}
	return taken
}

// hashOfKey returns flow.Job.Key.
func hashOfKey(key []byte) uint64 {
	if len(key) == 0 {
		return 0
	}
	return xxhash.Sum64(key)
}

func (w *Worker) choose(jobs []heldJob) []flow.Choice {
	taken := flowJobs(jobs)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.flow.Choose(time.Now(), taken)
}

// end notes the result of a request, and returns what becomes of its job.
func (w *Worker) end(request *flow.Request, r Result) queueapi.Outcome {
	defer signal(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	how, counts := w.mu.flow.End(time.Now(), request, r.Kind, r.RetryAfter)
	if counts || !r.Kind.IsFailure() {
		return r.Outcome
	}
	o := outcomeOf(how)
	if r.overran && how.Delay > 0 { // after the maximum running time, a snooze would count as an attempt
		o = queueapi.Outcome{Verdict: queueapi.Excuse, Time: how.Delay}
	}
	o.Reason = r.Reason
	o.Error = r.Error
	return o
}

func outcomeOf(w flow.Wait) queueapi.Outcome {
	switch {
	case w.Delay == 0:
		return queueapi.Outcome{Verdict: queueapi.Return}
	case w.Behind:
		return queueapi.Outcome{Verdict: queueapi.Snooze, Time: w.Delay}
	}
	return queueapi.Outcome{Verdict: queueapi.Postpone, Time: w.Delay}
}

// skipOutcome is outcomeOf for jobs that were not posted.
func skipOutcome(w flow.Wait) queueapi.Outcome {
	switch {
	case w.Delay == 0:
		return queueapi.Outcome{Verdict: queueapi.Return}
	case w.Behind:
		return queueapi.Outcome{Verdict: queueapi.Skip, Time: w.Delay}
	}
	return queueapi.Outcome{Verdict: queueapi.SkipInPlace, Time: w.Delay}
}

// resetFailures clears the flow's failures and pauses. It does not change the delays stored in the queue.
func (w *Worker) resetFailures() {
	defer signal(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.flow.Resume()
}

func (w *Worker) flowStatus() flow.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.flow.Status(time.Now())
}

// signal wakes the goroutine that reads a channel of capacity 1.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
