//go:build ci

package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// A follower learns without another write what is committed, also where it was told in
// vain.
func TestClusterCommitNewsLost(t *testing.T) {
	for name, lose := range map[string]func(c *testCluster, leader, follower int32){
		"process": func(c *testCluster, _, follower int32) {
			c.awaitSynced(time.Second)
			c.kill(follower, false)
			c.start(follower)
		},
		"connection": func(c *testCluster, leader, follower int32) {
			c.net.Block(c.host(leader), c.host(follower))
			time.Sleep(2 * noticePause)
			synctest.Wait() // the news is on its way
			c.net.Cut(c.host(leader), c.host(follower), 1)
			c.net.HealAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *testCluster) {
				id := c.oneGroup(3)
				time.Sleep(10 * time.Second) // all is quiet
				c.put(id)
				leader := c.leader(id)
				follower := 1 + leader%3
				group := c.nodes[leader].parts[id].group
				c.until(noticePause/2, "stored by the follower", func() bool {
					last, _, _ := group.Last()
					_, match := group.matched(follower)
					return match == last
				})
				lose(c, leader, follower)
				t.Logf("after %s", c.until(5*time.Second, "committed on the follower", func() bool {
					return c.nodes[follower].parts[id].group.appliedIndex.Load() == group.appliedIndex.Load()
				}))
			})
		})
	}
}

// A follower applies nothing that its leader has not: what somebody reads there is below
// the end that the leader gives.
func TestClusterFollowerNotAhead(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		leader := c.leader(id)
		lead := c.nodes[leader].parts[id]
		r := lead.group.mu.raft
		applied := func(node int32) uint64 { return c.nodes[node].parts[id].group.appliedIndex.Load() }
		release := lead.holdSnapshots()
		snapshot, before := r.Snapshot(), applied(leader)
		for i := range uint64(3) {
			if _, err := lead.propose(lead.term, 100+i, 10); err != nil {
				t.Fatal(err)
			}
			c.until(time.Second, "committed", func() bool { return r.CommitIndex() > before+i })
			synctest.Wait()
		}
		time.Sleep(time.Second)
		for node := range c.nodes {
			if at := applied(node); at != before {
				t.Errorf("node %d has applied entry %d; the leader, %d, has up to %d", node, at, leader, before)
			}
		}
		release()
		if err := snapshot.Error(); err != nil {
			t.Fatal(err)
		}
		c.awaitSynced(2 * noticePause)
	})
}

// Replicas of a node that comes back follow at once, whatever raft's heartbeats wait for.
func TestClusterFollowsAgain(t *testing.T) {
	for _, away := range []time.Duration{0, 500 * time.Millisecond, time.Second, 3 * time.Second, 5 * time.Second} {
		t.Run(away.String(), func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *testCluster) {
				c.addGroups(longtest.Size(t, 10, 50, 50), 3)
				c.startAll()
				c.awaitLeaders(time.Second, -1)
				time.Sleep(20*time.Second + 3*away)
				c.kill(3, false)
				time.Sleep(away)
				p := c.start(3)
				c.until(250*time.Millisecond, "all follow", func() bool {
					for _, r := range p.parts {
						if leader, _ := r.group.Leader(); leader < 0 {
							return false
						}
					}
					return true
				})
			})
		})
	}
}
