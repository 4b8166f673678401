//go:build ci

package simtest

import (
	"context"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// carelessNode lets retention and compaction remove records whatever the queues need.
type carelessNode struct{ *node.Node }

func (n carelessNode) SetRetainer(node.Retainer) { n.Node.SetRetainer(keepNothing{}) }

type keepNothing struct{}

func (keepNothing) Refresh()                      {}
func (keepNothing) From([16]byte, int32) int64    { return math.MaxInt64 }
func (keepNothing) Spared([16]byte, int32, int64) {}

// hastyNode takes its metadata for current.
type hastyNode struct{ *node.Node }

func (hastyNode) CatchUp(context.Context) error { return nil }

// limitedReplica applies max.message.bytes to all dead letters.
type limitedReplica struct{ *partition.Partition }

func (r limitedReplica) ProduceAnySize(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.Produce(batch, acks, tag, sink)
}

// poisonedReplica fails when a batch that does not decompress is read for its dead letter.
type poisonedReplica struct{ *partition.Partition }

func (r poisonedReplica) Read(req partition.FetchRequest) partition.FetchResult {
	result := r.Partition.Read(req)
	head := make([]byte, record.HeaderBytes)
	if req.MaxBytes != 1 || result.Records.Len() < len(head) {
		return result
	}
	_, _ = result.Records.ReadAt(head, 0) // then the header is invalid
	if h, err := record.ParseHeader(head); err == nil && h.Codec() == record.Gzip {
		result.Err = kerr.CorruptMessage
	}
	return result
}

// Faults that are planted in runs with an operator. The slow ones run in the long tier.
func TestPlantedBrokenPromises(t *testing.T) {
	type planted struct {
		name string
		Simulation
		found history.AnomalyKind
		slow  bool
	}
	for _, p := range []planted{
		{"retention and compaction remove jobs", Simulation{
			Nodes: 1, Faults: []string{"no workers"}, Serve: func(n *node.Node) node.Core { return carelessNode{n} },
		}, history.Vanished, false},
		{"a new group begins by old metadata", Simulation{
			Nodes: 3, Faults: []string{"lagging metadata", "new group"}, Serve: func(n *node.Node) node.Core { return hastyNode{n} },
		}, history.Vanished, true},
		{"a dead letter is too large", Simulation{
			Nodes: 1, Faults: []string{"large jobs"},
			Serve: replacingIn(func(p *partition.Partition) broker.Replica { return limitedReplica{p} }, "dlq.troubled"),
		}, history.Stalled, true},
		{"a poison batch stops dead letters", Simulation{
			Nodes: 1, Faults: []string{"poison batch"},
			Serve: replacingIn(func(p *partition.Partition) broker.Replica { return poisonedReplica{p} }, "troubled"),
		}, history.Stalled, true},
		{"a worker loses its job", Simulation{Nodes: 1, Faults: []string{"cut"}, Steady: &Steady{}}, history.TakenAway, false},
		{"a job that is given back uses a delivery", Simulation{Nodes: 1, Faults: []string{"clock step"}, Steady: &Steady{Silent: true}}, history.DeliveryUsedUp, false},
		{"workers are not paced", Simulation{Nodes: 1, Faults: []string{"restart"}, Steady: &Steady{Unpaced: true}}, history.Hoarded, false},
	} {
		if p.slow && !longtest.Long() {
			continue
		}
		p.Operator, p.Phases = true, 1
		t.Run(p.name, func(t *testing.T) { findPlanted(t, p.Simulation, p.found) })
	}
}
