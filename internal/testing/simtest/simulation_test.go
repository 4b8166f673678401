//go:build ci

package simtest

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/invariants"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// stuckAfter is for how long in real time a run may add nothing to its trace. Where one
// goroutine of a bubble waits for what another holds while that one sleeps, time stands
// still: then only somebody outside can tell. A run on a busy machine is slow, and goes on.
const stuckAfter = 10 * time.Minute

// simulate runs a simulation in a bubble of its own. Its files are kept where it
// fails: the failure names them.
func simulate(t *testing.T, s Simulation) (r *Result) {
	t.Helper()
	dir, err := os.MkdirTemp("", fmt.Sprintf("fanfold-sim-%d-", s.Seed))
	if err != nil {
		t.Fatal(err)
	}
	s.Dir = dir
	stop := watch(s)
	t.Run(fmt.Sprintf("nodes=%d/seed=%d", s.Nodes, s.Seed), func(t *testing.T) {
		synctest.Test(t, func(*testing.T) {
			r = s.Run()
			time.Sleep(longestSync) // a planted fault may not wait for its syncs
		})
	})
	stop()
	if r.OK() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	}
	return r
}

// watch ends the program with all its goroutines' stacks where a run does not
// go on.
func watch(s Simulation) (stop func()) {
	over, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for before := int64(-1); ; {
			select {
			case <-over:
				return
			case <-time.After(stuckAfter):
			}
			trace, err := os.Stat(filepath.Join(s.Dir, "trace"))
			if err == nil && trace.Size() > before {
				before = trace.Size()
				continue
			}
			fmt.Fprintf(os.Stderr, "seed %d with %d nodes has done nothing for %v: time stands still in its bubble; its files are in %s\n", s.Seed, s.Nodes, stuckAfter, s.Dir)
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2)
			os.Exit(1)
		}
	}()
	return func() {
		close(over)
		<-ended
	}
}

// TestSimulation lets clusters, their clients and their faults run in virtual
// time, and judges what the clients saw.
func TestSimulation(t *testing.T) {
	length := longtest.Size(t, 0, time.Minute, 10*time.Minute)
	if invariants.Enabled && !longtest.Long() { // under the race detector, one run takes that long
		length = 0
	}
	simulateSeeds(t, length, simulationOf)
}

// TestLibraryOnRunningNodes has only the faults that break no connection. In TestSimulation, a client that keeps
// asking the wrong node is mostly cured by the next kill.
func TestLibraryOnRunningNodes(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	simulateSeeds(t, longtest.Size(t, 0, 0, 2*time.Minute), func(seed uint64, nodes int) Simulation {
		return Simulation{
			Seed: seed, Nodes: max(nodes, 3), Phases: 1, OneTopic: true, Library: true,
			FaultEvery: 1500 * time.Millisecond, Faults: []string{"moved leaders", "moved coordinators", "added partitions"},
		}
	})
}

// TestOperatedQueues is the same with queues and an operator.
func TestOperatedQueues(t *testing.T) {
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 2, Operator: true, Turns: seed%3 == 1, Tiered: isTiered(seed)}
	})
}

// TestBackedUpQueues has the operator take backups during faults, and go on with the last one.
func TestBackedUpQueues(t *testing.T) {
	longtest.FromCI(t, "TestOperatedQueues has some backups too")
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		faults := []string{backupFault, "redrive", "single jobs", "kill", "restart", "cut", "pause", "paused machine", "isolation", "disk errors", "lagging metadata"}
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 2, Operator: true, Tiered: isTiered(seed), Faults: append(faults, storeFaults...)}
	})
}

// TestBackupAfterAClockStep restores a backup that the nodes have dated hours ahead of the clients' time.
func TestBackupAfterAClockStep(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	r := simulate(t, Simulation{Seed: 1, Nodes: 3, Phases: 1, Operator: true, Faults: []string{"clock step", backupFault}})
	if !r.OK() {
		t.Errorf("%v\nhistory and trace are in %s", r, r.Dir)
	}
	if r.Faults["clock step"] == 0 || r.Faults["restored backup"] == 0 {
		t.Errorf("the run needs a clock step and a restore, and had %v", r.Faults)
	}
}

// TestSlowJobs is the same with workers that keep their jobs while brokers restart and fail. Connections
// are not cut: a broker that sees a worker's connection end takes its jobs back.
func TestSlowJobs(t *testing.T) {
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 2, Operator: true, Turns: seed%3 == 1, Steady: &Steady{}, Faults: []string{
			"kill", "blackout", "power loss of all", "restart", "pause", "disk errors", "lagging metadata", "isolation", "split",
			"succession", "lost replica", "clock step",
		}}
	})
}

// TestQueuesOverHTTP is the same with callers of the HTTP API beside Kafka's clients. Each request goes
// to another node than the one before.
func TestQueuesOverHTTP(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		s := Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 1, HTTP: true, Operator: seed%2 == 0, Turns: seed%3 == 0}
		s.OneTopic, s.Queues = !s.Operator, !s.Operator
		return s
	})
}

// TestQueuesOverSQS is the same with workers that receive and delete over SQS.
func TestQueuesOverSQS(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 1, SQS: true, OneTopic: true, Queues: true}
	})
}

// simulateSeeds tries one seed after the other for a real time, in as many bubbles at once as there are cores.
// The number of nodes depends on the seed. If length is zero, there is one run of a cluster of three.
func simulateSeeds(t *testing.T, length time.Duration, simulationOf func(seed uint64, nodes int) Simulation) {
	t.Helper()
	seed := longtest.Seed(t)
	total, began, busy := &ledger{faults: map[string]int{}}, time.Now(), cpuSeconds()
	if length == 0 {
		s := simulationOf(seed, 3)
		if longtest.Size(t, true, false, false) || invariants.Enabled { // the race detector is slow, and looks for something else
			s.Phases = 1
		}
		total.add(t, simulate(t, s))
	} else {
		many(t, simulationOf, total, seed, began.Add(length))
	}
	t.Log(total.figures(time.Since(began), cpuSeconds()-busy))
}

// many runs seeds side by side until then, or until one has failed.
func many(t *testing.T, simulationOf func(uint64, int) Simulation, total *ledger, seed uint64, until time.Time) {
	t.Helper()
	var next atomic.Uint64
	next.Store(seed)
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for time.Now().Before(until) && !t.Failed() {
				seed := next.Add(1) - 1
				total.add(t, simulate(t, simulationOf(seed, []int{3, 1, 3, 5, 3, 7, 3, 5}[seed%8])))
			}
		})
	}
	wg.Wait()
}

// simulationOf is the simulation of a seed.
func simulationOf(seed uint64, nodes int) Simulation {
	return Simulation{
		Seed: seed, Nodes: nodes, Phases: 3, Kafka: seed%4 == 0, Queues: true, Transactions: true, Library: true, TLS: seed%8 == 2 || seed%8 == 7,
		Turns: seed%3 == 2, Tiered: isTiered(seed),
	}
}

// isTiered picks two seeds of five. No other choice goes by five, so tiering meets all of them.
func isTiered(seed uint64) bool { return seed%5%2 == 1 }

// ledger adds up what several runs did.
type ledger struct {
	mu       sync.Mutex
	runs     int
	last     uint64 // seed
	ops      int64
	acked    int64
	wrong    int64
	requests int64
	moves    int64
	faults   map[string]int
	tiered   TieredFigures
	virtual  time.Duration

	libraryJobs int64
	longestWait time.Duration
}

func (l *ledger) add(t *testing.T, r *Result) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.runs++
	l.last = max(l.last, r.Seed)
	l.ops += r.Ops
	if r.Report != nil {
		l.acked += r.Report.Acked
		l.wrong += r.Report.Total()
	}
	if r.Library != nil {
		l.libraryJobs += r.Library.Acked
		l.wrong += r.Library.Total()
		l.longestWait = max(l.longestWait, r.LongestWait)
	}
	if r.Copy != nil {
		l.wrong += r.Copy.Total()
		t.Logf("seed %d: the target: %v; %+v", r.Seed, r.Copy, r.Mirror)
	}
	l.requests += r.Requests
	l.moves += r.Moves
	l.tiered.add(r.Tiered)
	for name, n := range r.Faults {
		l.faults[name] += n
	}
	l.virtual += r.Virtual
	if !r.OK() {
		t.Errorf("%v\nhistory and trace are in %s; again in the same tier with FANFOLD_SEED=%d", r, r.Dir, r.Seed)
	}
}

func (l *ledger) figures(took time.Duration, busy float64) string {
	perHour := func(n float64) string {
		return fmt.Sprintf("%.3g for each real hour, %.3g for each hour of two cores", n*float64(time.Hour)/float64(took), n*2*3600/busy)
	}
	faults, kinds := 0, ""
	for _, name := range slices.Sorted(maps.Keys(l.faults)) {
		faults += l.faults[name]
		kinds += fmt.Sprintf(", %s %d", name, l.faults[name])
	}
	library := ""
	if l.libraryJobs > 0 {
		library = fmt.Sprintf("\nfigures: %d jobs of the library; without faults, the longest wait for a worker was %v", l.libraryJobs, l.longestWait.Round(time.Millisecond))
	}
	return fmt.Sprintf("figures: %d runs up to seed %d in %v with %.0f s of CPU; %v of virtual time\n"+
		"figures: %d operations: %s\nfigures: %d requests: %s\nfigures: %d faults: %s%s\nfigures: %d moves of replicas: %s\nfigures: %d records acknowledged, %d anomalies\nfigures: %v",
		l.runs, l.last, took.Round(time.Second), busy, l.virtual.Round(time.Second),
		l.ops, perHour(float64(l.ops)), l.requests, perHour(float64(l.requests)), faults, perHour(float64(faults)), kinds, l.moves, perHour(float64(l.moves)), l.acked, l.wrong, l.tiered) + library
}
