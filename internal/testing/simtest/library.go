package simtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/libload"
)

// newLibrary returns the programs that use package client. Each has a host of its own, and logs to the trace.
func (w *workload) newLibrary() *libload.Load {
	c := w.cluster
	return libload.New(libload.Config{
		Seed: c.cfg.Seed, Now: w.history.Now, Complain: w.complain,
		Visibility: lockTime, Session: 6 * time.Second, Pause: 300 * time.Millisecond, Life: 6 * time.Second,
		MutexesStopTime: FranzMutexesStopTime,
		Connect: func(role libload.Role) (client.Config, uint32) {
			number := w.newNumber()
			return client.Config{
				Brokers: c.Addresses(), Options: []kgo.Opt{kgo.Dialer(c.ClientHost(number).Dialer())},
				Logger: slog.New(c.cfg.Trace.Handler(fmt.Sprint(role, " ", number))),
			}, number
		},
	})
}

// recovers is called when the cluster is healthy again, and waits until all clients go on. For the library that is
// a time without faults, so no replicas are moved: each move of a coordinator begins a group's rebalance anew.
func (w *workload) recovers(ctx context.Context) error {
	if w.library == nil {
		return w.goesOn(ctx)
	}
	w.calm.Store(true)
	defer w.calm.Store(false)
	healed := w.history.Now()
	if err := w.goesOn(ctx); err != nil {
		return err
	}
	w.library.Calm(healed)
	return nil
}

// judgeLibrary checks what the library's programs saw. If that is wrong, it writes all of it to a file.
func (s Simulation) judgeLibrary(r *Result, l *libload.Load) error {
	r.Library, r.LongestWait = l.Check()
	r.Ops += r.Library.Ops
	if r.OK() {
		return nil
	}
	f, err := os.Create(filepath.Join(s.Dir, "library"))
	if err != nil {
		return err
	}
	return errors.Join(l.Write(f), f.Close())
}

// libraryFaultKinds are the faults after which no broken connection tells a client to look again.
func libraryFaultKinds() []faultKind {
	return []faultKind{
		{"moved leaders", 3, 2, operating("leaders are moved", (*libload.Load).MoveLeaders)},
		{"moved coordinators", 3, 2, operating("coordinators are moved", (*libload.Load).MoveCoordinators)},
		{"added partitions", 3, 1, operating("partitions are added", (*libload.Load).AddPartitions)},
		{"silent node", 2, 1, (*faults).silence},
	}
}

// operating makes a fault of an operator's action. That gets little time, because other faults wait for it.
func operating(what string, do func(*libload.Load, context.Context) error) func(*faults, time.Duration) bool {
	return func(f *faults, _ time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		err := do(f.library, ctx)
		f.cluster.trace("%s: %v", what, err)
		return err == nil
	}
}

// silence has a node give no answer and no reset, for so long that clients must turn to the other nodes.
func (f *faults) silence(last time.Duration) bool {
	if f.rng.IntN(2) == 0 {
		return f.pause(4*last, "is silent", f.cluster.Net.Freeze)
	}
	n := f.node(true)
	if n == nil {
		return false
	}
	n.Kill(crashfs.Random, true)
	f.after(4*last, f.revive(n))
	return true
}
