//go:build ci

package simtest

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/partition"
)

// TestTieredQueues has the operator do what needs old records, while the store and the nodes fail.
func TestTieredQueues(t *testing.T) {
	longtest.FromCI(t, "other simulations are tiered for some seeds")
	simulateSeeds(t, longtest.Size(t, 0, 0, 2*time.Minute), func(seed uint64, nodes int) Simulation {
		faults := slices.Concat(storeFaults, []string{rewindFault, "redrive", backupFault, restoreFault, "kill", "restart", "isolation", "lost replica"})
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 2, Operator: true, Tiered: true, Turns: seed%3 == 1, Faults: faults}
	})
}

// skippingReplica takes records that it has to download for deleted.
type skippingReplica struct{ *partition.Partition }

func (r skippingReplica) Read(req partition.FetchRequest) partition.FetchResult {
	result := r.Partition.Read(req)
	if errors.As(result.Err, new(*partition.DownloadError)) {
		req.Offset = r.LocalStartOffset()
		return r.Partition.Read(req)
	}
	return result
}

func TestPlantedSkippedDownload(t *testing.T) {
	skipping := replacing(func(p *partition.Partition) broker.Replica { return skippingReplica{p} })
	t.Run("consumer", func(t *testing.T) {
		findPlanted(t, Simulation{Nodes: 1, Phases: 1, OneTopic: true, Tiered: true, Faults: storeFaults, Serve: skipping}, history.Skipped)
	})
	t.Run("rewind", func(t *testing.T) {
		s := Simulation{Nodes: 1, Phases: 1, Operator: true, Tiered: true, Faults: []string{rewindFault}, FaultEvery: 4 * time.Second, Serve: skipping}
		findPlanted(t, s, history.Vanished)
	})
}

// localAbortsReplica knows only the aborted transactions on its disk.
type localAbortsReplica struct{ *partition.Partition }

func (r localAbortsReplica) Read(req partition.FetchRequest) partition.FetchResult {
	result := r.Partition.Read(req)
	if req.Offset < r.Manifest().LocalStart {
		result.Aborted = nil
	}
	return result
}

func TestPlantedAbortsNotUploaded(t *testing.T) {
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	s := Simulation{Seed: 1, Nodes: 1, Phases: 1, OneTopic: true, Transactions: true, Tiered: true, Faults: storeFaults}
	s.Serve = replacing(func(p *partition.Partition) broker.Replica { return localAbortsReplica{p} })
	r := simulate(t, s)
	if err := os.RemoveAll(r.Dir); err != nil {
		t.Error(err)
	}
	if r.Transactions.Counts[listappend.AbortedRead] == 0 {
		t.Errorf("it was not found: %v", r)
	}
	if f := r.Tiered; f.OnlyStored == 0 || f.Downloaded < f.OnlyStored || f.Disturbed == 0 {
		t.Errorf("all records were read, and the figures are: %v", f)
	}
}
