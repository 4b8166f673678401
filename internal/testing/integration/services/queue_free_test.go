//go:build ci || processes

package services_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/partition"
)

// deletesFinished is a queue whose segments have three large jobs each.
func deletesFinished() queuewire.Spec {
	return queuewire.Spec{Queue: q, Partitions: 1, TopicConfigs: map[string]string{setting.DeleteFinished: "true", "segment.bytes": "1048576", "segment.ms": "86400000"}}
}

// remind publishes a job that stays unfinished for a day.
func (g *queueRig) remind() {
	g.T.Helper()
	g.send(queueapi.Message{Value: []byte("reminder"), Delay: 24 * time.Hour})
}

func (g *queueRig) replica(node int32) *partition.Partition {
	g.T.Helper()
	n := g.Node(node).Local()
	r, err := n.Replica(n.Image().Topic(g.queue.Topic).ID, 0)
	g.Must(err)
	return r.(*partition.Partition)
}

// largeOnDisk returns how many large jobs a node has in its files.
func (g *queueRig) largeOnDisk(node int32) int64 { return g.replica(node).SizeBytes() / largeJob }

// keepsLarge waits until the nodes have that many large jobs in their files, and checks that no more go then.
func (g *queueRig) keepsLarge(want int64, nodes ...int32) {
	g.T.Helper()
	for end := time.Now().Add(20 * time.Minute); time.Now().Before(end); g.Pass(time.Second) {
		if !slices.ContainsFunc(nodes, func(n int32) bool { return g.largeOnDisk(n) > want }) {
			break
		}
	}
	g.Pass(40 * time.Second) // more than two rounds, and one of the cleaner
	for _, n := range nodes {
		if got := g.largeOnDisk(n); got != want {
			g.T.Fatalf("node %d has %d large jobs on its disk, want %d: %+v", n, got, want, g.replica(n).Log().Segments())
		}
	}
}

// killLeader takes the power from the partition's leader, and returns the other nodes.
func (g *queueRig) killLeader() (others []int32) {
	g.T.Helper()
	others = []int32{1, 2, 3}
	at := slices.IndexFunc(others, func(n int32) bool { return g.replica(n).Serving() })
	if at < 0 {
		g.T.Fatal("the partition has no leader")
	}
	dead := others[at]
	others = slices.Delete(others, at, at+1)
	g.Node(dead).Kill(crashfs.DropAll, true)
	g.node = others[0]
	g.Pass(20 * time.Second)
	return others
}

func (g *queueRig) heal() {
	g.T.Helper()
	g.Mend()
	g.Pass(20 * time.Second)
}

// Finished jobs behind an unfinished one leave all disks: of a leader that fails, of a replica that was away,
// and after a loss of power. What is unfinished stays.
func TestFinishedSegmentsAreFreed(t *testing.T) {
	longtest.FromCI(t, "three nodes store large jobs through several failures")
	t.Parallel()
	withQueue(t, 3, deletesFinished(), func(g *queueRig) {
		g.remind()
		g.finishLarge(9)
		g.sendLarge("unfinished")
		running := g.takeEach("unfinished")
		g.finishLarge(9)
		g.keepsLarge(3+3+1, 1, 2, 3) // the segments of the two jobs, and the active one

		others := g.killLeader()
		g.finishLarge(9)
		g.keepsLarge(3+3+1, others...)
		g.heal()
		g.keepsLarge(3+3+1, 1, 2, 3)

		for n := range int32(3) {
			g.Node(n+1).Kill(crashfs.DropAll, true)
		}
		g.heal()
		g.keepsLarge(3+3+1, 1, 2, 3)
		g.settle(queueapi.Release, running...)
		g.settle(queueapi.Ack, g.takeEach("unfinished")...)
		g.keepsLarge(3+1, 1, 2, 3)

		g.withClient(func(ctx context.Context, c *admin.Client) error {
			_, err := admin.Rewind{Queue: g.queue, To: admin.Position{Kind: admin.AtBeginning}}.Run(ctx, c)
			return err
		})
		g.takeEach("large-job. large-job. large-job. large-job.")
		g.count(0, 0, 4, 1)
	})
}

func TestFreeingWaitsForAllGroups(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, deletesFinished(), func(g *queueRig) {
		commit := func(offset int64) {
			g.withClient(func(ctx context.Context, c *admin.Client) error {
				var offsets kadm.Offsets
				offsets.AddOffset(g.queue.Topic, 0, offset, -1)
				return c.Admin.CommitAllOffsets(ctx, "readers", offsets)
			})
		}
		g.remind()
		g.finishLarge(1)
		commit(0)
		other := *g
		other.queue.Group = "other"
		g.create(queuewire.Spec{Queue: other.queue})
		g.finishLarge(12)
		commit(10)
		g.keepsLarge(13, 1, 2, 3) // the other queue has not begun

		other.settle(queueapi.Ack, other.takeEach(strings.Repeat("large-job. ", 8))...)
		g.keepsLarge(13-3, 1, 2, 3)
		other.settle(queueapi.Ack, other.takeEach(strings.Repeat("large-job. ", 5))...)
		g.keepsLarge(13-6, 1, 2, 3) // the consumer group is at the last sealed segment
		commit(14)
		g.keepsLarge(13-9, 1, 2, 3)
	})
}

func TestJobsThatWaitForTheirDeadLetterAreNotFreed(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, deletesFinished(), func(g *queueRig) {
		g.withClient(func(ctx context.Context, c *admin.Client) error {
			_, err := c.Admin.DeleteTopic(ctx, "dlq.q")
			return err
		})
		g.remind()
		g.finishLarge(4)
		g.sendLarge("rejected..")
		g.settle(queueapi.Reject, g.takeEach("rejected..")...)
		g.finishLarge(5)
		g.keepsLarge(3+3+1, 1)
	})
}

// The first description after a deletion counts the unfinished jobs among the deleted records.
func TestDeletedJobsAreReported(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a b c d e")
		g.settle(queueapi.Ack, g.takeEach("a")...)
		deleted := make(chan error, 1)
		g.replica(1).DeleteRecords(4, func(_ int64, err error) { deleted <- err })
		g.Must(<-deleted)
		s, err := admin.DescribeQueue(g.T.Context(), g.Connect(), g.queue, false)
		g.Must(err)
		if s.Removed == nil || s.Removed.Dropped != 3 {
			g.T.Errorf("removed: %v; want 3 dropped jobs", s.Removed)
		}
	})
}
