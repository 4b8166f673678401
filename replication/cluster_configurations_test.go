//go:build ci

package replication

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A leader removes a replica while nobody hears it; the next leader's log has
// nothing of that. When it leads again, the replica gets what there is, and can
// be removed.
func TestClusterCutConfiguration(t *testing.T) {
	inCluster(t, 4, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(4)
		c.put(id)
		c.awaitSynced(time.Second)
		group := c.nodes[1].parts[id].group
		for other := int32(2); other <= 4; other++ {
			c.net.Block(c.host(1), c.host(other))
			c.net.Block(c.host(other), c.host(1))
		}
		group.SetReplicas([]string{"1-1", "2-1", "3-1"})
		c.awaitLeaders(2*time.Second, 1)
		c.put(id)
		group.SetReplicas(nil)
		c.net.HealAll()
		c.awaitSynced(5 * time.Second)

		c.until(10*time.Second, "led by the first again", func() bool {
			if l := c.nodes[c.leader(id)]; l != nil && l.id != 1 {
				_ = l.parts[id].group.TransferTo(t.Context(), 1) // another may lead then
				return false
			}
			c.put(id)
			return c.leader(id) == 1
		})
		c.awaitSynced(5 * time.Second)
		ids := []string{"1-1", "2-1", "3-1"}
		for _, p := range c.nodes {
			p.parts[id].group.SetReplicas(ids)
		}
		c.until(5*time.Second, "without the replica on node 4", func() bool {
			l := c.nodes[c.leader(id)]
			return l != nil && l.parts[id].group.SettledAs(ids)
		})
	})
}

// After a start, a group that once had one replica is not taken for one again while
// raft goes through its old configurations.
func TestClusterOldConfigurations(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(1)
		c.put(id)
		ids := []string{"1-1", "2-1", "3-1"}
		for _, n := range []int32{2, 3} {
			c.open(c.nodes[n], c.groups[0])
		}
		for _, p := range c.nodes {
			p.parts[id].group.SetReplicas(ids)
		}
		c.groups[0].replicas = []int32{1, 2, 3}
		c.until(5*time.Second, "three replicas", func() bool {
			l := c.nodes[c.leader(id)]
			return l != nil && l.parts[id].group.SettledAs(ids)
		})
		c.put(id)
		for round := range 10 {
			for n := range int32(3) {
				c.kill(n+1, true)
			}
			c.startAll()
			began, alone := time.Now(), false
			c.until(2*time.Second, "a leader that serves", func() bool {
				serves := false
				for _, p := range c.nodes {
					rep := p.parts[id]
					alone = alone || rep.group.lone.Load()
					rep.mu.Lock()
					serves = serves || rep.term != 0
					rep.mu.Unlock()
				}
				return serves
			})
			if alone {
				t.Errorf("round %d: a replica of three took itself for the only one within %v", round, time.Since(began))
			}
		}
	})
}

// A leader that is cut off takes a replica out of the group, in vain: another one
// leads meanwhile, and its log replaces the change. It must not be remembered: who
// does not send to that replica cannot lead with it.
func TestClusterForgetsReplacedConfiguration(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		old := c.nodes[1].parts[id]
		for _, other := range []int32{2, 3} {
			c.net.Block(c.host(1), c.host(other))
			c.net.Block(c.host(other), c.host(1))
		}
		r, _ := old.instance()
		r.RemoveServer("3-1", 0, 0)
		c.until(time.Second, "a change of the replicas", func() bool {
			list, _ := old.group.Replicas()
			return len(list) == 2
		})
		c.awaitLeaders(2*time.Second, 1)
		c.put(id)
		c.net.HealAll()
		c.awaitSynced(10 * time.Second)
		if list, _ := old.group.Replicas(); len(list) != 3 {
			t.Errorf("it knows of %d replicas: %+v", len(list), list)
		}

		c.until(5*time.Second, "connected again", func() bool { return c.nodes[1].node.Alive(3) && c.nodes[3].node.Alive(1) })
		c.kill(2, true)
		c.awaitLeaders(10*time.Second, 2)
		if c.leader(id) != 1 {
			if err := c.nodes[3].parts[id].group.TransferTo(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
		}
		c.until(time.Second, "led by node 1", func() bool { return c.leader(id) == 1 })
		a, err := old.propose(old.awaitLeading(), 1000, 10)
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-a.done:
			if a.err != nil {
				t.Error(a.err)
			}
		case <-time.After(time.Minute):
			t.Error("two of three replicas acknowledge nothing")
		}
	})
}

// The same for the metadata: a follower decides by the voters that it knows whether
// it may stand.
func TestMetadataForgetsReplacedConfiguration(t *testing.T) {
	inMetaCluster(t, 3, func(t *testing.T, c *metaCluster) {
		old := c.leader(c.all()...)
		others := slices.DeleteFunc(c.all(), func(id int32) bool { return id == old.id })
		for _, id := range others {
			c.net.Block(c.net.Host(int(old.id)), c.net.Host(int(id)))
			c.net.Block(c.net.Host(int(id)), c.net.Host(int(old.id)))
		}
		old.group.mu.Lock()
		r := old.group.mu.raft
		old.group.mu.Unlock()
		r.RemoveServer(raft.ServerID(fmt.Sprint(others[1])), 0, 0)
		c.await("a change of the voters", func() bool { return len(old.group.voterNodes()) == 2 })
		c.leader(others...)
		c.propose(others[0], "new")
		c.net.HealAll()
		c.check()
		if voters := old.group.voterNodes(); len(voters) != 3 {
			t.Errorf("who led before knows of the voters %v", voters)
		}
	})
}
