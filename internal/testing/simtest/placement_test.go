//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// onClusterWithQueues runs a test on a healthy cluster with default queues. The client talks to the last node.
func onClusterWithQueues(t *testing.T, nodes, queues int, test func(ctx context.Context, t *testing.T, c *Cluster, cl *admin.Client)) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{Seed: 1, Nodes: nodes, Static: map[string]string{"offsets.topic.num.partitions": "3", "share.coordinator.state.topic.num.partitions": "3"}})
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if err := errors.Join(c.Start(), c.AwaitHealthy(ctx)); err != nil {
			t.Fatal(err)
		}
		cl, err := c.Node(int32(nodes)).Admin().Connect(ctx, queueapi.Itself("TEST"))
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		for n := range queues {
			name := fmt.Sprint("jobs", n)
			if _, err := admin.CreateQueue(ctx, cl, queuewire.Spec{Queue: admin.Queue{Topic: name, Group: name}}); err != nil {
				t.Fatal(err)
			}
		}
		test(ctx, t, c, cl)
	})
}

func carryOutPlan(ctx context.Context, cl *admin.Client, p *admin.Plan) error {
	_, err := p.Execute(ctx, cl, func(admin.MoveStatus) error { return nil })
	return err
}

// Both commands make their plans before either one starts, so each plan sends replicas to the other node.
func TestOverlappingDecommissionsFinish(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster takes seconds")
	for _, delay := range []time.Duration{0, 100 * time.Millisecond, time.Minute} {
		t.Run(fmt.Sprint("the second after ", delay), func(t *testing.T) {
			onClusterWithQueues(t, 5, 4, func(ctx context.Context, t *testing.T, _ *Cluster, cl *admin.Client) {
				first, err := admin.PlanDecommission(ctx, cl, 1)
				second, err2 := admin.PlanDecommission(ctx, cl, 2)
				if err := errors.Join(err, err2); err != nil {
					t.Fatal(err)
				}
				ended := make(chan error)
				go func() { ended <- carryOutPlan(ctx, cl, first) }()
				wait.For(ctx, delay)
				if err := errors.Join(carryOutPlan(ctx, cl, second), <-ended); err != nil {
					t.Fatal(err)
				}
				for nodes := []int32(nil); !slices.Equal(nodes, []int32{3, 4, 5}); nodes, err = admin.ListNodes(ctx, cl) {
					if !wait.For(ctx, 100*time.Millisecond) {
						t.Fatalf("the nodes are %v: %v", nodes, err)
					}
				}
			})
		})
	}
}

func TestEmptyNodeLeavesAlthoughAnotherDecommissionFillsIt(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster takes seconds")
	onClusterWithQueues(t, 5, 0, func(ctx context.Context, t *testing.T, _ *Cluster, cl *admin.Client) {
		empty, err := admin.PlanDecommission(ctx, cl, 2)
		if err != nil || !empty.AtOnce {
			t.Fatalf("%+v, %v", empty, err)
		}
		if _, err := cl.Admin.CreateTopic(ctx, 5, 3, nil, "orders"); err != nil {
			t.Fatal(err)
		}
		other, err := admin.PlanDecommission(ctx, cl, 1)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(carryOutPlan(ctx, cl, other), carryOutPlan(ctx, cl, empty)); err != nil {
			t.Fatal(err)
		}
	})
}

func TestRebalanceReturnsQueuesToTheLeaderOfTheirState(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster takes seconds")
	const queues = 6
	onClusterWithQueues(t, 3, queues, func(ctx context.Context, t *testing.T, c *Cluster, cl *admin.Client) {
		beside := func() (count int) {
			if err := c.Node(1).Local().CatchUp(ctx); err != nil {
				t.Fatal(err)
			}
			image := c.Node(1).Local().Image()
			states := image.Topic(queue.StateTopic)
			for n := range queues {
				jobs := image.Topic(fmt.Sprint("jobs", n))
				state := queue.StatePartitionOf(states, share.Key{Group: jobs.Name, Topic: jobs.ID})
				if states.Partitions[state].PreferredLeader() == jobs.Partitions[0].PreferredLeader() {
					count++
				}
			}
			return count
		}
		execute := func(p *admin.Plan, err error) {
			t.Helper()
			if err == nil {
				err = carryOutPlan(ctx, cl, p)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		// Each partition of the state gets another leader, and all counts stay even.
		states := c.Node(3).Local().Image().Topic(queue.StateTopic)
		leader := func(number int) int32 { return states.Partitions[number].PreferredLeader() }
		execute(admin.PlanReassign(ctx, cl, []admin.TopicSpec{{Topic: queue.StateTopic}}, []int32{leader(1), leader(2), leader(0)}, 0))
		if got := beside(); got != 0 {
			t.Fatalf("%d queues are still beside their state", got)
		}
		execute(admin.PlanRebalance(ctx, cl))
		if got := beside(); got != queues {
			t.Errorf("%d of %d queues are beside their state", got, queues)
		}
	})
}
