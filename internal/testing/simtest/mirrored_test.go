//go:build ci

package simtest

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// TestMirroredClusters copies a cluster to another one, while both have faults and mirrors are killed.
func TestMirroredClusters(t *testing.T) {
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		target := &Mirrored{Nodes: []int{3, 3, 1}[seed%3]}
		return Simulation{Seed: seed, Nodes: min(nodes, 3), Phases: 2, Transactions: true, Mirrored: target}
	})
}

// TestPlantedFaultsOfMirrors changes what mirrors send, as mistakes in them would.
func TestPlantedFaultsOfMirrors(t *testing.T) {
	longtest.FromCI(t, "it runs whole simulations to test the checkers")
	complains := func(text string) func(*Result) bool {
		return func(r *Result) bool { return strings.Contains(strings.Join(r.Complaints, "\n"), text) }
	}
	for _, c := range []struct {
		name  string
		run   Simulation
		plant func(kmsg.Request)
		found func(*Result) bool
	}{
		{"aborted records", Simulation{OneTopic: true, Transactions: true}, readUncommitted, func(r *Result) bool {
			return r.Copy.Counts[history.Phantom] > 0 && r.Transactions.Counts[listappend.AbortedRead] > 0
		}},
		{"dropped records", Simulation{OneTopic: true}, dropBatches, func(r *Result) bool { return r.Copy.Counts[history.Lost] > 0 }},
		{"skipping groups", Simulation{OneTopic: true}, raiseOffsets, complains("which it has never committed")},
		{"hidden loss", Simulation{}, hideLosses, complains("a loss is not reported")},
	} {
		t.Run(c.name, func(t *testing.T) {
			const tries = 50 // not each run has a loss
			for seed := range uint64(tries) {
				r := simulate(t, Simulation{
					Seed: 1 + seed, Nodes: 1, Phases: 1, OneTopic: c.run.OneTopic, Transactions: c.run.Transactions,
					Faults: []string{"cut"}, Mirrored: &Mirrored{Nodes: 1, Plant: c.plant},
				})
				if err := os.RemoveAll(r.Dir); err != nil {
					t.Error(err)
				}
				if r.Copy == nil {
					t.Fatal(r)
				}
				if c.found(r) && !r.OK() {
					return
				}
			}
			t.Errorf("%d runs have not found it", tries)
		})
	}
}

func readUncommitted(req kmsg.Request) {
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		fetch.IsolationLevel = 0
	}
}

// dropBatches puts gaps in the place of some early batches. A mirror would notice that only at the end of a copy.
func dropBatches(req kmsg.Request) {
	produce, ok := req.(*kmsg.ProduceRequest)
	if !ok {
		return
	}
	for _, t := range produce.Topics {
		for i := range len(t.Partitions) - 1 {
			p := &t.Partitions[i]
			if h, err := record.ParseHeader(p.Records); err == nil && h.BaseOffset < 100 && h.Records == 3 {
				p.Records = record.AppendGapMarker(nil, h.BaseOffset, int64(h.Records), -1)
			}
		}
	}
}

// raiseOffsets copies the offsets of groups one too high.
func raiseOffsets(req kmsg.Request) {
	commit, ok := req.(*kmsg.OffsetCommitRequest)
	if !ok {
		return
	}
	for _, t := range commit.Topics {
		for i := range t.Partitions {
			t.Partitions[i].Offset++
		}
	}
}

var reportedLoss = regexp.MustCompile(`\{"partition":\d+,"from":\d+,"to":\d+\}`)

// hideLosses overwrites the losses in a report with spaces.
func hideLosses(req kmsg.Request) {
	if call, ok := req.(*kmsg.DescribeClusterRequest); ok {
		call.UnknownTags.Each(func(_ uint32, text []byte) {
			for _, loss := range reportedLoss.FindAll(text, -1) {
				copy(loss, bytes.Repeat([]byte(" "), len(loss)))
			}
		})
	}
}
