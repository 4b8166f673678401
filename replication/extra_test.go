//go:build ci

package replication

import (
	"testing"
	"testing/synctest"
	"time"
)

// A write confirms the leader only for requests that arrived before it, and only briefly.
func TestClusterWriteConfirmsLeader(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		arrived := time.Now().Add(-time.Microsecond)
		c.put(id)
		leader := c.leader(id)
		for node, p := range c.nodes {
			if got := p.parts[id].group.Internal().ConfirmedSince(arrived); got != (node == leader) {
				t.Errorf("node %d is confirmed: %v; the leader is %d", node, got, leader)
			}
		}
		group := c.nodes[leader].parts[id].group.Internal()
		if group.ConfirmedSince(time.Now()) {
			t.Error("a write confirms the leader for a later request")
		}
		for node := range c.nodes {
			if node != leader {
				c.net.Block(c.host(leader), c.host(node))
			}
		}
		c.until(2*confirmFresh, "unconfirmed without followers", func() bool { return !group.ConfirmedSince(arrived) })
		c.net.HealAll()
	})
}

// Commits that follow each other closely share their notices, unless a consumer reads from a follower.
func TestClusterNoticesArePromptForConsumers(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		leader := c.nodes[c.leader(id)].parts[id].group
		follower := c.nodes[1+c.leader(id)%3].parts[id].group
		lag := func() time.Duration {
			c.put(id)
			synctest.Wait()
			return c.until(noticeRest+2*noticePause, "committed on the follower", func() bool {
				return follower.appliedIndex.Load() == leader.appliedIndex.Load()
			})
		}
		lag()
		if got := max(lag(), lag()); got < noticeRest/2 {
			t.Errorf("without consumers, a notice followed the last one after %v", got)
		}
		follower.Internal().FetchedFromFollower()
		lag() // the current rest runs out
		if got := max(lag(), lag()); got > 2*noticePause {
			t.Errorf("with a consumer, the follower learned of a commit after %v", got)
		}
	})
}
