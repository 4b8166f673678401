//go:build ci

package simtest

import (
	"os"
	"testing"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/libload"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
)

// findInLibrary runs the library on one node, and fails unless the checker finds the anomaly.
func findInLibrary(t *testing.T, fault string, serve func(*node.Node) node.Core, anomaly history.AnomalyKind) {
	t.Helper()
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	r := simulate(t, Simulation{Seed: 1, Nodes: 1, Phases: 1, OneTopic: true, Library: true, Faults: []string{fault}, Serve: serve})
	if err := os.RemoveAll(r.Dir); err != nil {
		t.Error(err)
	}
	if r.Library == nil || r.Library.Counts[anomaly] == 0 {
		t.Errorf("it was not found: %v", r)
	}
}

// lateReplica shows no record before a time.
type lateReplica struct {
	*partition.Partition
	from time.Time
}

func (r lateReplica) Read(req partition.FetchRequest) partition.FetchResult {
	result := r.Partition.Read(req)
	if time.Now().Before(r.from) {
		result.Records = log.Range{}
	}
	return result
}

// lateNode has such replicas for the partitions that are added to a queue.
type lateNode struct {
	*node.Node
	from time.Time
}

func (n lateNode) Replica(topic [16]byte, number int32) (broker.Replica, error) {
	if t := n.Image().TopicByID(topic); t == nil || t.Name != libload.Invoices || number == 0 {
		return n.Node.Replica(topic, number)
	}
	late := func(p *partition.Partition) broker.Replica { return lateReplica{p, n.from} }
	return replacingNode{n.Node, late}.Replica(topic, number)
}

// In the end all jobs are done, so only the demand for progress can find this.
func TestPlantedLateJobsOfAddedPartitions(t *testing.T) {
	findInLibrary(t, "added partitions", func(n *node.Node) node.Core { return lateNode{n, time.Now().Add(50 * time.Second)} }, history.Stalled)
}

func TestPlantedJobsStoredTwice(t *testing.T) {
	findInLibrary(t, "cut", replacingIn(func(p *partition.Partition) broker.Replica { return twiceReplica{repeatingReplica{p}} }, libload.Accounts), history.Duplicate)
}

// twiceReplica is a repeatingReplica for the batches of clients.
type twiceReplica struct{ repeatingReplica }

func (r twiceReplica) ProduceIn(_ int32, batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.Produce(batch, acks, tag, sink)
}
