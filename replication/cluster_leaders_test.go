//go:build ci

package replication

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// A leader knows which of the others have all below an offset.
func TestClusterReaches(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(5 * time.Second)
		leader := c.leader(id)
		near, far := leader%3+1, (leader+1)%3+1
		g := c.nodes[leader].parts[id].group
		end := func() int64 {
			list, _ := g.Replicas()
			return list[slices.IndexFunc(list, func(r Replica) bool { return r.Self })].Offset
		}
		before := end()
		c.until(time.Second, "known to be synced", func() bool { return g.Reaches(near, before) && g.Reaches(far, before) })
		c.net.Block(c.host(leader), c.host(far))
		c.put(id)
		if now := end(); now == before || !g.Reaches(near, now) || g.Reaches(far, now) || !g.Reaches(far, before) {
			t.Errorf("from %d to %d: node %d reaches the end: %v; node %d, which is cut off: %v", before, now, near, g.Reaches(near, now), far, g.Reaches(far, now))
		}
		if g.Reaches(near, end()+1) || c.nodes[near].parts[id].group.Reaches(leader, 0) {
			t.Error("more is said to be reached than is known")
		}
		c.net.HealAll()
		c.until(10*time.Second, "all reach the end", func() bool { return g.Reaches(far, end()) })
	})
}

// Every node knows who leads every group, of those too that it has no replica
// of, and who is in sync.
func TestClusterLeaderships(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, c *testCluster) {
		c.addGroups(20, 3)
		c.lag = 2 * time.Second
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		agree := func() bool {
			for _, p := range c.nodes {
				for _, g := range c.groups {
					l, ok := p.node.LeaderOf(g.id)
					var live []int32
					for _, node := range g.replicas {
						if c.nodes[node] != nil {
							live = append(live, node)
						}
					}
					if !ok || l.Node != c.leader(g.id) || !slices.Equal(l.InSync, live) {
						return false
					}
				}
			}
			return true
		}
		t.Logf("all know after %s", c.until(time.Second, "known everywhere", agree))
		c.kill(2, true)
		c.awaitLeaders(2*time.Second, 2)
		t.Logf("all know after another %s", c.until(time.Second, "known everywhere", agree))
		c.start(2)
		t.Logf("all know after %s", c.until(2*time.Second, "known everywhere", agree))
		listed := 0
		for id, l := range c.nodes[4].node.Leaderships() {
			if listed++; l.Node != c.leader(id) {
				t.Errorf("node %d is said to lead %v", l.Node, id)
			}
		}
		if listed != len(c.groups) {
			t.Errorf("%d of %d are listed", listed, len(c.groups))
		}
		c.nodes[4].node.ForgetLeader(c.groups[0].id)
		if _, ok := c.nodes[4].node.LeaderOf(c.groups[0].id); ok {
			t.Error("what was forgotten is known")
		}
	})
}

// A leader that has lost its majority, or its process, is not taken for the
// leader any more, by itself or by anybody, though its node lives.
func TestClusterLeadershipLost(t *testing.T) {
	inCluster(t, 4, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 3) // node 4 has no replica
		id := c.groups[0].id
		said := func(leader int32) func() bool {
			return func() bool {
				for _, p := range c.nodes {
					l, ok := p.node.LeaderOf(id)
					if !ok || !p.node.Alive(l.Node) {
						l.Node = -1
					}
					if l.Node != leader {
						return false
					}
				}
				return true
			}
		}
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		c.until(time.Second, "node 1 leads", said(1))
		c.kill(2, false)
		c.kill(3, true)
		t.Logf("after %s", c.until(aloneFor+3*lookInterval, "nobody leads", said(-1)))
		c.kill(4, false)
		c.start(4) // it was not there when that was told
		c.until(time.Second, "nobody leads", said(-1))
		c.start(2)
		c.start(3)
		c.awaitLeaders(5*time.Second, -1)
		c.until(time.Second, "somebody leads", func() bool { return said(c.leader(id))() })
		// All that could tell die at once, and who led comes back alone.
		leader := c.leader(id)
		for _, node := range c.groups[0].replicas {
			c.kill(node, true)
		}
		c.start(leader)
		c.until(time.Second, "nobody leads", said(-1))
	})
}

// A follower that lives but does not follow is in sync for as long as it may
// lag, and again when it has caught up.
func TestClusterInSync(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 3)
		c.lag = 2 * time.Second
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		id := c.groups[0].id
		inSync := func() int {
			p := c.nodes[1]
			p.mu.Lock()
			defer p.mu.Unlock()
			return len(p.inSync[id])
		}
		c.until(time.Second, "all in sync", func() bool { return inSync() == 3 })
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && strings.Contains(op.Path, ".log") })
		c.nodes[3].disk.set(gate.Inject)
		gate.Shut()
		c.put(id)
		took := c.until(5*time.Second, "one not in sync", func() bool { return inSync() == 2 })
		if took < c.lag-100*time.Millisecond || took > c.lag+2*syncLookInterval {
			t.Errorf("it was in sync for %s", took)
		}
		gate.Open()
		if took := c.until(5*time.Second, "all in sync", func() bool { return inSync() == 3 }); took > 200*time.Millisecond {
			t.Errorf("it is in sync after %s", took)
		}
		c.nodes[3].disk.clear()
		c.kill(2, false)
		if took := c.until(time.Second, "one gone", func() bool { return inSync() == 2 }); took > 50*time.Millisecond {
			t.Errorf("a dead one is in sync for %s", took)
		}
	})
}

// A node that was away is in sync when it has caught up, not when it is heard again;
// at once where nothing was written meanwhile.
func TestClusterInSyncAgain(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		p := c.nodes[c.leader(id)]
		inSync := func() int {
			p.mu.Lock()
			defer p.mu.Unlock()
			return len(p.inSync[id])
		}
		all := func() bool { return inSync() == 3 }
		c.put(id)
		c.until(time.Second, "all in sync", all)
		away := 1 + p.id%3

		c.net.Block(c.host(away), p.host)
		c.until(time.Second, "one not heard", func() bool { return inSync() == 2 })
		c.net.Heal(c.host(away), p.host)
		heard := func() bool { return p.node.Alive(away) }
		c.until(2*time.Second, "it is heard again", heard)
		if took := c.until(time.Second, "all in sync", all); took > 20*time.Millisecond {
			t.Errorf("one that lacks nothing is in sync %s after it was heard", took)
		}

		for _, pause := range []time.Duration{0, 5 * time.Second} { // suspected or not: it was another process
			c.kill(away, false)
			c.put(id)
			time.Sleep(pause)
			c.start(away)
			gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpWrite && strings.Contains(op.Path, ".log") })
			c.nodes[away].disk.set(gate.Inject)
			gate.Shut()
			c.until(2*time.Second, "it is heard again", heard)
			for range 100 {
				time.Sleep(20 * time.Millisecond)
				if all() {
					t.Error("it is in sync, and has not got what was written while it was away")
					break
				}
			}
			gate.Open()
			if took := c.until(5*time.Second, "all in sync", all); took > 200*time.Millisecond {
				t.Errorf("it is in sync after %s", took)
			}
			c.nodes[away].disk.clear()
		}
	})
}

// A node starts again, and nothing was written meanwhile. Its replica is in sync only if it runs:
// its files may be damaged by now, and who trusted it would stop the next node.
func TestClusterInSyncAfterARestart(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		p := c.nodes[c.leader(id)]
		all := func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return len(p.inSync[id]) == 3
		}
		c.put(id)
		c.awaitSynced(time.Second)
		c.until(time.Second, "all in sync", all)
		away, groups := 1+p.id%3, c.groups
		for _, pause := range []time.Duration{0, 5 * time.Second} { // suspected or not
			c.stop(away)
			time.Sleep(pause)
			c.groups = nil // the replica does not open
			c.start(away)
			c.groups = groups
			c.until(2*time.Second, "it is heard again", func() bool { return p.node.Alive(away) })
			for range 100 {
				time.Sleep(20 * time.Millisecond)
				if all() {
					t.Fatal("a replica is in sync that does not run")
				}
			}
			c.open(c.nodes[away], groups[0])
			if took := c.until(10*time.Second, "all in sync", all); took > 200*time.Millisecond {
				t.Errorf("it is in sync %s after it was opened", took)
			}
		}
	})
}

// Nodes without peers know themselves.
func TestNodeAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		rep := openReplica(t, newMem(t))
		rep.mustPut(10)
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("it leads after %s: there is nobody to wait for", took)
		}
		synctest.Wait()
		n, id := rep.node, rep.group.cfg.ID
		if !n.Alive(1) || n.Alive(7) || !n.HasMajority(id) || n.HasMajority(testGroup(9)) {
			t.Error("it does not know what lives")
		}
		time.Sleep(time.Second)
		if l, ok := n.LeaderOf(id); !ok || l.Node != 1 || !slices.Equal(l.InSync, []int32{1}) {
			t.Errorf("%+v leads", l)
		}
		if err := n.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		rep.close()
	})
}

// A replica that learns that it leads when another one does already does not take
// that one's term for its own: what nodes are told of a term is not taken
// back.
func TestClusterLeadsTooLate(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		leader := c.leader(id)
		late := c.nodes[1+leader%3].parts[id]
		// raft has told that it leads, and follows the next leader by the time that
		// this is read. That it does not lead any more comes next.
		r, s := late.instance()
		for _, n := range c.nodes {
			n.node.ForgetLeader(id) // they have not heard of that term yet
		}
		late.group.leadership(r, s, true)
		time.Sleep(20 * time.Millisecond)
		late.group.leadership(r, s, false)
		time.Sleep(5 * time.Second)
		c.put(id)
		for _, n := range c.nodes {
			if l, _ := n.node.LeaderOf(id); l.Node != leader {
				t.Errorf("node %d leads, and node %d takes node %d for the leader", leader, n.id, l.Node)
			}
		}
	})
}

// A leader that does not hear its successor is not sure of its majority any more
// when that one leads, though all who elected it answer its heartbeats.
func TestClusterVotersLeaveTheirLeader(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		old, next := c.nodes[1].node, c.nodes[2].parts[id].group
		c.until(time.Second, "a leader that is sure", func() bool { return old.HasMajority(id) })
		c.net.Block(c.host(1), c.host(2))
		c.net.Block(c.host(2), c.host(1))
		c.until(time.Second, "node 2 alone suspects node 1", func() bool { return !c.nodes[2].node.Alive(1) && c.nodes[3].node.Alive(1) })
		if !next.candidate.Stand(0, "test") {
			t.Fatal("node 2 does not stand")
		}
		c.until(100*time.Millisecond, "a second leader", next.isLed)
		if old.HasMajority(id) {
			t.Error("node 1 goes on as if it led")
		}
	})
}

// A follower that fails is not in sync, even if it lacks nothing and its node is alive.
func TestClusterOfflineReplicaIsNotInSync(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		p := c.nodes[c.leader(id)]
		inSync := func(n int) func() bool {
			return func() bool { l, _ := p.node.LeaderOf(id); return len(l.InSync) == n }
		}
		c.put(id)
		c.awaitSynced(time.Second)
		c.until(time.Second, "all in sync", inSync(3))
		away := c.nodes[1+p.id%3]
		away.disk.set(func(crashfs.Op) error { return syscall.EIO })
		g := away.node.group(id)
		g.mu.Lock()
		s := g.mu.store
		g.mu.Unlock()
		g.fail(s, syscall.EIO)
		c.until(200*time.Millisecond, "two in sync", inSync(2))
		for range 100 {
			time.Sleep(200 * time.Millisecond)
			if !inSync(2)() {
				t.Fatal("a replica is in sync that is offline")
			}
		}
		away.disk.clear()
		c.until(2*restartBackoff.Max, "all in sync again", inSync(3))
	})
}

// The only voter of a group is elected once, however long its disk takes to store the vote.
func TestLoneReplicaIsElectedOnce(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 1)
		groups := c.groups
		c.groups = nil
		c.startAll()
		c.groups = groups
		n := c.nodes[1]
		n.disk.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpSync && strings.Contains(op.Path, "votes") {
				time.Sleep(time.Second)
			}
			return nil
		})
		c.open(n, groups[0])
		time.Sleep(time.Minute)
		if term := n.parts[groups[0].id].awaitLeading(); term != firstTerm+1 {
			t.Errorf("it leads in term %d, want %d", term, firstTerm+1)
		}
	})
}
