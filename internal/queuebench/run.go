package queuebench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/wait"
)

// overtime is how long a run may catch up after its end. Then publishers stop, and jobs take no more
// time. Otherwise a rate that is far too high would make it last for hours.
const overtime = 10 * time.Second

// ErrLost says that a group has not finished all jobs that the broker has confirmed.
var ErrLost = errors.New("jobs are lost or stuck")

// Phase is a part of a run.
type Phase int32

// The phases, in their order.
const (
	Joining Phase = iota
	WarmingUp
	Measuring
	Draining
)

func (p Phase) String() string {
	return [...]string{"joining", "warming up", "measuring", "finishing"}[p]
}

// Run is one measurement.
type Run struct {
	load    Load
	queue   Queue
	ledger  *ledger
	window  window
	began   time.Time
	fail    context.CancelCauseFunc
	running sync.WaitGroup

	phase       atomic.Int32
	cutShort    atomic.Bool
	backlogFull atomic.Bool
	publishers  atomic.Int64 // that have not ended
	number      atomic.Int64 // of the last job that a publisher has taken on
	published   atomic.Int64
	attempts    atomic.Int64 // deliveries that are no repeats
	acked       atomic.Int64

	toStored, toStart, toAck *bench.Timings
}

// New prepares a run.
func New(q Queue, l Load) *Run {
	return &Run{
		load: l, queue: q, ledger: newLedger(l.Groups, l.backlog()), began: time.Now(),
		toStored: bench.NewTimings(), toStart: bench.NewTimings(), toAck: bench.NewTimings(),
	}
}

// Progress may be called at any time.
func (r *Run) Progress() (_ Phase, acked int64, unfinished int) {
	return Phase(r.phase.Load()), r.acked.Load(), r.ledger.unfinished()
}

// Measure may be called once. An error comes with a result if the warm-up was over. Unless the error
// is [ErrLost], that result has no groups.
func (r *Run) Measure(ctx context.Context) (*Result, error) {
	ctx, r.fail = context.WithCancelCause(ctx)
	result := &Result{MaxBacklog: r.load.backlog()}
	err := r.pass(ctx, result)
	r.fail(nil)
	r.running.Wait()
	if result.Seconds == 0 {
		return nil, err
	}
	result.JobsPerSecond = r.window.jobs() / result.Seconds
	result.Stored = r.toStored.Distribution()
	result.Start = r.toStart.Distribution()
	result.Ack = r.toAck.Distribution()
	result.Published = r.published.Load()
	result.CutShort = r.cutShort.Load()
	result.BacklogFull = r.backlogFull.Load()
	if err != nil {
		return result, err
	}
	result.Groups = r.ledger.balance()
	if n := r.ledger.unfinished(); n > 0 {
		return result, fmt.Errorf("%w: %d of %d are not finished, and none came for %v", ErrLost, n, result.Published, r.load.LostAfter)
	}
	return result, nil
}

// pass goes through the phases.
func (r *Run) pass(ctx context.Context, result *Result) error {
	if err := r.join(ctx); err != nil {
		return err
	}
	r.phase.Store(int32(WarmingUp))
	more, stop := context.WithCancel(ctx)
	defer stop()
	start := r.now()
	for i := range r.load.Publishers {
		r.startPublisher(func() error { return r.newPublisher(i).run(ctx, more, start) })
	}
	wait.For(ctx, r.load.Warmup)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	r.phase.Store(int32(Measuring))
	r.count(ctx, result)

	r.phase.Store(int32(Draining))
	if r.load.Rate == 0 {
		stop()
	}
	// Even with the least backlog, the last job waits for another one, and both may fail once.
	cut := time.AfterFunc(overtime+4*r.load.JobTime, func() {
		r.cutShort.Store(true)
		stop()
	})
	defer cut.Stop()
	return r.drain(ctx)
}

// join starts the workers, and waits until each group has finished a first job of each client.
// Connecting and logging in must not count as latency, and Apache Kafka takes seconds
// to give partitions to a new group.
func (r *Run) join(ctx context.Context) error {
	for group := range r.load.Groups {
		r.running.Go(func() {
			err := r.queue.Work(ctx, group, r.load.Workers, func(d Delivery) { r.handle(ctx, group, d) })
			if err != nil {
				r.fail(err)
			}
		})
	}
	for i := range max(r.load.Clients, 1) {
		r.startPublisher(func() error {
			j := job{number: int64(-i)} // the schedule begins with 1
			if !r.ledger.open(ctx, j.number) {
				return nil
			}
			return r.newPublisher(i).publish(ctx, j)
		})
	}
	if err := r.drain(ctx); err != nil {
		return err
	}
	if r.ledger.unfinished() > 0 {
		return fmt.Errorf("the workers have not finished the first job within %v", r.load.LostAfter)
	}
	return nil
}

// count waits for the time that counts, and sets the publishers' rate.
func (r *Run) count(ctx context.Context, result *Result) {
	if r.load.Begin != nil {
		r.load.Begin()
	}
	began := r.now()
	published := r.published.Load()
	r.window.set(began, math.MaxInt64)
	wait.For(ctx, r.load.Duration)
	ended := r.now()
	r.window.set(began, ended)
	result.Seconds = (ended - began).Seconds()
	result.PublishedPerSecond = float64(r.published.Load()-published) / result.Seconds
	if r.load.End != nil {
		r.load.End()
	}
}

// drain waits until all jobs are published and finished, or until nothing happens any more.
func (r *Run) drain(ctx context.Context) error {
	var events int64
	const step = 20 * time.Millisecond
	var quiet time.Duration // counted in steps, so that it stands still while the program is suspended
	for r.publishers.Load() > 0 || r.ledger.unfinished() > 0 {
		if now := r.published.Load() + r.attempts.Load() + r.acked.Load(); now > events {
			events = now
			quiet = 0
		}
		quiet += step
		if quiet-r.load.JobTime > r.load.LostAfter || !wait.For(ctx, step) {
			break
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	// A job that was never confirmed may be missing without being lost.
	if g := r.ledger.balance()[0]; g.Finished+g.Lost > r.published.Load() {
		return fmt.Errorf("the brokers have not confirmed a published job for %v", r.load.LostAfter)
	}
	return nil
}

// now does not follow steps of the machine's clock.
func (r *Run) now() time.Duration { return time.Since(r.began) }

func (r *Run) warm() bool { return Phase(r.phase.Load()) >= Measuring }

// note adds the time since a job was due, unless the run still warms up.
func (r *Run) note(times *bench.Timings, j job) {
	if r.warm() {
		times.Add(r.now() - j.due)
	}
}
