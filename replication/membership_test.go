//go:build ci

package replication

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// aim has all replicas of a group work towards others.
func (c *testCluster) aim(id GroupID, ids []string) {
	for _, p := range c.nodes {
		p.parts[id].group.SetReplicas(ids)
	}
}

func (c *testCluster) settledAs(id GroupID, ids []string) func() bool {
	return func() bool {
		l := c.nodes[c.leader(id)]
		return l != nil && l.parts[id].group.SettledAs(ids)
	}
}

// Of the replicas that are to go the one that is dead goes first, though nobody knows
// yet that it is: without the live one before it nobody could lead.
func TestClusterShrinksWithoutADeadReplica(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		c.kill(3, false)
		ids := []string{"1-1"}
		c.aim(id, ids)
		c.until(time.Minute, "one replica", c.settledAs(id, ids))
		c.put(id)
	})
}

// A leader that is to go hands over to who follows, though the first one that is wanted
// cannot write, and takes writes meanwhile.
func TestClusterMovesAwayFromItsLeader(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(5)
		c.put(id)
		c.awaitSynced(time.Second)
		c.nodes[2].disk.set(failing(crashfs.OpWrite, ".log", errTest))
		group := c.nodes[1].parts[id].group
		c.until(5*time.Second, "node 2 is behind", func() bool {
			c.put(id)
			group.mu.Lock()
			defer group.mu.Unlock()
			return !group.caughtUp("2-1")
		})
		began := time.Now()
		if err := group.TransferTo(t.Context(), 2); !errors.Is(err, ErrNoTransfer) || time.Since(began) > 0 {
			t.Errorf("handed over to who is behind: %v after %s", err, time.Since(began))
		}
		c.aim(id, []string{"2-1", "3-1", "4-1", "5-1"})
		c.until(handoverTimeout/2, "led by another node", func() bool {
			c.put(id)
			return c.leader(id) != 1
		})
		c.nodes[2].disk.clear()
	})
}

// A replica that is to go stays as long as those that are to be left are no majority.
func TestClusterShrinksWhenItCan(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		c.kill(2, false)
		ids := []string{"1-1", "2-1"}
		c.aim(id, ids)
		began := time.Now()
		c.until(time.Minute, "written to for a while", func() bool {
			c.put(id)
			return time.Since(began) > 10*time.Second
		})
		c.start(2)
		c.aim(id, ids)
		c.until(time.Minute, "two replicas", c.settledAs(id, ids))
		c.put(id)
	})
}

// A lone voter that is to get two more does not depend on the second while the third is down.
func TestClusterGrowsPastTwoVoters(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(1)
		c.put(id)
		c.kill(3, false)
		c.open(c.nodes[2], c.groups[0])
		ids := []string{"1-1", "2-1", "3-1"}
		c.aim(id, ids)
		writeFor := func(d time.Duration) {
			began := time.Now()
			c.until(time.Minute, "written to for a while", func() bool {
				c.put(id)
				return time.Since(began) > d
			})
		}
		writeFor(2 * time.Second)
		c.kill(2, false)
		writeFor(time.Second)

		for _, node := range []int32{2, 3} {
			c.open(c.start(node), c.groups[0])
		}
		c.aim(id, ids)
		c.until(time.Minute, "three replicas", c.settledAs(id, ids))
		c.put(id)
	})
}

// Moves to a node that is down, and to one that never opens its replicas, are ahead in the queue of the moves that can finish.
func TestMovesTakeTurns(t *testing.T) {
	const each, dead, useless, healthy = 3 * movesAtOnce, 2, 3, 4
	inCluster(t, 4, func(t *testing.T, c *testCluster) {
		for n := range 3 * each {
			c.groups = append(c.groups, clusterGroup{id: GroupID{Topic: [16]byte{1}, Partition: int32(n)}, replicas: []int32{1}})
		}
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		c.kill(dead, false)
		leader := c.nodes[1]
		c.until(time.Minute, "the node is suspected", func() bool { return leader.node.suspected(dead) })
		target := func(n int) []string { return []string{"1-1", fmt.Sprint(dead+n/each, "-1")} }
		for n, g := range c.groups {
			if dead+n/each == healthy {
				c.open(c.nodes[healthy], g)
			}
		}
		for n, g := range c.groups {
			leader.parts[g.id].group.SetReplicas(target(n))
		}
		// The useless node may hold all turns once, because its moves came first.
		c.until(turnLasts+5*time.Second, "the possible moves are done", func() bool {
			var begun [healthy + 1]int
			done := 0
			for n, g := range c.groups {
				group := leader.parts[g.id].group
				if list, _ := group.Replicas(); group.SettledAs(target(n)) {
					done++
				} else if len(list) > 1 && !list[1].Voter {
					begun[dead+n/each]++
				}
			}
			if begun[dead] > 0 || begun[useless] > 2*movesAtOnce || begun[healthy] > 2*movesAtOnce {
				t.Fatalf("the unfinished moves that have begun are %v, by node", begun)
			}
			return done == each
		})
	})
}
