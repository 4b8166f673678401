//go:build ci

package replication

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// restart has a replica fail once, and waits until it is back.
func (c *testCluster) restart(g *Group) {
	c.t.Helper()
	g.mu.Lock()
	s := g.mu.store
	g.mu.Unlock()
	g.fail(s, errors.New("a write failed once"))
	synctest.Wait() // its owner has begun to stop it
	c.until(5*time.Second, "the replica is back", func() bool { return g.Err() == nil && g.hasInstance() })
}

// quietGroup is oneGroup with an entry, after half a minute in which nothing is written.
func (c *testCluster) quietGroup(replicas int) (id GroupID, leader int32) {
	c.t.Helper()
	id = c.oneGroup(replicas)
	c.put(id)
	time.Sleep(30 * time.Second)
	return id, c.leader(id)
}

// A leader of two keeps its term while the other replica is started anew, whatever of its
// heartbeats that spoils.
func TestClusterLeaseWhileAFollowerRestarts(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *testCluster) {
		id, leader := c.quietGroup(2)
		follower := 3 - leader
		lead := c.nodes[leader].parts[id].group
		_, term := lead.Leader()
		router := c.nodes[leader].node.cfg.Router
		c.until(20*time.Second, "heartbeats are about to be sent", func() bool {
			router.contacts.mu.Lock()
			defer router.contacts.mu.Unlock()
			r := router.contacts.rounds[follower]
			return r != nil && time.Until(r.due) < 100*time.Millisecond
		})
		c.restart(c.nodes[follower].parts[id].group)
		time.Sleep(2 * leaseTimeout)
		if node, now := lead.Leader(); node != leader || now != term {
			t.Errorf("node %d leads in term %d; it was %d in term %d", node, now, leader, term)
		}
	})
}

// A follower that is started anew in its process is told with the next heartbeat what is
// committed.
func TestClusterCommitAfterAFollowerRestarts(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id, leader := c.quietGroup(3)
		c.restart(c.nodes[1+leader%3].parts[id].group)
		c.awaitSynced(leaseTimeout)
	})
}

// A leader that is deposed without hearing of it is not sure of its majority any more, also
// where the one who deposed it was started anew in its process since it followed.
func TestClusterDeposedByARestartedFollower(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id, old := c.quietGroup(3)
		between, next := 1+old%3, 1+(old+1)%3
		c.net.Block(c.host(old), c.host(next))
		c.net.Block(c.host(next), c.host(old))
		time.Sleep(time.Second)
		c.restart(c.nodes[between].parts[id].group)
		c.nodes[next].parts[id].group.candidate.Stand(0, "test")
		c.until(10*time.Second, "another one leads", func() bool { return c.leader(id) == next })
		c.put(id)
		if c.nodes[old].node.HasMajority(id) {
			t.Error("another leader has acknowledged a write, and the old one is sure of its majority")
		}
	})
}

// A leader that is cut off soon takes no more of what it could not keep.
func TestClusterLeaderAlone(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id, old := c.quietGroup(3)
		for node := range c.nodes {
			if node != old {
				c.net.Block(c.host(old), c.host(node))
				c.net.Block(c.host(node), c.host(old))
			}
		}
		rep := c.nodes[old].parts[id]
		term := rep.awaitLeading()
		t.Logf("after %s", c.until(aloneFor+3*lookInterval, "it takes nothing", func() bool {
			c.pending++
			_, err := rep.propose(term, c.pending, 10)
			return errors.Is(err, ErrNotLeader)
		}))
	})
}

// The first mark of a log is not written while that is opened a second time: its group has
// come to have one voter.
func TestClusterFirstMarkWhileStartedAnew(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		began := time.Now()
		id := c.oneGroup(3)
		c.put(id)
		p := c.nodes[c.leader(id)]
		group := p.parts[id].group
		time.Sleep(800*time.Millisecond - time.Since(began))
		p.disk.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpOpen && filepath.Base(op.Path) == "journal" {
				time.Sleep(300 * time.Millisecond)
			}
			return nil
		})
		c.aim(id, []string{group.cfg.ServerID})
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
			if err := group.Err(); err != nil {
				t.Fatalf("after %s the replica is offline: %v", time.Since(began), err)
			}
		}
	})
}
