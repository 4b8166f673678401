//go:build ci

package simtest

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// tamperingNode replaces the steps of the commands that create, change and delete queues.
type tamperingNode struct {
	*node.Node
	tamper func(context.Context, *node.Node, cluster.Command) cluster.Command
}

func (n tamperingNode) Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	if all, ok := cmd.(*cluster.Together); ok {
		steps := slices.Clone(all.Steps)
		for i, step := range steps {
			steps[i] = n.tamper(ctx, n.Node, step)
		}
		cmd = &cluster.Together{ID: all.ID, Steps: steps}
	}
	return n.Node.Propose(ctx, cmd)
}

func neverSeal(_ context.Context, _ *node.Node, step cluster.Command) cluster.Command {
	if c, ok := step.(*cluster.ChangeQueue); ok && c.Sealed {
		return &cluster.ChangeQueue{ID: c.ID, Version: c.Version, Closing: true}
	}
	return step
}

func inheritSettings(_ context.Context, n *node.Node, step cluster.Command) cluster.Command {
	c, ok := step.(*cluster.CreateQueue)
	if !ok {
		return step
	}
	q := c.Queue
	if old := n.Image().Queue(q.QueueKey); old != nil && old.Configs[setting.TTL] != "" && q.Configs[setting.TTL] == "" {
		q.Configs = maps.Clone(q.Configs)
		q.Configs[setting.TTL] = old.Configs[setting.TTL]
	}
	return &cluster.CreateQueue{Queue: q}
}

func changeWholeGroup(_ context.Context, n *node.Node, step cluster.Command) cluster.Command {
	if c, ok := step.(*cluster.ChangeQueue); ok {
		return &cluster.AlterGroupConfigs{Group: n.Image().QueueByID(c.ID).Group, Ops: c.Ops}
	}
	return step
}

// rewind removes the states of a queue that is created again. The queue keeps its id.
func rewind(ctx context.Context, n *node.Node, step cluster.Command) cluster.Command {
	c, ok := step.(*cluster.ChangeQueue)
	if !ok || n.Image().QueueByID(c.ID).DeadLetterTarget() == "" {
		return step
	}
	again := &cluster.CreateQueue{Queue: *n.Image().With(c).QueueByID(c.ID)}
	if _, err := n.Propose(ctx, &cluster.DeleteQueue{ID: c.ID, Version: c.Version}); err == nil {
		_ = eventually(ctx, func() error { return n.Image().Validate(again) }) // or the step is refused
	}
	return again
}

func skipFirstJob(_ context.Context, _ *node.Node, step cluster.Command) cluster.Command {
	if c, ok := step.(*cluster.CreateQueue); ok {
		q := c.Queue
		q.Start = []int64{1}
		return &cluster.CreateQueue{Queue: q}
	}
	return step
}

func TestPlantedFaultsOfQueueLife(t *testing.T) {
	longtest.FromCI(t, "it runs simulations until one finds the fault")
	for _, p := range []struct {
		name    string
		tamper  func(context.Context, *node.Node, cluster.Command) cluster.Command
		users   int
		actions []string
		found   lifeVerb // "": any
	}{
		{"if-empty destroys confirmed jobs", neverSeal, 4, []string{"library create", "library delete if empty", "HTTP publish"}, ""},
		{"a new queue inherits settings", inheritSettings, 2, []string{"library create", "Kafka delete topic", "library describe"}, verbDescribe},
		{"a setting hits the group's other queue", changeWholeGroup, 2, []string{"HTTP create", "library describe"}, verbDescribe},
		{"creating again repeats acknowledged jobs", rewind, 1, []string{"HTTP create", "HTTP publish", "HTTP take"}, verbTakeAgain},
		{"confirmed jobs are skipped", skipFirstJob, 2, []string{"library create", "HTTP publish"}, verbDrained},
	} {
		t.Run(p.name, func(t *testing.T) {
			const tries = 200
			l := life{nodes: 1, users: p.users, rounds: 4, actions: p.actions, serve: func(n *node.Node) node.Core { return tamperingNode{n, p.tamper} }}
			l.patience = 10 * time.Second
			for l.seed = 1; l.seed <= tries; l.seed++ {
				dir, wrong := l.simulate(t)
				if err := os.RemoveAll(dir); err != nil {
					t.Error(err)
				}
				if wrong != nil && strings.Contains(wrong.Error(), `no order of these calls explains "`+string(p.found)) {
					return
				}
			}
			t.Fatalf("%d runs have not found it", tries)
		})
	}
}
