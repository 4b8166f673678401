package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// Simulation is one run: a cluster, clients, faults, and the judgement.
type Simulation struct {
	Seed   uint64
	Nodes  int
	Phases int // each with its faults, which end before the next

	// Faults, where not nil, are the only ones to make, by name, and no replicas are
	// moved; one about every FaultEvery (zero: 600 ms).
	Faults     []string
	FaultEvery time.Duration

	// Sick gives one of three nodes a fault that never ends, in the place of the phases. The seed chooses the node.
	Sick *Sickness
	// Slow gives one of three nodes a fault before the phases, until it is demoted. The seed chooses the node.
	Slow *Slowness
	// SickFor, if not zero, is when the progress and the reports are checked a second time.
	SickFor time.Duration

	// Kafka lets clients of franz-go take part, which cost more than the others.
	Kafka bool

	// OneTopic is for runs that are after what happens seldom: they cost less.
	OneTopic bool

	// Queues has share groups work on two more topics.
	Queues bool

	// Library has programs with package client work on queues of their own, in the place of some other
	// clients. It adds the faults of libraryFaultKinds. It cannot be combined with Operator or Resized.
	Library bool

	// Turns gives those groups priorities, fairness or both, and the queues of an Operator both.
	Turns bool

	// Transactions has clients write transactions to two more topics.
	Transactions bool

	// Operator makes it a run of other queues and nothing else, with an operator whose actions
	// count as faults.
	Operator bool
	// Steady, with Operator, makes it a run of one queue with slow jobs, whose workers never die.
	// The operator's actions must not be among the Faults.
	Steady *Steady

	// Resized makes it a run in which the cluster grows and shrinks, and loses what its status says it can lose.
	// Nodes is then how many it begins with: one or three. Of the other fields only Seed, Serve and Dir count.
	Resized *Resized

	// Mirrored has mirrors copy the cluster to a second one. It can be combined only with Transactions and the faults.
	Mirrored *Mirrored

	// HTTP has some workers of the queues use the HTTP API, and without Operator a publisher too.
	HTTP bool
	// SQS has them use SQS instead. It cannot be combined with Operator.
	SQS bool

	// Tiered moves old records to a store, which has faults too. It cannot be combined with Steady.
	Tiered bool

	// TLS has the nodes encrypt what they say to each other.
	TLS bool

	// FS, Serve and ServeQueues are Config's.
	FS    func(node int32, disk vfs.FS) vfs.FS
	Serve func(n *node.Node) node.Core

	// Dir is where history and trace are written; it must exist.
	Dir string
}

// Result is what came of a Simulation.
type Result struct {
	Seed     uint64
	Dir      string // of history and trace
	Nodes    int
	Virtual  time.Duration
	Ops      int64 // of the history
	Requests int64 // that clients sent
	Refused  int64 // answers that say to try again
	Failed   int64 // requests without an answer
	Moves    int64 // of replicas, that were begun or taken back
	Faults   map[string]int
	Tiered   TieredFigures
	Report   *history.Report

	Transactions *listappend.Report

	// Library is about the queues of package client, or nil. LongestWait is how long one of their ready jobs
	// has waited for a worker without faults.
	Library     *history.Report
	LongestWait time.Duration

	// Copy is about the target of a run that is Mirrored, or nil.
	Copy   *history.Report
	Mirror MirrorFigures

	// LongestPause is measured in a run that is Resized.
	LongestPause time.Duration

	// Complaints are answers that no client may get.
	Complaints []string

	// Err is why the run did not come to its end.
	Err error
}

// OK tells whether nothing was wrong.
func (r *Result) OK() bool {
	return r.Err == nil && len(r.Complaints) == 0 && r.Report != nil && r.Report.Total() == 0 && r.Transactions.Total() == 0 &&
		(r.Library == nil || r.Library.Total() == 0) && (r.Copy == nil || r.Copy.Total() == 0)
}

// FaultCount is how many faults were made.
func (r *Result) FaultCount() (total int) {
	for _, n := range r.Faults {
		total += n
	}
	return total
}

// String is what was wrong, or the figures.
func (r *Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d, %d nodes, %v: %d operations, %d requests (%d refused, %d unanswered), %d moves of replicas, %d faults",
		r.Seed, r.Nodes, r.Virtual.Round(time.Second), r.Ops, r.Requests, r.Refused, r.Failed, r.Moves, r.FaultCount())
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		fmt.Fprintf(&b, ", %s %d", name, r.Faults[name])
	}
	if r.LongestPause > 0 {
		fmt.Fprintf(&b, "; the longest pause is %v", r.LongestPause.Round(time.Millisecond))
	}
	if r.Tiered.Runs > 0 {
		fmt.Fprintf(&b, "\n%v", r.Tiered)
	}
	if r.Err != nil {
		fmt.Fprintf(&b, "\n%v", r.Err)
	}
	if r.Report != nil {
		fmt.Fprintf(&b, "\n%v", r.Report)
		for _, a := range r.Report.Anomalies {
			fmt.Fprintf(&b, "\n%v", a)
		}
	}
	if r.Transactions != nil && r.Transactions.Transactions > 0 {
		fmt.Fprintf(&b, "\n%v", r.Transactions)
		for _, a := range r.Transactions.Anomalies {
			fmt.Fprintf(&b, "\n%v", a)
		}
	}
	if r.Library != nil {
		fmt.Fprintf(&b, "\nthe library: %v; the longest wait is %v", r.Library, r.LongestWait.Round(time.Millisecond))
		for _, a := range r.Library.Anomalies {
			fmt.Fprintf(&b, "\n%v", a)
		}
	}
	if r.Copy != nil {
		fmt.Fprintf(&b, "\nthe target: %v; %+v", r.Copy, r.Mirror)
		for _, a := range r.Copy.Anomalies {
			fmt.Fprintf(&b, "\n%v", a)
		}
	}
	for _, c := range r.Complaints {
		fmt.Fprintf(&b, "\n%s", c)
	}
	return b.String()
}

// Times of a run, virtual.
const (
	healthyWithin = 2 * time.Minute
	goesOnWithin  = 10 * time.Second // once it is healthy
	readWithin    = 5 * time.Minute
	phaseLasts    = 12 * time.Second
	faultEvery    = 600 * time.Millisecond // unless a Simulation says otherwise
)

// Run runs the simulation. It is called in a bubble.
func (s Simulation) Run() *Result {
	r := &Result{Seed: s.Seed, Dir: s.Dir, Nodes: s.Nodes}
	files, err := s.create()
	if err != nil {
		r.Err = err
		return r
	}
	began := time.Now()
	r.Err = s.run(r, files)
	r.Virtual = time.Since(began)
	r.Err = errors.Join(r.Err, s.judge(r, files))
	return r
}

// runFiles are what a run writes.
type runFiles struct {
	history, trace *os.File
	recorder       *history.Recorder
}

func (s Simulation) create() (f runFiles, err error) {
	if f.history, err = os.Create(filepath.Join(s.Dir, "history")); err != nil {
		return f, err
	}
	if f.trace, err = os.Create(filepath.Join(s.Dir, "trace")); err != nil {
		return f, errors.Join(err, f.history.Close())
	}
	f.recorder = history.NewRecorder(f.history, history.RecorderOptions{})
	return f, nil
}

// topics are the workload's.
func (s Simulation) topics() []*Topic {
	if s.Resized != nil {
		return s.Resized.topics(s.Seed)
	}
	all := []*Topic{{Name: "plain", Partitions: 2, Factor: 5, Configs: map[string]string{"segment.ms": "3600000"}}}
	if !s.OneTopic {
		all = append(all,
			&Topic{Name: "rolling", Partitions: 1, Configs: map[string]string{"segment.ms": "2000"}},
			&Topic{Name: "trimmed", Partitions: 1, Trimmed: true, Configs: map[string]string{"segment.ms": "3000"}},
		)
	}
	if s.Queues {
		all = append(all, queues(s.Seed)...)
	}
	if s.Turns {
		takeTurns(all, s.Seed)
	}
	if s.Transactions {
		all = append(all, transactionTopics()...)
	}
	if s.Tiered {
		tierTopics(all, s.Seed)
	}
	return all
}

// config describes the run's cluster.
func (s Simulation) config(trace *Trace) Config {
	cfg := Config{
		Seed: s.Seed, Nodes: s.Nodes, FS: s.FS, Serve: s.Serve, Static: map[string]string{}, Trace: trace, HTTP: s.HTTP, SQS: s.SQS,
		Network: simnet.Config{SlowOneIn: 500, SlowDelay: 30 * time.Millisecond, KeepBytes: 16 << 10},
	}
	if s.Resized != nil {
		s.Resized.configure(&cfg)
	}
	if s.TLS {
		cfg.Secrets = filepath.Join(s.Dir, "certificates")
	}
	if s.Operator || s.Tiered { // each check finds out which jobs are finished
		cfg.Static["log.retention.check.interval.ms"] = "1000"
	}
	if s.Tiered {
		cfg.Store = newFaultyStore(s.Seed)
		cfg.Static["remote.log.manager.task.interval.ms"] = "300"
	}
	return cfg
}

// run is the run itself.
func (s Simulation) run(r *Result, files runFiles) (err error) {
	trace := NewTrace(files.trace)
	trace.Add("seed %d, %d nodes, %d phases", s.Seed, s.Nodes, s.Phases)
	c := New(s.config(trace))
	defer func() {
		err = errors.Join(err, c.Heal(), c.Close())
	}()
	w := newWorkload(c, s.Seed, files.recorder, s.topics())
	w.moving = len(s.Faults) == 0 && s.Sick == nil && s.Slow == nil
	f := newFaults(c, s.Seed)
	if s.Operator {
		f.operator = newOperator(w, s.Steady)
		f.operator.turns = s.Turns
	}
	if s.Library {
		w.library = w.newLibrary()
		f.library = w.library
	}
	f.choose(s.Faults)
	defer func() {
		r.Faults = f.counts
		r.Requests, r.Refused, r.Failed = w.requests.Load(), w.refusals.Load(), w.failedAsks.Load()
		r.Moves = w.moves.Load()
		if store, ok := c.cfg.Store.(*faultyStore); ok {
			r.Tiered = TieredFigures{1, w.onlyStored, store.downloaded.Load(), store.disturbed.Load(), store.landedLate.Load()}
		}
		r.Complaints = w.mu.complaints
		if r.Transactions = (&listappend.Report{}); err == nil || r.Copy != nil {
			err = errors.Join(err, s.judgeTransactions(r, w))
		}
		if s.Operator {
			err = errors.Join(err, s.judgeOperated(r, w, f.operator.queues))
		}
		if s.Library {
			err = errors.Join(err, s.judgeLibrary(r, w.library))
		}
		trace.Add("refusals: %v", w.mu.codes)
	}()
	if s.Resized != nil {
		return s.Resized.run(r, w, f.counts)
	}
	if err := c.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), healthyWithin)
	defer cancel()
	if err := c.AwaitHealthy(ctx); err != nil {
		return err
	}
	if s.Operator {
		return s.runOperated(ctx, w, f)
	}
	if err := w.create(ctx); err != nil {
		return err
	}
	if s.Mirrored != nil {
		return s.runMirrored(r, w, f)
	}
	return s.phases(c, w, f)
}

// phases lets clients work and faults happen, heals, and reads all.
func (s Simulation) phases(c *Cluster, w *workload, f *faults) error {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	working, stop := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	defer clients.Wait()
	defer cancel()
	if s.Library {
		defer w.library.Close()
		if err := w.library.Start(); err != nil {
			return err
		}
	}
	w.start(ctx, &clients)
	w.startTransactions(ctx, clients.Go)
	w.startWorkers(working, &workers)
	if s.Kafka {
		if err := w.startKafka(ctx, clients.Go); err != nil {
			return err
		}
	}
	if s.Slow != nil {
		if err := errors.Join(s.Slow.awaitDemotion(ctx, w, c.nodes[s.Seed%3]), s.heal(c)); err != nil {
			return err
		}
	}
	if s.Sick != nil {
		if err := s.Sick.outlive(ctx, w, c.nodes[s.Seed%3], s.SickFor); err != nil {
			return err
		}
		if err := s.heal(c); err != nil {
			return err
		}
	}
	for phase := range s.Phases {
		c.trace("phase %d", phase)
		wait.For(ctx, time.Second)
		f.run(ctx, phaseLasts, cmp.Or(s.FaultEvery, faultEvery))
		if err := s.heal(c); err != nil {
			return err
		}
		if err := w.recovers(ctx); err != nil {
			return err
		}
	}
	cancel()
	if s.Library {
		w.library.Finish()
	}
	clients.Wait()
	c.trace("all clients are done")
	draining, end := context.WithTimeout(working, readWithin)
	defer end()
	if err := w.drain(draining); err != nil {
		return err
	}
	stop()
	workers.Wait()
	return s.readAll(c, w)
}

// heal ends all faults and waits until the cluster is well.
func (s Simulation) heal(c *Cluster) error {
	if err := c.Heal(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), healthyWithin)
	defer cancel()
	if err := c.AwaitHealthy(ctx); err != nil {
		return err
	}
	c.trace("the cluster is healthy")
	return nil
}

// readAll reads everything, and once more after all nodes lost their power.
func (s Simulation) readAll(c *Cluster, w *workload) error {
	ctx, cancel := context.WithTimeout(context.Background(), readWithin)
	defer cancel()
	if err := errors.Join(w.awaitUploads(), w.readLists(ctx), w.readAll(ctx), w.checkCopies(ctx)); err != nil {
		return err
	}
	for _, n := range c.nodes {
		n.Kill(crashfs.DropAll, true)
	}
	if err := s.heal(c); err != nil {
		return err
	}
	return errors.Join(w.readAll(ctx), w.checkGroups(ctx), w.checkQueues(ctx), w.readLists(ctx), w.readTakenOffsets(ctx))
}

// judgeTransactions checks what clients saw of transactions. If that is wrong, it writes all of
// it to a file. A run that did not come to its end has no final reading to compare with.
func (s Simulation) judgeTransactions(r *Result, w *workload) error {
	r.Transactions = listappend.Check(&w.transactions.history)
	if r.Transactions.Total() == 0 {
		return nil
	}
	f, err := os.Create(filepath.Join(s.Dir, "transactions"))
	if err != nil {
		return err
	}
	return errors.Join(w.transactions.write(f), f.Close())
}

// judge checks the history.
func (s Simulation) judge(r *Result, files runFiles) error {
	r.Ops += files.recorder.Ops()
	err := errors.Join(files.recorder.Flush(), files.trace.Close())
	if err != nil || s.Operator {
		return errors.Join(err, files.history.Close())
	}
	if _, err := files.history.Seek(0, 0); err != nil {
		return errors.Join(err, files.history.Close())
	}
	r.Report, err = history.Check(s.checkOptions(r), files.history)
	return errors.Join(err, files.history.Close())
}

// checkOptions tell the history checker about the topics.
func (s Simulation) checkOptions(r *Result) history.Options {
	opts := history.Options{KeepsAll: true, MaxAnomalies: 20, Lock: lockTime, LateAcks: s.HTTP || s.SQS}
	for _, t := range s.topics() {
		if t.Trimmed || t.Shortened {
			opts.Trimmed = append(opts.Trimmed, t.Name)
		}
		if t.keyed() {
			opts.Keys = map[string]func(history.Value) []byte{t.Name: t.keyOf}
		}
		if t.Group != nil && r.Err == nil {
			opts.Queues = append(opts.Queues, t.Name)
		}
	}
	return opts
}
