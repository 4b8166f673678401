//go:build ci

package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/replication"
)

// One of two replicas is gone for good while a third is being filled. Two of three are
// heard from, and can elect nobody: one of them has no vote.
func TestClusterLosesAVoterWhileAnotherIsFilled(t *testing.T) {
	longtest.FromCI(t, "it replicates 80 MiB")
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		adm := kadm.NewClient(cl)
		_, err := adm.CreateTopic(t.Context(), 1, 2, nil, "t")
		must(t, err)
		value := make([]byte, 900<<10)
		_, _ = rand.Read(value) // never fails
		for range 90 {          // more than 64 MiB, or it would be filled at once
			must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: value}).FirstErr())
		}
		c.eventually("all in sync", c.inSync)
		n := c.node(1)
		topic := n.Image().Topic("t")
		voters := topic.Partitions[0].KafkaReplicas()
		added := 1 + 2 + 3 - voters[0] - voters[1]
		_, err = n.Propose(t.Context(), &cluster.AlterBrokerConfigs{Node: -1, Ops: []cluster.ConfigOp{{Name: "leader.replication.throttled.rate", Value: "2097152"}}})
		must(t, err)
		_, err = n.Propose(t.Context(), &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: topic.ID, Nodes: append(voters, added)}}})
		must(t, err)
		id := replication.GroupID{Topic: topic.ID}
		c.eventually("the third is being filled", func() error {
			if r := c.node(added).replica(id); r == nil || r.group == nil || !r.group.Progress().Fetching {
				return errors.New("not yet")
			}
			return nil
		})
		c.eventually("it tells how far it is", func() error {
			dirs, err := adm.DescribeBrokerLogDirs(t.Context(), added, nil)
			if err != nil {
				return err
			}
			if p, ok := dirs.Lookup(c.node(added).opts.DataDir, "t", 0); !ok || p.Size < 1<<16 { // what it had before is less
				return fmt.Errorf("answered %+v", dirs)
			}
			return nil
		})
		if err := c.node(added).Force(t.Context(), topic.ID, 0); !errors.Is(err, kerr.ElectionNotNeeded) {
			t.Errorf("forced while it is led: %v", err)
		}
		c.stop(voters[0])
		c.eventually("one goes on", func() error { return c.node(added).Force(t.Context(), topic.ID, 0) })
		c.eventually("all in sync", c.inSync)
		if p := c.node(added).Image().Topic("t").Partitions[0]; p.PreferredLeader() != voters[1] {
			t.Errorf("node %d goes on, not node %d", p.PreferredLeader(), voters[1])
		}
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("after")}).FirstErr())
	})
}

// While a majority of three replicas lives none is made the whole partition, whatever
// the others know of an election that is under way.
func TestClusterForcesNoneWithAMajority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		_, err := kadm.NewClient(c.client()).CreateTopic(t.Context(), 6, 3, nil, "t")
		must(t, err)
		c.eventually("all in sync", c.inSync)
		n := c.node(2)
		id := n.Image().Topic("t").ID
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			c.stop(1)
		}()
		for over := false; !over; {
			select {
			case <-stopped:
				over = true
			case <-time.After(50 * time.Microsecond): // no message is faster
			}
			for number := range int32(6) {
				if err := n.Force(t.Context(), id, number); err == nil {
					t.Fatalf("partition %d was forced", number)
				}
			}
		}
	})
}

// The node with a partition's only replica is gone for good. The partition begins anew
// elsewhere, and what the node has is thrown away when it comes back after all.
func TestClusterBeginsAPartitionAnew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.placed("t", 3)
		id := c.node(1).Image().Topic("t").ID
		if err := c.node(1).ForceEmpty(t.Context(), id, 0); !errors.Is(err, kerr.ElectionNotNeeded) {
			t.Errorf("begun anew while it is led: %v", err)
		}
		c.stop(3)
		c.missed(3)
		c.node(1).patience = 0
		if err := c.node(1).Force(t.Context(), id, 0); !errors.Is(err, kerr.EligibleLeadersNotAvailable) {
			t.Errorf("forced without a replica: %v", err)
		}
		must(t, c.node(1).ForceEmpty(t.Context(), id, 0))
		c.eventually("all in sync", c.inSync)
		cl := c.client()
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("0")}).FirstErr())
		c.start(3)
		c.eventually("all in sync", c.inSync)
		for _, n := range []int32{1, 2, 3} {
			c.eventually("all know the leader", func() error {
				if l := c.node(n).Leader(id, 0); l.Node == 3 || l.Node < 0 {
					return fmt.Errorf("node %d leads, says node %d", l.Node, n)
				}
				return nil
			})
		}
		c.readAll("t", 1)
	})
}

// missed waits until nodes 1 and 2 suspect another.
func (c *testCluster) missed(id int32) {
	c.t.Helper()
	c.eventually("the node is missed", func() error {
		if c.node(1).Alive(id) || c.node(2).Alive(id) {
			return errors.New("it is not")
		}
		return nil
	})
}

// A node that is only started again keeps what it alone has.
func TestClusterWaitsBeforeItBeginsAnew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		c.assigned(cl, "t", 3)
		c.publish(cl, "t", 0, 10)
		id := c.node(1).Image().Topic("t").ID
		c.stop(3)
		c.missed(3)
		err := c.node(1).ForceEmpty(t.Context(), id, 0)
		if !errors.Is(err, kerr.EligibleLeadersNotAvailable) || !strings.Contains(err.Error(), "node 3, which has a replica, ") {
			t.Errorf("begun anew: %v", err)
		}
		c.start(3)
		c.eventually("all in sync", c.inSync)
		c.readAll("t", 10)
	})
}

// Partitions are to begin anew on node 1, which does not get to it in time. One is tried
// again; the other stays where it was, with all that it has, when its node is back.
func TestClusterTakesBackWhatDidNotBeginAnew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool {
			return op.Kind == crashfs.OpMkdirAll && !strings.Contains(op.Path, "metadata")
		})
		gate.Open()
		c := newMachine().cluster(t, 3, map[int32]diskFault{1: gate.Inject})
		cl := c.client()
		for _, topic := range []string{"anew", "kept"} {
			c.assigned(cl, topic, 3)
			c.publish(cl, topic, 0, 10)
		}
		c.stop(3)
		c.missed(3)
		n := c.node(2)
		n.patience = 0
		wanted := func(topic string, node int32) {
			t.Helper()
			c.eventually(fmt.Sprintf("%s is to be on node %d", topic, node), func() error {
				if on := n.Image().Topic(topic).Partitions[0].Wanted(); len(on) != 1 || on[0].Node != node {
					return fmt.Errorf("it is to be on %v", on)
				}
				return nil
			})
		}
		gate.Shut()
		defer gate.Open()
		for _, topic := range []string{"anew", "kept"} {
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			go func() { done <- n.ForceEmpty(ctx, n.Image().Topic(topic).ID, 0) }()
			wanted(topic, 1)
			// Node 2 may see its change before the leader's answer to it. A later question gets its answer later.
			c.eventually("the leader has answered", func() error { return n.metadata.AwaitLeader(t.Context()) })
			cancel()
			if err := <-done; !errors.Is(err, kerr.RequestTimedOut) {
				t.Errorf("%s: %v", topic, err)
			}
			wanted(topic, 3)
		}
		gate.Open()
		c.eventually("called again, it goes on", func() error { return n.ForceEmpty(t.Context(), n.Image().Topic("anew").ID, 0) })
		wanted("anew", 1)
		c.start(3)
		c.eventually("all in sync", c.inSync)
		wanted("kept", 3)
		c.readAll("kept", 10)
	})
}

func TestVotesLeft(t *testing.T) {
	replicas := func(nodes ...int32) (list []cluster.Replica) {
		for _, n := range nodes {
			list = append(list, cluster.Replica{Node: n, Incarnation: 1})
		}
		return list
	}
	rebuilt := replicas(1, 2, 3)
	rebuilt[2].Incarnation = 2
	for name, test := range map[string]struct {
		meta   cluster.PartitionMeta
		voters []int32
		gone   []int32
		want   int
	}{
		"one of three is gone":                             {cluster.PartitionMeta{Replicas: replicas(1, 2, 3)}, []int32{1, 2, 3}, []int32{3}, 2},
		"two are gone as others are filled":                {cluster.PartitionMeta{Replicas: replicas(1, 2, 3), Target: replicas(4, 5, 6)}, []int32{1, 2, 3}, []int32{1, 2}, 1},
		"half is gone before the rest went":                {cluster.PartitionMeta{Replicas: replicas(1, 2, 3), Target: replicas(4, 5, 6)}, []int32{1, 2, 3, 4, 5, 6}, []int32{4, 5, 6}, 3},
		"one lost its files, another is gone":              {cluster.PartitionMeta{Replicas: replicas(1, 2, 3), Target: rebuilt}, []int32{1, 2, 3}, []int32{2}, 1},
		"voters that this node's metadata do not know yet": {cluster.PartitionMeta{Replicas: replicas(1, 2, 3)}, []int32{1, 2, 3, 4, 5}, []int32{1, 2}, 3},
	} {
		var voters []QuorumMember
		for _, n := range test.voters {
			voters = append(voters, QuorumMember{Node: n, Incarnation: 1})
		}
		alive := func(node int32) bool { return !slices.Contains(test.gone, node) }
		if got := votesLeft(&test.meta, voters, alive); got != test.want {
			t.Errorf("%s: %d votes, not %d", name, got, test.want)
		}
	}
}
