//go:build ci

package replication

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// In these tests a sync takes slowSync of virtual time, and on one node the n-th group's write takes n times writeStep.
// So the groups reach that node's write-ahead log one after another.
const (
	slowSync  = 2 * time.Millisecond
	writeStep = 100 * time.Microsecond
	// followerWrite is added to a follower's writes. A round does not wait for entries that are still in the network, so
	// the first write must outlast the network's random delays.
	followerWrite = time.Millisecond
)

// startSlowGroups starts four groups that node 1 leads, with a replica on each node and in its write-ahead log.
// It slows down one node's disk, and returns the count of that node's rounds from now on.
func (c *testCluster) startSlowGroups(slow int32) *atomic.Int64 {
	c.walBytes = 1 << 20
	c.addGroups(4, len(c.disks))
	for _, g := range c.groups {
		slices.Sort(g.replicas)
	}
	c.startAll()
	c.until(time.Minute, "led by node 1", func() bool {
		return !slices.ContainsFunc(c.groups, func(g clusterGroup) bool { return c.leader(g.id) != 1 })
	})
	rounds, n := new(atomic.Int64), c.nodes[slow]
	firstWrite := writeStep
	if slow != 1 {
		firstWrite += followerWrite
	}
	n.disk.set(func(op crashfs.Op) error {
		if op.Kind == crashfs.OpSync {
			if strings.Contains(op.Path, "/wal") {
				rounds.Add(1)
			}
			wait.For(c.t.Context(), slowSync)
		}
		for i, g := range c.groups {
			if op.Kind == crashfs.OpWrite && strings.HasPrefix(op.Path, n.parts[g.id].group.cfg.Dir+"/") {
				wait.For(c.t.Context(), firstWrite+time.Duration(i)*writeStep)
			}
		}
		return nil
	})
	for range 10 {
		for _, g := range c.groups {
			c.put(g.id)
			wait.For(c.t.Context(), 5*slowSync) // a slow follower gets each entry by itself
		}
	}
	c.awaitSynced(time.Second)
	rounds.Store(0)
	return rounds
}

// proposeTo proposes one batch to each of the groups, and does not wait.
func (c *testCluster) proposeTo(groups []clusterGroup) (asks []*ask) {
	for _, g := range groups {
		c.pending++
		leader := c.nodes[c.leader(g.id)].parts[g.id]
		a, err := leader.propose(leader.awaitLeading(), c.pending, 100)
		if err != nil {
			c.t.Fatal(err)
		}
		asks = append(asks, a)
	}
	return asks
}

func (c *testCluster) awaitAnswers(asks []*ask) {
	for _, a := range asks {
		if <-a.done; a.err != nil {
			c.t.Fatal(a.err)
		}
	}
	c.awaitSynced(time.Second)
}

func TestGroupsShareOneRound(t *testing.T) {
	for _, test := range []struct {
		name  string
		nodes int
		slow  int32
	}{{"one voter", 1, 1}, {"leader", 3, 1}, {"follower", 3, 2}} {
		t.Run(test.name, func(t *testing.T) {
			inCluster(t, test.nodes, func(t *testing.T, c *testCluster) {
				rounds := c.startSlowGroups(test.slow)
				c.awaitAnswers(c.proposeTo(c.groups))
				if n := rounds.Load(); n != 1 {
					t.Errorf("%d rounds for one write to each group", n)
				}
			})
		})
	}
}

// A pipelining producer's next batches arrive during a round. The round after it waits for them.
func TestRoundWaitsForTheBacklogOfASingleVoter(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *testCluster) {
		rounds := c.startSlowGroups(1)
		asks := c.proposeTo(c.groups[:2])
		wait.For(t.Context(), slowSync/2)
		c.awaitAnswers(append(asks, c.proposeTo(c.groups)...))
		if n := rounds.Load(); n != 2 {
			t.Errorf("%d rounds, want 2", n)
		}
	})
}

func TestRoundDoesNotWaitForAGroupThatDoesNotSync(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *testCluster) {
		c.startSlowGroups(1)
		c.nodes[1].parts[c.groups[1].id].group.flush.Store(&FlushPolicy{Messages: 1000})
		began := time.Now()
		asks := c.proposeTo(c.groups[:2])
		<-asks[0].done
		if took := time.Since(began); took != writeStep+slowSync {
			t.Errorf("the write took %v", took)
		}
		c.awaitAnswers(asks)
	})
}
