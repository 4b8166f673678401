//go:build ci

package simtest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// The metadata's leader makes a change, and dies before who asked for it hears so. That
// one asks the next leader, which finds the change made.
func TestChangesWhoseAnswerIsLost(t *testing.T) {
	propose := func(command func(*cluster.Topic) cluster.Command) func(context.Context, *Client, *Node) error {
		return func(ctx context.Context, _ *Client, n *Node) error {
			_, err := n.Local().Propose(ctx, command(n.Local().Image().Topic("t")))
			return err
		}
	}
	for name, change := range map[string]func(context.Context, *Client, *Node) error{
		"a topic is created": propose(func(*cluster.Topic) cluster.Command {
			return &cluster.CreateTopic{Name: "new", ID: cluster.TopicID{1}, Assignment: [][]int32{{1}}}
		}),
		"a topic is deleted": propose(func(t *cluster.Topic) cluster.Command { return &cluster.DeleteTopic{ID: t.ID} }),
		"partitions are added": propose(func(t *cluster.Topic) cluster.Command {
			return &cluster.CreatePartitions{ID: t.ID, From: 1, Assignment: [][]int32{{1, 2, 3}, {2, 3, 1}}}
		}),
		"a node is removed": propose(func(*cluster.Topic) cluster.Command { return &cluster.RemoveNode{ID: 8} }),
		"one replica goes on alone": propose(func(t *cluster.Topic) cluster.Command {
			return &cluster.ForceReplica{Topic: t.ID, Survivor: t.Partitions[0].Replicas[0]}
		}),
		"a move is cancelled": cancelMove,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { loseAnswer(t, change) })
		})
	}
}

// cancelMove asks a node to cancel the move of partition 0.
func cancelMove(ctx context.Context, client *Client, n *Node) error {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.TimeoutMillis = int32(askTimeout / time.Millisecond)
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t", Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{}}}}
	resp, err := client.Ask(ctx, n.ID, req, 2*askTimeout)
	if err != nil {
		return err
	}
	got := resp.(*kmsg.AlterPartitionAssignmentsResponse)
	return errors.Join(kerr.ErrorForCode(got.ErrorCode), kerr.ErrorForCode(got.Topics[0].Partitions[0].ErrorCode))
}

// loseAnswer has a node ask for a change, in a cluster where a partition is on the move to
// a node that does not run.
func loseAnswer(t *testing.T, change func(context.Context, *Client, *Node) error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := New(Config{Seed: 1, Nodes: 3})
	client := c.NewClient(1)
	defer client.Close()
	if err := errors.Join(c.Start(), c.AwaitHealthy(ctx), client.CreateTopic(ctx, "t", 1, 3, nil), c.AwaitHealthy(ctx)); err != nil {
		t.Fatal(err)
	}
	leads := c.Node(c.Node(1).Local().Controller())
	asks, votes := c.Node(leads.ID%3+1), c.Node((leads.ID+1)%3+1)
	topic := asks.Local().Image().Topic("t")
	for _, cmd := range []cluster.Command{
		&cluster.RegisterNode{Node: cluster.Node{ID: 8, Directory: [16]byte{8}, MaxFeatureLevel: 1 << 15}},
		&cluster.RegisterNode{Node: cluster.Node{ID: 9, Directory: [16]byte{9}, MaxFeatureLevel: 1 << 15}},
		&cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: topic.ID, Nodes: []int32{1, 2, 9}}}},
	} {
		if _, err := asks.Local().Propose(ctx, cmd); err != nil {
			t.Fatal(err)
		}
	}

	before := asks.Local().Image().Index()
	c.Net.Block(leads.host, asks.host)
	answer := make(chan error, 1)
	go func() { answer <- change(ctx, client, asks) }()
	for votes.Local().Image().Index() <= before {
		if !wait.For(ctx, time.Millisecond) {
			t.Fatal("the change is not made")
		}
	}
	leads.Kill(crashfs.DropAll, false)
	c.Net.HealAll()
	if err := <-answer; err != nil {
		t.Error(err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
