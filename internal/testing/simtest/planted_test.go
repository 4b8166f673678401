//go:build ci

package simtest

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// hastyFS is a disk that says that records are durable before they are: a node
// on it acknowledges before fsync.
type hastyFS struct{ vfs.FS }

// holdsRecords picks the files of partitions and of the write-ahead log.
func holdsRecords(name string) bool {
	return strings.Contains(name, "/topics/") || strings.Contains(name, "/wal-")
}

func (h hastyFS) Create(name string) (vfs.File, error) { return hasten(h.FS.Create(name)) }

func (h hastyFS) OpenReadWrite(name string) (vfs.File, error) {
	return hasten(h.FS.OpenReadWrite(name))
}

func hasten(f vfs.File, err error) (vfs.File, error) {
	if err != nil || !holdsRecords(f.Name()) {
		return f, err
	}
	return hastyFile{f}, nil
}

type hastyFile struct{ vfs.File }

func (f hastyFile) Sync() error {
	go func() { _ = f.File.Sync() }()
	return nil
}

// findPlanted runs simulations until one finds one of the anomalies, and fails
// where none does.
func findPlanted(t *testing.T, s Simulation, anomalies ...history.AnomalyKind) {
	t.Helper()
	longtest.FromCI(t, "it runs simulations until one finds the fault")
	const tries = 200 // the rarest is found in one run of fifteen
	for i := range uint64(tries) {
		s.Seed = 1 + i
		r := simulate(t, s)
		if err := os.RemoveAll(r.Dir); err != nil {
			t.Error(err)
		}
		if r.Report == nil {
			t.Fatal(r)
		}
		for _, kind := range anomalies {
			if r.Report.Counts[kind] > 0 {
				t.Logf("found: %v", r)
				return
			}
		}
	}
	t.Fatalf("%d runs have not found it", tries)
}

func TestPlantedAcknowledgementBeforeSync(t *testing.T) {
	s := Simulation{Nodes: 1, Phases: 1, FaultEvery: 300 * time.Millisecond, Faults: []string{"blackout"}}
	s.FS = func(_ int32, disk vfs.FS) vfs.FS { return hastyFS{disk} }
	findPlanted(t, s, history.Lost, history.Disagreement, history.EndBack, history.OffsetReused)
}

// replacingNode has other replicas in the place of its own.
type replacingNode struct {
	*node.Node
	replace func(*partition.Partition) broker.Replica
}

func replacing(replace func(*partition.Partition) broker.Replica) func(*node.Node) node.Core {
	return func(n *node.Node) node.Core { return replacingNode{n, replace} }
}

func (n replacingNode) Replica(topic [16]byte, number int32) (broker.Replica, error) {
	r, err := n.Node.Replica(topic, number)
	if p, ok := r.(*partition.Partition); ok && err == nil {
		return n.replace(p), nil
	}
	return r, err
}

// eagerReplica shows readers one batch above the high watermark.
type eagerReplica struct{ *partition.Partition }

func (r eagerReplica) Read(req partition.FetchRequest) partition.FetchResult {
	result := r.Partition.Read(req)
	l := r.Log()
	if result.Err != nil || l == nil || req.Offset != result.HighWatermark || l.EndOffset() <= req.Offset {
		return result
	}
	if records, err := l.Read(req.Offset, l.EndOffset(), 1, true); err == nil {
		result.Records, result.HighWatermark = records, l.EndOffset()
	}
	return result
}

func TestPlantedHighWatermarkTooFar(t *testing.T) {
	s := Simulation{Nodes: 3, Phases: 1, Faults: []string{"kill", "isolation", "split"}}
	s.Serve = replacing(func(p *partition.Partition) broker.Replica { return eagerReplica{p} })
	findPlanted(t, s, history.Disagreement, history.EndBack)
}

// trustingNode takes its own word for it that it still leads.
type trustingNode struct{ *node.Node }

func (trustingNode) Confirm(of []replication.GroupID, done func([]bool)) {
	done(slices.Repeat([]bool{true}, len(of)))
}

func TestPlantedStaleReadAfterFailover(t *testing.T) {
	s := Simulation{Nodes: 3, Phases: 1, Faults: []string{"isolation", "split", "pause"}}
	s.Serve = func(n *node.Node) node.Core { return trustingNode{n} }
	findPlanted(t, s, history.EndBack, history.StartBack)
}

// timelyNode goes by its clock: who has answered just now would have told it that
// another node leads.
type timelyNode struct{ *node.Node }

func (n timelyNode) Confirm(of []replication.GroupID, done func([]bool)) {
	leads := make([]bool, len(of))
	for i, id := range of {
		leads[i] = n.Confirmed(id.Topic, id.Partition)
	}
	done(leads)
}

func TestPlantedStaleReadAfterAPause(t *testing.T) {
	needsManySeeds(t)
	s := Simulation{Nodes: 3, Phases: 1, Faults: []string{"paused machine"}}
	s.Serve = func(n *node.Node) node.Core { return timelyNode{n} }
	findPlanted(t, s, history.EndBack, history.StartBack, history.CommitBack)
}

// forgetfulFS is a disk that forgets the newest votes when its power is lost.
type forgetfulFS struct{ vfs.FS }

func (f forgetfulFS) OpenReadWrite(name string) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name)
	if err != nil || !strings.HasSuffix(name, "/votes") {
		return file, err
	}
	return lateFile{file}, nil
}

// lateFile syncs some seconds after it has said so. A loss of power then takes the newest votes and
// leaves the older ones, as with a missing sync on a real disk.
type lateFile struct{ vfs.File }

func (f lateFile) Sync() error {
	time.AfterFunc(4*time.Second, func() { _ = f.File.Sync() })
	return nil
}

type forgetfulFile struct{ vfs.File }

func (forgetfulFile) Sync() error { return nil }

// needsManySeeds leaves a fault that only few runs show to the long form.
func needsManySeeds(t *testing.T) {
	t.Helper()
	longtest.OnlyLong(t, "the search takes many runs")
}

func TestPlantedVoteNotPersisted(t *testing.T) {
	needsManySeeds(t)
	s := Simulation{
		Nodes: 3, Phases: 2, OneTopic: true, FaultEvery: time.Second, Faults: []string{"succession"},
	}
	s.FS = func(_ int32, disk vfs.FS) vfs.FS { return forgetfulFS{disk} }
	findPlanted(t, s, history.Disagreement, history.Lost, history.EndBack)
}

// lazyFS is a disk that never syncs records.
type lazyFS struct{ vfs.FS }

func (l lazyFS) Create(name string) (vfs.File, error) { return l.file(l.FS.Create(name)) }

func (l lazyFS) OpenReadWrite(name string) (vfs.File, error) {
	return l.file(l.FS.OpenReadWrite(name))
}

func (l lazyFS) file(f vfs.File, err error) (vfs.File, error) {
	if err != nil || !holdsRecords(f.Name()) {
		return f, err
	}
	return forgetfulFile{f}, nil
}

// Clients cannot see what one replica of three lacks.
func TestPlantedBadCopy(t *testing.T) {
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	s := Simulation{Seed: 1, Nodes: 3, Phases: 1, OneTopic: true, Faults: []string{"cut"}}
	s.FS = func(node int32, disk vfs.FS) vfs.FS {
		if node == 2 {
			return lazyFS{disk}
		}
		return disk
	}
	complained(t, s, "on node 2 would not survive a loss of power")
}

// complained fails unless all that is wrong with a simulation is, or was caused by,
// what the text says.
func complained(t *testing.T, s Simulation, text string) {
	t.Helper()
	r := simulate(t, s)
	if err := os.RemoveAll(r.Dir); err != nil {
		t.Error(err)
	}
	for _, c := range r.Complaints {
		if !strings.Contains(c, text) {
			t.Error(c)
		}
	}
	if !strings.Contains(r.String(), text) {
		t.Errorf("it was not found: %v", r)
	}
}

// sulkingNode lets nobody write to or read the second partitions of topics.
type sulkingNode struct{ *node.Node }

func (n sulkingNode) Replica(topic [16]byte, number int32) (broker.Replica, error) {
	if number == 1 {
		return nil, kerr.NotLeaderForPartition
	}
	return n.Node.Replica(topic, number)
}

func TestPlantedStuckPartition(t *testing.T) {
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	s := Simulation{Seed: 1, Nodes: 1, Phases: 1, OneTopic: true, Faults: []string{"cut"}}
	s.Serve = func(n *node.Node) node.Core { return sulkingNode{n} }
	complained(t, s, "in plain-1")
}

// rashReplica deletes one record more than it is asked to.
type rashReplica struct{ *partition.Partition }

func (r rashReplica) DeleteRecords(offset int64, done func(int64, error)) {
	r.Partition.DeleteRecords(offset+1, done)
}

func TestPlantedDeletionTooFar(t *testing.T) {
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	s := Simulation{Seed: 1, Nodes: 1, Phases: 1, Faults: []string{"cut"}}
	s.Serve = replacing(func(p *partition.Partition) broker.Replica { return rashReplica{p} })
	complained(t, s, "and nothing was to be deleted from")
}
