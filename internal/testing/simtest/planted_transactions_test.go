//go:build ci

package simtest

import (
	"os"
	"testing"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/partition"
)

// rashReader shows readers of committed records all that there is.
type rashReader struct{ *partition.Partition }

func (r rashReader) Read(req partition.FetchRequest) partition.FetchResult {
	req.Committed = false
	result := r.Partition.Read(req)
	result.LastStableOffset = result.HighWatermark
	return result
}

func TestPlantedUncommittedReads(t *testing.T) {
	longtest.FromCI(t, "it runs a whole simulation to test the checker")
	s := Simulation{Seed: 1, Nodes: 1, Phases: 1, OneTopic: true, Transactions: true, Faults: []string{"cut"}}
	s.Serve = replacing(func(p *partition.Partition) broker.Replica { return rashReader{p} })
	r := simulate(t, s)
	if err := os.RemoveAll(r.Dir); err != nil {
		t.Error(err)
	}
	for _, kind := range []listappend.Kind{listappend.AbortedRead, listappend.IntermediateRead} {
		if r.Transactions.Counts[kind] == 0 {
			t.Errorf("no %v was found: %v", kind, r)
		}
	}
}
