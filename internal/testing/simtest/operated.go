package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// A run with an operator (Simulation.Operator) has only queues. They are created and managed with
// the code of the command line. What publishers, workers and the operator did is checked against the
// promises of a queue (history.CheckPromises).

// operatedQueue is a queue of such a run.
type operatedQueue struct {
	Topic
	ordered bool

	// The operator may purge it and create its topic again, redrive it, or rewind it.
	disposable, redrivable, rewindable bool

	// troubled has a job for a time after the run. It may get jobs that are too large for its dead-letter
	// topic, and batches that cannot be decoded.
	troubled bool

	// late is a group that comes during the run, and is made only of configs.
	late bool
}

func (q *operatedQueue) queue() admin.Queue { return admin.Queue{Topic: q.Name, Group: q.group()} }

// operatedQueues are the queues of a run. Retention and compaction remove their records as soon as they may.
func operatedQueues() []*operatedQueue {
	short := map[string]string{"segment.ms": "1000", "retention.ms": "1000"}
	some := map[string]string{"segment.ms": "2000", "retention.ms": "15000"}
	compacted := map[string]string{"segment.ms": "1000", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
	return []*operatedQueue{
		{Topic: Topic{Name: "accounts", Partitions: 2, Configs: some}, ordered: true, disposable: true, redrivable: true},
		{Topic: Topic{Name: "orders", Partitions: 1, Configs: short}, disposable: true, redrivable: true},
		{Topic: Topic{Name: "orders", Partitions: 1, Configs: short, GroupName: "shipping"}, redrivable: true},
		{Topic: Topic{Name: "prices", Partitions: 1, Configs: compacted}},
		{Topic: Topic{Name: "troubled", Partitions: 1, Poisoned: true}, ordered: true, troubled: true},
		{Topic: Topic{Name: "troubled", Partitions: 1, Poisoned: true, GroupName: "late"}, late: true},
	}
}

// Times of such a run, virtual.
const (
	calmWithin    = 30 * time.Second // for each queue to deliver a new job
	drainedWithin = 90 * time.Second
)

// runOperated lets clients work, and the operator act between faults. Then it lets the queues finish.
func (s Simulation) runOperated(ctx context.Context, w *workload, f *faults) error {
	o := f.operator
	if err := o.createQueues(ctx); err != nil {
		return err
	}
	defer o.stopClients()
	o.startClients()
	for phase := range s.Phases {
		w.cluster.trace("phase %d", phase)
		wait.For(context.Background(), time.Second)
		f.run(context.Background(), phaseLasts, cmp.Or(s.FaultEvery, faultEvery))
		err := s.heal(w.cluster)
		o.acting.Wait()
		if err == nil && o.backedUp != nil {
			f.counts["restored backup"]++
			err = o.restoreBackup(func() error { return s.heal(w.cluster) })
		}
		if err == nil && f.restores && (phase == 0 || f.rng.IntN(2) == 0) {
			f.counts[restoreFault]++
			if err = o.restore(f.shuffled()); err == nil {
				err = s.heal(w.cluster)
			}
		}
		if err = errors.Join(err, o.failed); err != nil {
			return err
		}
		o.calm()
	}
	return errors.Join(o.finish(), w.awaitUploads())
}

// clients are publishers or workers that end together.
type clients struct {
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newClients() *clients {
	c := &clients{}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (c *clients) stop() {
	if c != nil {
		c.cancel()
		c.wg.Wait()
	}
}

// startClients starts a publisher for each topic, and workers for each queue that exists.
func (o *operator) startClients() {
	o.publishers = newClients()
	for _, q := range o.queues {
		if o.groupsOf(q)[0] == q {
			p, ctx := o.newPublisher(q), o.publishers.ctx
			o.publishers.wg.Go(func() { p.run(ctx) })
		}
		if !q.late || o.lateBegun {
			o.startWorkers(q)
		}
	}
}

func (o *operator) startWorkers(q *operatedQueue) {
	c := newClients()
	o.workers[q] = c
	if o.steady != nil {
		for range 7 {
			k := &steadyWorker{Steady: *o.steady, w: o.w, client: o.w.newClient(), rng: o.w.derive(), topic: &q.Topic}
			c.wg.Go(func() { k.run(c.ctx) })
		}
		return
	}
	for i := range 2 {
		work := o.w.anyWorker(&q.Topic, i)
		c.wg.Go(func() { work(c.ctx) })
	}
}

func (o *operator) stopClients() {
	o.acting.Wait()
	o.publishers.stop()
	for _, c := range o.workers {
		c.stop()
	}
}

// groupsOf returns the queues that have the same topic as q.
func (o *operator) groupsOf(q *operatedQueue) []*operatedQueue {
	return slices.DeleteFunc(slices.Clone(o.queues), func(other *operatedQueue) bool { return other.Name != q.Name })
}

// calm waits until each queue has delivered a job that is published from now on.
func (o *operator) calm() {
	start := o.w.history.Now()
	ctx, cancel := context.WithTimeout(context.Background(), calmWithin)
	defer cancel()
	waiting := map[string]bool{}
	for q := range o.workers {
		waiting[q.group()] = true
	}
	queues := len(waiting)
	for len(waiting) > 0 && wait.For(ctx, time.Second) {
		events, fresh := o.w.events.All(), map[history.Value]bool{}
		for i := range events {
			e := &events[i]
			fresh[e.Job] = fresh[e.Job] || e.Kind == history.Published && e.Outcome == history.OK && e.Start >= start
		}
		for i := range events {
			if e := &events[i]; e.Kind == history.Delivered && fresh[e.Job] {
				delete(waiting, e.Queue)
			}
		}
	}
	o.w.cluster.trace("%d of %d queues go on", queues-len(waiting), queues)
	for q := range o.workers {
		o.note(q, history.Event{Kind: history.Calm, Start: start})
	}
}

// judgeOperated checks the promises, and writes the events as text.
func (s Simulation) judgeOperated(r *Result, w *workload, queues []*operatedQueue) error {
	opts := history.PromiseOptions{Lock: lockTime, MaxAnomalies: 20}
	if s.Steady != nil {
		opts.Lock, opts.JobTime = steadyLock, steadyJob
	}
	for _, q := range queues {
		if q.ordered {
			opts.Ordered = append(opts.Ordered, q.group())
		}
	}
	r.Report = history.CheckPromises(opts, w.events.All())
	r.Ops = r.Report.Ops
	f, err := os.Create(filepath.Join(s.Dir, "events"))
	if err != nil {
		return fmt.Errorf("write events: %w", err)
	}
	return errors.Join(w.events.Write(f), f.Close())
}
