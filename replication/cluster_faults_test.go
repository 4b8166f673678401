//go:build ci

package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// quantiles are the middle and the largest of some times.
func quantiles(times []time.Duration) string {
	times = slices.Sorted(slices.Values(times))
	return fmt.Sprintf("p50 %s, max %s", times[len(times)/2], times[len(times)-1])
}

// A group has a new leader soon after the old one's process, or its whole
// machine, is gone, and loses nothing of what it acknowledged.
func TestClusterFailover(t *testing.T) {
	for _, c := range []struct {
		name  string
		power bool
		most  time.Duration
	}{{"process", false, 50 * time.Millisecond}, {"machine", true, 700 * time.Millisecond}} {
		t.Run(c.name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, cl *testCluster) {
				cl.addGroups(1, 3)
				cl.startAll()
				g := cl.groups[0]
				cl.awaitLeaders(time.Second, -1)
				var times []time.Duration
				puts := 0
				for range 20 {
					for range 5 {
						cl.put(g.id)
						puts++
					}
					time.Sleep(time.Second) // until nodes have found each other again
					old := cl.leader(g.id)
					cl.kill(old, c.power)
					times = append(times, cl.awaitLeaders(5*time.Second, old))
					cl.put(g.id)
					puts++
					cl.start(old)
					cl.awaitSynced(10 * time.Second)
				}
				t.Logf("%s: %s", c.name, quantiles(times))
				if slices.Max(times) > c.most {
					t.Errorf("failover took %v", times)
				}
				if got := len(cl.nodes[1].parts[g.id].requests()); got < puts {
					t.Errorf("%d of %d acknowledged writes are there", got, puts)
				}
			})
		})
	}
}

// The same over loopback, with real disks and in real time.
func TestClusterFailoverReal(t *testing.T) {
	c := newRealCluster(t, 3)
	defer c.close()
	c.addGroups(1, 3)
	c.startAll()
	g := c.groups[0]
	const patience = 2 * time.Minute // others may use the machine
	c.awaitLeaders(patience, -1)
	var times []time.Duration
	for range longtest.Size(t, 1, 5, 5) {
		c.put(g.id)
		c.awaitSynced(patience)
		old := c.leader(g.id)
		began := time.Now()
		c.kill(old, false)
		c.awaitLeaders(patience, old)
		c.put(g.id)
		times = append(times, time.Since(began))
		c.start(old)
		c.until(patience, "the node is back", func() bool {
			leader := c.nodes[c.leader(g.id)]
			if leader == nil { // it moves
				return false
			}
			alive, _ := leader.node.Connected()
			return alive == 3
		})
	}
	t.Logf("from a kill to the next acknowledged write: %s", quantiles(times))
	c.awaitSynced(patience)
}

// Many groups lose their leaders at once.
func TestClusterFailoverOfMany(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(longtest.Size(t, 40, 200, 200), 3)
		c.startAll()
		first := c.awaitLeaders(2*time.Second, -1)
		time.Sleep(2 * time.Second)
		c.kill(1, true)
		took := c.awaitLeaders(5*time.Second, 1)
		t.Logf("first leaders after %s, others after %s", first, took)
		if took > time.Second {
			t.Errorf("it took %s", took)
		}
		for _, g := range c.groups {
			if l := c.leader(g.id); l != g.replicas[0] && g.replicas[0] != 1 {
				t.Errorf("%v moved from node %d to node %d", g.id, g.replicas[0], l)
			}
		}
		c.start(1)
		c.awaitSynced(5 * time.Second)
	})
}

// All nodes are gone at once. As soon as a majority is there again, groups are
// led; who comes later disturbs nobody.
func TestClusterAllRestart(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(9, 3)
		c.addGroups(3, 1)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		for _, g := range c.groups {
			c.put(g.id)
		}
		for id := range int32(3) {
			c.kill(id+1, false)
		}
		time.Sleep(time.Minute)
		c.start(2)
		time.Sleep(2 * time.Second)
		for _, g := range c.groups {
			if l := c.leader(g.id); l >= 0 && len(g.replicas) > 1 || l < 0 && slices.Equal(g.replicas, []int32{2}) {
				t.Errorf("with one node, node %d leads %v of %v", l, g.id, g.replicas)
			}
		}
		c.start(3)
		all := c.groups
		c.groups = all[:9]
		took := c.awaitLeaders(3*time.Second, -1)
		t.Logf("leaders %s after a majority was there", took)
		if took > 500*time.Millisecond {
			t.Errorf("it took %s", took)
		}
		terms := map[GroupID]uint64{}
		for _, g := range c.groups {
			_, terms[g.id] = c.nodes[2].parts[g.id].group.Leader()
		}
		c.groups = all
		c.start(1)
		time.Sleep(3 * time.Second)
		for _, g := range all[:9] {
			if _, term := c.nodes[1].parts[g.id].group.Leader(); term != terms[g.id] {
				t.Errorf("%v is in term %d, before in term %d", g.id, term, terms[g.id])
			}
		}
		c.awaitLeaders(time.Second, -1)
	})
}

// A node that stops hands over: groups have another leader before it is gone.
func TestClusterResign(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(60, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		for _, g := range c.groups {
			c.put(g.id)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		began := time.Now()
		if err := c.nodes[1].node.Resign(ctx); err != nil {
			t.Error(err)
		}
		took := time.Since(began)
		t.Logf("resigned within %s", took)
		c.awaitLeaders(500*time.Millisecond, 1)
		led := map[int32]int{}
		for _, g := range c.groups {
			led[c.leader(g.id)]++
		}
		if led[2] != 30 || led[3] != 30 || took > time.Second {
			t.Errorf("after %s groups are led by %v", took, led)
		}
		c.stop(1)
		time.Sleep(time.Second)
		for _, g := range c.groups {
			c.put(g.id)
		}
	})
}

// Where nobody is caught up, a node that stops gives up, and says so.
func TestClusterResignInVain(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		c.kill(2, true)
		c.kill(3, true)
		time.Sleep(500 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.nodes[1].node.Resign(ctx); !errors.Is(err, ErrNoTransfer) {
			t.Errorf("resigned with %v", err)
		}
		if c.nodes[1].node.HasMajority(c.groups[0].id) {
			t.Error("who has given up is sure of its majority")
		}
	})
}

// A replica that has failed still knows all that is committed where nobody else has
// a vote, and only there: others go on without it.
func TestClusterMajorityOfFailedReplica(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 1)
		c.addGroups(1, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		alone, together := c.nodes[1].parts[c.groups[0].id], c.nodes[1].parts[c.groups[1].id]
		c.nodes[1].disk.set(failing(crashfs.OpWrite, ".log", errTest))
		for _, rep := range []*testReplica{alone, together} {
			if _, err := rep.propose(rep.awaitLeading(), 1, 10); err != nil {
				t.Fatal(err)
			}
			c.until(time.Second, "offline", func() bool { return rep.group.Err() != nil && !rep.group.hasInstance() })
		}
		if node := c.nodes[1].node; !node.HasMajority(alone.group.cfg.ID) || node.HasMajority(together.group.cfg.ID) {
			t.Errorf("sure of its majority: the only replica %v, one of three %v", node.HasMajority(alone.group.cfg.ID), node.HasMajority(together.group.cfg.ID))
		}
	})
}

// A leader that cannot hand over goes on, also with what was proposed meanwhile, and
// hands over when it can (issue 696 of hashicorp/raft).
func TestClusterTransferInVain(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		rep := c.nodes[1].parts[id]
		c.net.Freeze(c.host(2))
		failed := make(chan error)
		go func() { failed <- rep.group.TransferTo(t.Context(), 2) }()
		time.Sleep(10 * time.Millisecond)
		a, err := rep.propose(rep.awaitLeading(), 500, 10)
		if err != nil {
			t.Fatal(err)
		}
		if err := <-failed; !errors.Is(err, ErrNoTransfer) {
			t.Errorf("handed over to a node that hears nothing: %v", err)
		}
		select {
		case <-a.done:
		case <-time.After(time.Second):
			t.Fatal("the leader takes nothing any more")
		}
		c.put(id)
		if l := c.leader(id); a.err != nil || l != 1 {
			t.Errorf("node %d leads; what was proposed meanwhile: %v", l, a.err)
		}
		c.net.Thaw(c.host(2))
		c.awaitSynced(5 * time.Second)
		// What asked it to stand may still arrive, and lead to elections.
		c.until(10*time.Second, "handed over", func() bool {
			l := c.leader(id)
			return l == 2 || l > 0 && c.nodes[l].parts[id].group.TransferTo(t.Context(), 2) == nil
		})
	})
}

// What a leader has on its disk is told at once, and as committed only when a
// majority has it.
func TestClusterStoredBeforeCommitted(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		rep := c.nodes[1].parts[id]
		c.net.Freeze(c.host(2))
		c.net.Freeze(c.host(3))
		a, err := rep.propose(rep.awaitLeading(), 500, 10)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		rep.mu.Lock()
		stored, answers := a.stored, a.answers
		rep.mu.Unlock()
		if stored != 1 || answers != 0 {
			t.Errorf("stored %d times, answered %d times", stored, answers)
		}
		c.net.Thaw(c.host(2))
		c.net.Thaw(c.host(3))
		<-a.done
	})
}

// Followers that a commit waits for are not held up by the rate for those that
// catch up, however far behind they are.
func TestClusterCommitsUnthrottled(t *testing.T) {
	longtest.FromCI(t, "it replicates many large entries")
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		for _, p := range c.nodes {
			p.node.SetCatchupRates(20_000, 20_000)
		}
		c.net.Freeze(c.host(2))
		c.net.Freeze(c.host(3))
		rep := c.nodes[1].parts[id]
		term := rep.awaitLeading()
		var last *ask
		for i := range uint64(74) {
			a, err := rep.propose(term, 1000+i, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			last = a
		}
		c.net.Thaw(c.host(2))
		c.net.Thaw(c.host(3))
		began := time.Now()
		<-last.done
		if took := time.Since(began); last.err != nil || took > 10*time.Second {
			t.Errorf("committed after %s, %v", took, last.err)
		}
	})
}

// While a leader's disk hangs, another replica leads, and when it goes on it
// follows.
func TestClusterDiskHangs(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(3, 3)
		gate := crashfs.NewGate(func(op crashfs.Op) bool {
			return op.Kind == crashfs.OpSync && strings.Contains(op.Path, ".log")
		})
		gate.Open()
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		id := c.groups[0].id
		for range 3 {
			c.put(id)
		}
		c.nodes[1].disk.set(gate.Inject)
		gate.Shut()
		began := time.Now()
		rep := c.nodes[1].parts[id]
		a, err := rep.propose(rep.awaitLeading(), 999, 10)
		if err != nil {
			t.Fatal(err)
		}
		c.until(5*time.Second, "led by another node", func() bool {
			return c.nodes[2].parts[id].group.isLed() || c.nodes[3].parts[id].group.isLed()
		})
		took := time.Since(began)
		t.Logf("the disk hangs, another leads after %s", took)
		if took > hangDefault+hangInterval+300*time.Millisecond {
			t.Errorf("it took %s", took)
		}
		if c.nodes[1].node.HasMajority(id) {
			t.Error("the old leader is sure of its majority")
		}
		gate.Open()
		<-a.done
		c.until(2*time.Second, "the old leader follows", func() bool {
			node, _ := c.nodes[1].parts[id].group.Leader()
			return node > 1
		})
		c.nodes[1].disk.clear()
		for range 3 {
			c.put(id)
		}
		c.awaitSynced(5 * time.Second)
	})
}

// Who asks how far the replicas are waits for a disk that hangs; the elections do not wait
// for who asks.
func TestClusterReplicasOnAHangingDisk(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(5 * time.Second)
		c.net.Block(c.host(1), c.host(3))
		c.put(id)
		c.put(id)
		synctest.Wait()
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpRead && strings.HasSuffix(op.Path, ".log") })
		defer gate.Open()
		c.nodes[1].disk.set(gate.Inject)
		group := c.nodes[1].parts[id].group
		go group.Replicas()
		if err := gate.WaitHeld(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		if !group.mu.TryLock() {
			t.Fatal("the group is locked while its log is read")
		}
		group.mu.Unlock()
	})
}

// isLed tells whether this replica leads.
func (g *Group) isLed() bool {
	_, leads := g.Replicas()
	return leads
}

// Partitions: who is on its own loses its majority at once and its groups soon;
// who sees a leader still keeps it.
func TestClusterPartitions(t *testing.T) {
	both := func(c *testCluster, a, b int32) {
		c.net.Block(c.host(a), c.host(b))
		c.net.Block(c.host(b), c.host(a))
	}
	for _, p := range []struct {
		name  string
		cut   func(c *testCluster)
		moves bool
	}{
		{"leader alone", func(c *testCluster) { both(c, 1, 2); both(c, 1, 3) }, true},
		{"leader only speaks", func(c *testCluster) { c.net.Block(c.host(2), c.host(1)); c.net.Block(c.host(3), c.host(1)) }, true},
		{"leader only hears", func(c *testCluster) { c.net.Block(c.host(1), c.host(2)); c.net.Block(c.host(1), c.host(3)) }, true},
		{"follower alone", func(c *testCluster) { both(c, 1, 3); both(c, 2, 3) }, false},
		{"bridge", func(c *testCluster) { both(c, 1, 2) }, false},
		{"one way", func(c *testCluster) { c.net.Block(c.host(1), c.host(2)) }, false},
		{"the other way", func(c *testCluster) { c.net.Block(c.host(2), c.host(1)) }, false},
	} {
		t.Run(p.name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *testCluster) {
				id := c.oneGroup(3)
				c.put(id)
				time.Sleep(2 * time.Second)
				old := c.nodes[1]
				if !old.node.HasMajority(id) {
					t.Fatal("the leader is not sure of its majority")
				}
				_, term := old.parts[id].group.Leader()
				p.cut(c)
				if p.moves {
					lost := c.until(time.Second, "without majority", func() bool { return !old.node.HasMajority(id) })
					moved := lost + c.awaitLeaders(2*time.Second, 1)
					t.Logf("majority lost after %s, moved after %s", lost, moved)
					if lost > majorityWindow || moved > 900*time.Millisecond {
						t.Errorf("majority lost after %s, moved after %s", lost, moved)
					}
					c.put(id)
				}
				for range 200 {
					time.Sleep(100 * time.Millisecond)
					if p.moves && old.node.HasMajority(id) {
						t.Fatal("who was left behind is sure of its majority")
					}
				}
				if l := c.leader(id); (l == 1) == p.moves {
					t.Errorf("node %d leads", l)
				}
				c.net.HealAll()
				c.put(id)
				c.awaitSynced(20 * time.Second)
				leader := c.leader(id)
				_, now := c.nodes[leader].parts[id].group.Leader()
				t.Logf("healed: node %d leads in term %d, before it was %d", leader, now, term)
				if !p.moves && now != term {
					t.Errorf("node %d leads in term %d, before it was %d", leader, now, term)
				}
				if !c.nodes[leader].node.HasMajority(id) {
					c.until(time.Second, "sure of its majority", func() bool { return c.nodes[leader].node.HasMajority(id) })
				}
			})
		})
	}
}

// When all nodes are apart for a while, leaders resign and nobody hears of it.
// Once a majority can talk again, be it over a third node, all groups are soon
// led: followers do not wait for those that they remember. Whoever led before is
// not taken for the leader of a term that is another's.
func TestClusterAfterAllApart(t *testing.T) {
	const ledWithin = 900 * time.Millisecond
	type termOf struct {
		group GroupID
		term  uint64
	}
	for seed := range longtest.Size[uint64](t, 2, 15, 15) {
		inCluster(t, 3, func(t *testing.T, c *testCluster) {
			rng := rand.New(rand.NewPCG(seed, 1))
			leaders := map[termOf]int32{}
			c.addGroups(6, 3)
			c.startAll()
			c.awaitLeaders(time.Second, -1)
			pair := func(a, b int32) {
				c.net.Block(c.host(a), c.host(b))
				c.net.Block(c.host(b), c.host(a))
			}
			for range 5 {
				for _, g := range c.groups {
					c.put(g.id)
				}
				pair(1, 2)
				pair(2, 3)
				pair(3, 1)
				time.Sleep(time.Duration(rng.Int64N(int64(5 * time.Second))))
				c.net.HealAll()
				if a := 1 + rng.Int32N(4); a <= 3 {
					pair(a, 1+a%3)
				}
				began := time.Now()
				for _, g := range c.groups {
					c.put(g.id)
				}
				if took := time.Since(began); took > ledWithin {
					t.Errorf("seed %d: all groups are written to after %s", seed, took)
				}
				for range 500 {
					for id, p := range c.nodes {
						for _, g := range c.groups {
							node, term := p.parts[g.id].group.Leader()
							key := termOf{g.id, term}
							if known, ok := leaders[key]; ok && node >= 0 && node != known {
								t.Fatalf("seed %d: on node %d, %v is led by node %d in term %d; that was node %d's", seed, id, g.id, node, term, known)
							} else if node >= 0 {
								leaders[key] = node
							}
						}
					}
					time.Sleep(time.Millisecond)
				}
				time.Sleep(time.Duration(rng.Int64N(int64(5 * time.Second))))
				c.net.HealAll()
			}
		})
	}
}

// A leader that was away for less than its lease is heard again before it learns
// that another one leads: it is not sure of its majority.
func TestClusterLeaderReturns(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		for range longtest.Size(t, 2, 10, 10) {
			leader := c.leader(id)
			old := c.nodes[leader]
			c.put(id)
			time.Sleep(2 * time.Second)
			for node := range c.nodes {
				if node != leader {
					c.net.Block(c.host(leader), c.host(node))
					c.net.Block(c.host(node), c.host(leader))
				}
			}
			c.awaitLeaders(2*time.Second, leader)
			if !old.parts[id].group.isLed() {
				t.Fatal("it does not lead any more, and shows nothing")
			}
			c.net.HealAll()
			for range 20000 {
				time.Sleep(50 * time.Microsecond)
				if old.node.HasMajority(id) {
					t.Fatal("who led before is sure of its majority")
				}
			}
			c.awaitSynced(10 * time.Second)
		}
	})
}

// A quiet cluster stays as it is: no suspicions, no elections.
func TestClusterQuiet(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(5, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		time.Sleep(time.Second)
		terms := map[GroupID]uint64{}
		for _, g := range c.groups {
			_, terms[g.id] = c.nodes[1].parts[g.id].group.Leader()
		}
		for range longtest.Size(t, 60, 600, 600) {
			time.Sleep(time.Second)
			for _, g := range c.groups {
				if l := c.leader(g.id); l < 0 || !c.nodes[l].node.HasMajority(g.id) {
					t.Fatalf("%v: node %d leads, and is not sure of its majority", g.id, l)
				}
			}
		}
		for _, g := range c.groups {
			if _, term := c.nodes[1].parts[g.id].group.Leader(); term != terms[g.id] {
				t.Errorf("%v is in term %d, before in term %d", g.id, term, terms[g.id])
			}
		}
		for _, p := range c.nodes {
			if alive, known := p.node.Connected(); alive != 3 || known != 3 {
				t.Errorf("node %d hears %d of %d", p.id, alive, known)
			}
		}
	})
}

// A replica that fails while its node lives is replaced as leader at once.
func TestClusterReplicaFails(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(2, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		id := c.groups[0].id
		c.put(id)
		p := c.nodes[1]
		p.disk.set(failing(crashfs.OpWrite, ".log", errTest))
		rep := p.parts[id]
		a, err := rep.propose(rep.awaitLeading(), 500, 10)
		if err != nil {
			t.Fatal(err)
		}
		<-a.done
		if took := c.awaitLeaders(time.Second, 1); took > 100*time.Millisecond {
			t.Errorf("it took %s", took)
		}
		p.disk.clear()
		c.put(id)
		c.awaitSynced(20 * time.Second)
	})
}

// A calm node seldom looks at all its groups. That delays no failover.
func TestClusterFailoverAfterCalm(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		time.Sleep(5 * calmInterval / 2)
		old := c.leader(id)
		g := c.nodes[old].node.group(id)
		g.mu.Lock()
		s := g.mu.store
		g.mu.Unlock()
		g.fail(s, errTest)
		c.awaitLeaders(100*time.Millisecond, old)

		time.Sleep(5 * calmInterval / 2)
		old = c.leader(id)
		c.kill(old, true)
		c.awaitLeaders(time.Second, old)
	})
}

// What a leader was about to send when it was deposed does not go on with entries
// of the next one, that have replaced its own meanwhile: its follower would have
// them behind an entry that the next leader never had.
func TestClusterDeposedLeaderSendsNothing(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(5)
		c.put(id)
		c.awaitSynced(time.Second)
		block := func(a int32, others ...int32) {
			for _, b := range others {
				c.net.Block(c.host(a), c.host(b))
				c.net.Block(c.host(b), c.host(a))
			}
		}
		block(1, 2, 3, 4)
		block(5, 2, 3, 4)
		old, follower := c.nodes[1].parts[id], c.nodes[5].parts[id]
		if _, err := old.propose(old.awaitLeading(), 1000, -1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		last, term, _ := follower.group.Last()
		if at, in, _ := old.group.Last(); at != last || in != term {
			t.Fatalf("the follower has entry %d of term %d, its leader entry %d of term %d", last, term, at, in)
		}
		underWay := raft.AppendEntriesRequest{Term: term, PrevLogEntry: last, PrevLogTerm: term}

		c.awaitLeaders(2*time.Second, 1)
		next := c.nodes[c.leader(id)].parts[id]
		for i := range uint64(3) {
			a, err := next.propose(next.awaitLeading(), 2000+i, -1)
			if err != nil {
				t.Fatal(err)
			}
			<-a.done
		}
		old.group.mu.Lock()
		trans := old.group.mu.transport
		old.group.mu.Unlock()
		for _, other := range []int32{2, 3, 4} {
			c.net.Heal(c.host(1), c.host(other))
			c.net.Heal(c.host(other), c.host(1))
		}
		c.until(2*time.Second, "another leader's log", func() bool {
			_, in, _ := old.group.Last()
			return in > term
		})
		var resp raft.AppendEntriesResponse
		err := trans.sendAppend(t.Context(), "5-1", &underWay, &resp, false)
		if err == nil {
			t.Errorf("it sent %d entries in a term that is over", len(underWay.Entries))
		}
		// The leader after that begins with what the follower says that it has.
		if err := next.group.TransferTo(t.Context(), -1); err != nil {
			t.Fatal(err)
		}
		c.net.HealAll()
		c.awaitSynced(20 * time.Second)
	})
}
