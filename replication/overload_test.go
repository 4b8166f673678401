//go:build ci

package replication

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/detector"
)

// In virtual time nothing waits for a CPU. Slow links stand in for that: a node sees an
// overloaded peer as one whose answers come late.

// slow delays all messages between nodes.
func (c *testCluster) slow(by time.Duration) {
	for from := range c.disks {
		for to := range c.disks {
			if from != to {
				c.net.Slow(c.host(from), c.host(to), by)
			}
		}
	}
}

// overload makes the cluster slower step by step, until each message takes the given time.
func (c *testCluster) overload(most time.Duration) {
	for by := 100 * time.Millisecond; by < most; by *= 2 {
		c.slow(by)
		time.Sleep(8 * by)
	}
	c.slow(most)
	time.Sleep(8 * most)
}

// terms returns the sum of the newest terms of all groups. Each election adds one.
func (c *testCluster) terms() (sum uint64) {
	for _, g := range c.groups {
		var newest uint64
		for _, p := range c.nodes {
			newest = max(newest, p.parts[g.id].group.term.Load())
		}
		sum += newest
	}
	return sum
}

// ledGroups starts all nodes, with groups on all of them, and waits until nothing happens.
func (c *testCluster) ledGroups(groups int) {
	c.t.Helper()
	c.addGroups(groups, len(c.disks))
	c.startAll()
	c.awaitLeaders(5*time.Second, -1)
	time.Sleep(time.Second)
	synctest.Wait()
}

// A cluster whose round trips grow to twelve seconds keeps its leaders and its connections.
// Soon after the overload, a failover is as fast as ever.
func TestOverloadKeepsLeaders(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.ledGroups(12)
		terms := c.terms()
		connection := c.nodes[1].mesh.Connection(2)
		c.overload(6 * time.Second)
		if slack := c.nodes[1].node.Slack(2); slack != detector.MaxSlack {
			t.Errorf("the slack is %s", slack)
		}
		c.put(c.groups[0].id)
		c.slow(0)
		time.Sleep(15 * time.Second)
		if more := c.terms() - terms; more != 0 {
			t.Errorf("there were %d elections", more)
		}
		if c.nodes[1].mesh.Connection(2) != connection {
			t.Error("a connection was closed")
		}
		c.kill(1, true)
		if took := c.awaitLeaders(time.Minute, 1); took > 600*time.Millisecond {
			t.Errorf("the failover took %s", took)
		}
	})
}

// If a node dies while votes take seconds, each of its groups needs one election.
func TestOverloadElectsOnce(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.ledGroups(12)
		c.overload(time.Second)
		terms := c.terms()
		var lost uint64
		for _, g := range c.groups {
			if c.leader(g.id) == 1 {
				lost++
			}
		}
		c.kill(1, false)
		c.awaitLeaders(15*time.Second, 1)
		time.Sleep(20 * time.Second)
		if more := c.terms() - terms; lost == 0 || more != lost {
			t.Errorf("there were %d elections in %d groups", more, lost)
		}
	})
}

// A voter tells its leader before its vote counts, however slowly that leader answers.
func TestOverloadVoterLeavesSlowLeader(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, c *testCluster) {
		c.ledGroups(1)
		c.overload(200 * time.Millisecond)
		id, terms := c.groups[0].id, c.terms()
		next := c.leader(id)%5 + 1
		if !c.nodes[next].parts[id].group.candidate.Stand(0, "test") {
			t.Fatal("it does not stand")
		}
		c.until(3*time.Second, "led by the next", func() bool { return c.leader(id) == next })
		if more := c.terms() - terms; more != 1 {
			t.Errorf("there were %d elections", more)
		}
	})
}

// If raft's timers fire in all groups at once, only some ask for pre-votes. Later others may.
func TestOverloadLimitsPreVotes(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		const extra = 5
		c.ledGroups(maxPreVotes + extra)
		c.slow(100 * time.Millisecond)
		for round := range 2 {
			var wg sync.WaitGroup
			var held atomic.Int32
			for _, rep := range c.nodes[1].parts {
				_, trans, _ := rep.group.running()
				wg.Go(func() {
					err := trans.RequestPreVote("2-1", "", &raft.RequestPreVoteRequest{Term: 1}, new(raft.RequestPreVoteResponse))
					if errors.Is(err, errPreVotes) {
						held.Add(1)
					} else if err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			if held.Load() != extra {
				t.Errorf("round %d: %d pre-votes were held back", round, held.Load())
			}
		}
	})
}
