package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/wait"
)

// Mirrored describes a run in which package mirror copies the cluster to a second one, the target.
type Mirrored struct {
	Nodes int // of the target

	// Plant, if not nil, may change each request that a mirror sends to either cluster.
	Plant func(kmsg.Request)
}

// MirrorFigures say what happened to the mirrors and the target of a run.
type MirrorFigures struct {
	Kills   int64 // of mirrors
	Faults  int   // of the target
	Lost    int64 // offsets that were reported as lost
	Offsets int   // different ones of groups, which were seen at the target
}

// isCopy reports whether the workload is that of a target.
func (w *workload) isCopy() bool { return w.mirroring != nil && w.mirroring.target == w }

// mirroring is the target of a run, and the mirrors that write to it. Each cluster has a network of its own, and a
// mirror has a host in both.
type mirroring struct {
	Simulation
	source, target *workload
	seen           *copyLog
	figures        *MirrorFigures
}

// runMirrored does what phases does, while mirrors copy the cluster. It then compares the clusters, and promotes the copy.
func (s Simulation) runMirrored(r *Result, source *workload, f *faults) (err error) {
	own := s
	own.Seed += 1 << 32
	own.Nodes = s.Mirrored.Nodes
	own.Dir = filepath.Join(s.Dir, "target")
	own.FS = nil
	own.Serve = nil
	if err := os.Mkdir(own.Dir, 0o750); err != nil {
		return err
	}
	files, err := own.create()
	if err != nil {
		return err
	}
	trace := NewTrace(files.trace)
	trace.began = source.cluster.cfg.Trace.began
	target := newWorkload(New(own.config(trace)), own.Seed, files.recorder, source.topics)
	m := &mirroring{Simulation: own, source: source, target: target, seen: newCopyLog(), figures: &r.Mirror}
	target.mirroring = m
	target.transactions = source.transactions
	source.mirroring = m
	defer func() {
		err = errors.Join(err, target.cluster.Heal(), target.cluster.Close(), files.history.Close(), files.trace.Close())
		r.Mirror.Kills = m.seen.kills.Load()
		for _, text := range target.mu.complaints {
			source.complain("the target: %s", text)
		}
	}()
	if err := m.heal(target.cluster); err != nil {
		return err
	}

	ctx, stop := context.WithCancel(context.Background())
	var mirrors sync.WaitGroup
	defer mirrors.Wait()
	defer stop()
	if err := m.disturbed(ctx, &mirrors, func() error { return s.phases(source.cluster, source, f) }); err != nil {
		return err
	}
	if err = m.finish(ctx); err != nil {
		err = fmt.Errorf("the target: %w", err)
	}
	return errors.Join(err, m.judgeCopy(r, s.Dir))
}

// disturbed kills mirrors, and gives the target faults and readers, until work returns. One mirror runs on until ctx ends.
func (m *mirroring) disturbed(ctx context.Context, mirrors *sync.WaitGroup, work func() error) error {
	rough, calm := context.WithCancel(ctx)
	defer calm()
	first := m.target.derive()
	second := m.target.derive()
	mirrors.Go(func() { m.keepRunning(ctx, rough, first, time.Second) })
	mirrors.Go(func() { m.keepRunning(rough, rough, second, 6*time.Second) })
	var others sync.WaitGroup
	m.startReaders(rough, &others)
	var targetErr error
	others.Go(func() {
		f := newFaults(m.target.cluster, m.Seed)
		f.choose(m.Faults)
		for targetErr == nil && wait.For(rough, 2*time.Second) {
			f.run(rough, phaseLasts/2, 2*cmp.Or(m.FaultEvery, faultEvery))
			targetErr = m.heal(m.target.cluster)
		}
		for _, n := range f.counts {
			m.figures.Faults += n
		}
	})
	err := work()
	calm()
	others.Wait()
	if targetErr != nil {
		return errors.Join(err, fmt.Errorf("the target: %w", targetErr))
	}
	return err
}

// startReaders starts the clients of the target. None of them writes.
func (m *mirroring) startReaders(ctx context.Context, wg *sync.WaitGroup) {
	w := m.target
	for _, t := range w.topics {
		c := w.newConsumer(w.newClient(), w.derive(), t, t.numbers()...)
		if t == w.topics[0] {
			c.rack = rackOf(1)
		}
		wg.Go(func() { c.run(ctx, 40*time.Millisecond) })
	}
	for _, t := range w.transactional() {
		c := w.newCommittedReader(w.newClient(), t, t.numbers()...)
		wg.Go(func() { c.run(ctx, 40*time.Millisecond) })
	}
	o := &observer{w: w, client: w.newClient(), rng: w.derive()}
	wg.Go(func() { o.run(ctx, 40*time.Millisecond) })
	c := &committer{w: w, client: w.newClient(), rng: w.derive()}
	wg.Go(func() { m.watchGroups(ctx, c) })
	if m.source.moving && m.Nodes > 1 {
		mv := &mover{w: w, client: w.newClient(), rng: w.derive(), least: leastReplicas(m.Seed, m.Nodes)}
		wg.Go(func() { mv.run(ctx, 2*time.Second) })
	}
}

// finish runs when nothing more is written to the source, and both clusters are healthy.
func (m *mirroring) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readWithin)
	defer cancel()
	w := m.target
	err := errors.Join(m.awaitSame(ctx), w.readLists(ctx), w.readAll(ctx), w.checkCopies(ctx))
	m.checkOffsets()
	if err != nil {
		return err
	}
	for _, n := range w.cluster.nodes {
		n.Kill(crashfs.DropAll, true)
	}
	if err := m.heal(w.cluster); err != nil {
		return err
	}
	if err := errors.Join(w.readLists(ctx), w.readAll(ctx), m.awaitSame(ctx), m.checkLosses(ctx)); err != nil {
		return err
	}
	if err := m.promote(ctx); err != nil {
		return err
	}
	return errors.Join(m.writeOn(ctx), w.readAll(ctx))
}

// promote promotes all topics, with all checks. A check may fail while a node does not know a leader yet.
func (m *mirroring) promote(ctx context.Context) error {
	return m.eventually(ctx, "promote", func(source, target *admin.Client) error {
		mirrors, err := mirror.Promotable(ctx, target, mirror.Choice{}, m.note)
		if err != nil || len(mirrors) == 0 {
			return err
		}
		promoted, err := mirror.Promote(ctx, m.configOf(source, target), mirrors, mirror.PromoteOptions{Quiet: time.Second})
		for i := range promoted {
			if p := &promoted[i]; p.Missing != 0 {
				m.target.complain("the promotion says that %s lacks %d offsets", p.Topic, p.Missing)
			}
		}
		return err
	})
}

// writeOn has an idempotent producer write to each partition of the target.
func (m *mirroring) writeOn(ctx context.Context) error {
	w := m.target
	w.mu.producers = m.source.newProducer() // values are unique in both clusters
	p := w.producerOf(producerKinds[0], w.topics...)
	defer p.client.Close()
	p.history = w.newProducer()
	for !p.initID(ctx) {
		if ctx.Err() != nil {
			return fmt.Errorf("ask for a producer id: %w", ctx.Err())
		}
	}
	for _, at := range w.places() {
		batch := p.batch(at)
		p.sendAll(ctx, []*sent{batch})
		if !batch.acked {
			return fmt.Errorf("%v takes no records after its promotion", listOf(at))
		}
	}
	return nil
}

// places returns all partitions.
func (w *workload) places() (all []place) {
	for _, t := range w.topics {
		for number := range t.Partitions {
			all = append(all, place{t, number})
		}
	}
	return all
}

// judgeCopy checks the target's history against the source's. What its readers of committed records saw is
// checked with the source's transactions.
func (m *mirroring) judgeCopy(r *Result, sourceDir string) (err error) {
	if err := errors.Join(m.source.history.Flush(), m.target.history.Flush()); err != nil {
		return err
	}
	source, err := os.Open(filepath.Join(sourceDir, "history"))
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.Open(filepath.Join(m.Dir, "history"))
	if err != nil {
		return err
	}
	defer target.Close()
	lists := m.source.transactions.history.Final
	committed := map[history.Value]bool{}
	for _, final := range lists {
		for _, one := range final.Records {
			committed[one.Value] = true
		}
	}
	r.Copy, err = history.CheckCopy(m.checkOptions(r), source, target, func(op *history.Op) bool {
		return committed[op.Value] || lists[listappend.List{Topic: op.Topic, Partition: op.Partition}] == nil
	})
	return err
}
