//go:build ci

package simtest

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// hopefulNode tells that each replica on a node that answers has caught up.
type hopefulNode struct{ *node.Node }

func (n hopefulNode) Leader(topic [16]byte, number int32) node.Leadership {
	l := n.Node.Leader(topic, number)
	t := n.Image().TopicByID(topic)
	if t == nil || int(number) >= len(t.Partitions) {
		return l
	}
	l.InSync = slices.Clone(l.InSync)
	for _, r := range t.Partitions[number].Replicas {
		if n.Alive(r.Node) && !slices.Contains(l.InSync, r.Node) {
			l.InSync = append(l.InSync, r.Node)
		}
	}
	return l
}

func (n hopefulNode) Quorum(ctx context.Context, topic [16]byte, number int32) (node.Quorum, error) {
	q, err := n.Node.Quorum(ctx, topic, number)
	for i, m := range q.Voters {
		if n.Alive(m.Node) {
			q.Voters[i].CaughtUp = time.Now()
		}
	}
	return q, err
}

// Faults that make a status say that all is safe when it is not. Each must show as a pause of what it endangers.
func TestPlantedBlindStatus(t *testing.T) {
	longtest.FromCI(t, "it runs simulations until one finds the fault")
	fewReplicas := func(r admin.Risk) bool { return r.Kind == risk.FewReplicas }
	for _, p := range []struct {
		name string
		Simulation
		pauses string
	}{
		{"a replica is far behind", Simulation{
			Resized: &Resized{Racks: "abc", Sizes: []int{3, 3}}, Serve: func(n *node.Node) node.Core { return hopefulNode{n} },
		}, "heavy-0"},
		{"an internal topic has one replica", Simulation{Resized: &Resized{
			Racks: "abc", Sizes: []int{3}, Blind: fewReplicas,
			Static: map[string]string{"share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.num.partitions": "3"},
		}}, "__share_group_state-"},
		{"a topic has two replicas", Simulation{Resized: &Resized{Racks: "abc", Sizes: []int{3}, Replicas: 2, Blind: fewReplicas}}, "orders-"},
		{"most voters are in one rack", Simulation{Resized: &Resized{Racks: "aaabc", Sizes: []int{5}, HideRacks: true}}, "metadata"},
	} {
		t.Run(p.name, func(t *testing.T) {
			const tries = 20
			p.Nodes = 3
			for p.Seed = 1; p.Seed <= tries; p.Seed++ {
				r := simulate(t, p.Simulation)
				if err := os.RemoveAll(r.Dir); err != nil {
					t.Error(err)
				}
				if slices.ContainsFunc(r.Complaints, func(c string) bool { return strings.Contains(c, p.pauses) && strings.Contains(c, "pause") }) {
					t.Logf("found: %v", r)
					return
				}
			}
			t.Fatalf("%d runs have not found it", tries)
		})
	}
}
