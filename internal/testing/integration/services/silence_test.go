//go:build ci || processes

package services_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// The command line is given all addresses, and one of the machines has just lost its power.
func TestVerbsPassASilentNode(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{Partitions: 3}, func(g *queueRig) {
		for id := range g.Nodes {
			g.Node(id+1).Kill(crashfs.DropAll, true)
			began := time.Now()
			c := g.Connect()
			_, err := admin.FindQueues(g.T.Context(), c, queuewire.List{})
			g.Must(err)
			ends, err := c.Admin.ListEndOffsets(g.T.Context(), g.queue.Topic)
			g.Must(err)
			g.Must(ends.Error())
			took := time.Since(began)
			g.T.Logf("without node %d: %v", id+1, took)
			if took > 3*time.Second {
				g.T.Errorf("without node %d it takes %v", id+1, took)
			}
			c.Close()
			g.Mend()
		}
	})
}

// A search describes its topic once, and the leader moves while it reads.
func TestFetchFollowsALeaderThatMoves(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1")
		c := g.Connect()
		defer c.Close()
		topics, err := c.Admin.ListTopics(g.T.Context(), g.queue.Topic)
		g.Must(err)
		topic := topics[g.queue.Topic]
		nodes := topic.Partitions[0].Replicas
		var moves kadm.AlterPartitionAssignmentsReq
		moves.Assign(topic.Topic, 0, []int32{nodes[1], nodes[2], nodes[0]})
		_, err = c.Admin.AlterPartitionAssignments(g.T.Context(), moves)
		g.Must(err)
		g.Await("the leader has moved", func() bool { return g.Node(1).Local().Leader(cluster.TopicID(topic.ID), 0).Node == nodes[1] })
		got, err := c.FetchOnce(g.T.Context(), topic, 0, 0)
		if err != nil || len(got.Records) != 1 {
			g.T.Errorf("it has got %d records: %v", len(got.Records), err)
		}
	})
}
