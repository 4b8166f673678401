//go:build ci

package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/log"
)

// installCluster is a cluster with one group, whose segments are small.
type installCluster struct {
	*testCluster
	id GroupID
}

// inInstallCluster runs a test in virtual time, with a group on some of the
// cluster's nodes.
func inInstallCluster(t *testing.T, nodes, replicas int, f func(t *testing.T, c *installCluster)) {
	inCluster(t, nodes, func(t *testing.T, tc *testCluster) {
		c := &installCluster{testCluster: tc, id: GroupID{Topic: [16]byte{9}, Partition: 1}}
		for id := int32(1); id <= int32(nodes); id++ {
			c.run(id, id <= int32(replicas))
		}
		if replicas > 0 {
			c.groups = []clusterGroup{{id: c.id, replicas: []int32{1, 2, 3}[:replicas]}}
		}
		c.awaitLeaders(5*time.Second, -1)
		f(t, c)
	})
}

// run starts a node, and its replica.
func (c *installCluster) run(id int32, replica bool) {
	c.t.Helper()
	groups := c.groups
	c.groups = nil
	p := c.start(id)
	c.groups = groups
	if replica {
		c.openReplica(p, id > 3)
	}
}

func (c *installCluster) openReplica(p *clusterNode, join bool) {
	c.t.Helper()
	if err := c.tryReplica(p, join, "1-1", "2-1", "3-1"); err != nil {
		c.t.Fatal(err)
	}
}

func (c *installCluster) tryReplica(p *clusterNode, join bool, founders ...string) (err error) {
	rep := &testReplica{recorder: newRecorder(c.t), node: p.node}
	rep.group, err = p.node.OpenGroup(context.Background(), GroupConfig{
		ID: c.id, Dir: "/node/replica", ServerID: fmt.Sprintf("%d-1", p.id), Founders: founders, Join: join,
		Machine: rep.recorder, Logger: quiet, Limits: log.Limits{SegmentBytes: 2000},
	})
	if err == nil {
		p.parts[c.id] = rep
	}
	return err
}

func (c *installCluster) replica(id int32) *testReplica { return c.nodes[id].parts[c.id] }

// lead is the replica that leads.
func (c *installCluster) lead() *testReplica {
	c.t.Helper()
	c.awaitLeaders(30*time.Second, -1)
	return c.replica(c.leader(c.id))
}

// write puts some batches.
func (c *installCluster) write(n int) {
	c.t.Helper()
	for range n {
		c.put(c.id)
	}
}

// giveUp makes the leader forget all entries that its snapshot covers, whoever needs
// them.
func (c *installCluster) giveUp() {
	c.t.Helper()
	c.giveUpAt(c.lead())
}

func (c *installCluster) giveUpAt(rep *testReplica) {
	c.t.Helper()
	l := c.settleAt(rep)
	if err := l.Settle(covered(l, l.EndOffset(), rep.group.snapshotIndex.Load())); err != nil {
		c.t.Fatal(err)
	}
}

// settle makes the leader forget what it may for compaction.
func (c *installCluster) settle() (*testReplica, *log.Log) {
	c.t.Helper()
	rep := c.lead()
	return rep, c.settleAt(rep)
}

func (c *installCluster) settleAt(rep *testReplica) *log.Log {
	c.t.Helper()
	l := currentLog(rep)
	if err := l.Roll(); err != nil {
		c.t.Fatal(err)
	}
	if err := rep.group.Settle(c.t.Context(), l.EndOffset()); err != nil {
		c.t.Fatal(err)
	}
	return l
}

// awaitSame waits until all replicas that run have what the leader has.
func (c *installCluster) awaitSame(most time.Duration, ids ...int32) {
	c.t.Helper()
	c.until(most, "the same everywhere", func() bool {
		leader := c.leader(c.id)
		if leader < 0 {
			return false
		}
		want := c.replica(leader).requests()
		for _, id := range ids {
			rep := c.replica(id)
			l := currentLog(rep)
			last, _ := currentLog(c.replica(leader)).Last()
			if l == nil || !slices.Equal(rep.requests(), want) {
				return false
			}
			if got, _ := l.Last(); got != last {
				return false
			}
		}
		return true
	})
	for _, id := range ids {
		want, l := currentLog(c.lead()), currentLog(c.replica(id))
		from, end := max(want.StartOffset(), l.StartOffset()), l.EndOffset() // not all of them drop
		if a, b := readBatches(c.t, want, from, end), readBatches(c.t, l, from, end); !slices.Equal(a, b) {
			c.t.Errorf("node %d has %d bytes, the leader %d", id, len(b), len(a))
		}
		if err := l.Scrub(c.t.Context(), nil); err != nil {
			c.t.Errorf("node %d: %v", id, err)
		}
	}
}

// fetches is how many plans a node has made for others.
func (c *installCluster) plans(id int32) int {
	in := c.nodes[id].node.installs
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.mu.plans)
}

// A follower that was away gets what it missed as entries as long as the leader
// has them, however many segments were rolled meanwhile.
func TestClusterFollowerCatchesUpByEntries(t *testing.T) {
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		c.write(5)
		away := 1 + c.leader(c.id)%3
		for range 3 {
			c.stop(away)
			c.write(100)
			if n := len(currentLog(c.lead()).Segments()); n < 4 {
				t.Fatalf("%d segments", n)
			}
			c.run(away, true)
			c.awaitSame(10*time.Second, 1, 2, 3)
		}
		for id := range c.nodes {
			if n := c.plans(id); n > 0 {
				t.Errorf("node %d has made %d plans", id, n)
			}
		}
		if l := currentLog(c.replica(away)); l.First() != 1 {
			t.Errorf("the follower's log begins at entry %d", l.First())
		}
	})
}

// One whose leader has given them up gets segments, and then entries again.
func TestClusterFollowerCatchesUpBySegments(t *testing.T) {
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		c.write(5)
		away := 1 + c.leader(c.id)%3
		for i := range 3 {
			c.stop(away)
			c.write(60)
			c.giveUp()
			if i == 1 {
				rep := c.lead()
				rep.drop(currentLog(rep).EndOffset() / 2)
			}
			c.write(7)
			c.run(away, true)
			c.awaitSame(30*time.Second, 1, 2, 3)
			c.write(5)
			c.awaitSame(10*time.Second, 1, 2, 3)
			if p := c.replica(away).group.Progress(); p.Fetching {
				t.Errorf("progress is %+v", p)
			}
		}
		if c.plans(c.leader(c.id)) == 0 {
			t.Error("nothing was fetched")
		}
		// It votes and leads like any other.
		other := 6 - away - c.leader(c.id)
		c.kill(other, true)
		c.write(5)
		c.run(other, true)
		c.awaitSame(30*time.Second, 1, 2, 3)
	})
}

// Compaction leaves a follower the entries that it lacks, also where another replica has
// come to lead meanwhile, but not where they are more than the rest of the log, or its
// node is away for long.
func TestClusterSettlesBehindFollowers(t *testing.T) {
	for _, test := range []struct {
		name    string
		entries int
		away    time.Duration
		leads   bool // the one that goes
		fetches bool
	}{
		{name: "short", entries: 60},
		{name: "led", entries: 60, leads: true},
		{name: "much", entries: 200, fetches: true},
		{name: "long", entries: 60, away: 2 * awayMost, fetches: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.away > 0 {
				longtest.FromCI(t, "it simulates many minutes of a cluster")
			}
			inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
				c.write(100)
				c.awaitSame(10*time.Second, 1, 2, 3)
				away := c.leader(c.id)
				if !test.leads {
					away = 1 + away%3
				}
				c.stop(away)
				c.write(test.entries)
				<-time.After(test.away)
				if _, l := c.settle(); l.First() == 1 {
					t.Error("nothing is settled")
				}
				c.run(away, true)
				c.awaitSame(30*time.Second, 1, 2, 3)
				if fetches := c.plans(c.leader(c.id)) > 0; fetches != test.fetches {
					t.Errorf("segments are fetched: %v", fetches)
				}
			})
		})
	}
}

// A replica that takes nothing while its node lives, as on a full disk, does not stop
// compaction for ever.
func TestClusterSettlesBehindAStuckReplica(t *testing.T) {
	longtest.FromCI(t, "it simulates many minutes of a cluster")
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		c.write(100)
		c.awaitSame(10*time.Second, 1, 2, 3)
		stuck := 1 + c.leader(c.id)%3
		had, _ := currentLog(c.replica(stuck)).Last()
		if err := c.replica(stuck).group.Close(); err != nil {
			t.Fatal(err)
		}
		c.write(60)
		if _, l := c.settle(); l.First() > had+1 {
			t.Errorf("the log begins at entry %d, the replica has %d", l.First(), had)
		}
		<-time.After(2 * awayMost)
		if _, l := c.settle(); l.First() <= had+1 {
			t.Errorf("the log still begins at entry %d, the replica has %d", l.First(), had)
		}
	})
}

// What is written while a replica fetches segments, it gets as entries.
func TestClusterSettlesBehindFetches(t *testing.T) {
	longtest.FromCI(t, "it simulates many minutes of a cluster")
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		away := 1 + c.leader(c.id)%3
		c.stop(away)
		c.write(300)
		c.awaitSame(time.Minute, 1+away%3, 1+(away+1)%3)
		for _, id := range []int32{1 + away%3, 1 + (away+1)%3} { // leadership may move
			c.giveUpAt(c.replica(id))
			c.replica(id).node.SetCatchupRates(100, 0) // four minutes
		}
		c.run(away, true)
		c.until(10*time.Minute, "fetching", func() bool { return c.replica(away).group.Progress().Done > 0 })
		<-time.After(2 * planLife)
		lead := c.lead()
		last, _ := currentLog(lead).Last()
		c.write(60)
		if _, has := lead.group.matched(away); has >= last {
			t.Fatal("it is filled already")
		}
		if _, l := c.settle(); l.First() > last+1 {
			t.Errorf("the log begins at entry %d, what is fetched ends at %d", l.First(), last)
		}
		for id := range c.nodes {
			c.replica(id).node.SetCatchupRates(0, 0)
		}
		c.awaitSame(time.Minute, 1, 2, 3)
	})
}

// A leader with a long tail that nobody has is cut off; the others go on, and
// give up all entries. Its log is longer than theirs and contradicts it: what
// livelocks hashicorp/raft (its issue 697).
func TestClusterDivergedLeaderIsReplaced(t *testing.T) {
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		c.write(20)
		c.awaitSame(10*time.Second, 1, 2, 3)
		old := c.leader(c.id)
		rep := c.replica(old)
		term := rep.awaitLeading()
		others := []int32{1 + old%3, 1 + (old+1)%3}
		c.cutOff(old)
		for i := range uint64(300) {
			if _, err := rep.propose(term, 1<<40+i, 20); err != nil {
				break
			}
		}
		c.until(10*time.Second, "a long tail", func() bool {
			last, _ := currentLog(rep).Last()
			return last > 150
		})
		c.awaitLeaders(30*time.Second, old)
		c.write(30)
		c.giveUp()
		c.write(2)
		if l := currentLog(c.lead()); l.First() <= 22 {
			t.Fatalf("the new leader's log begins at entry %d", l.First())
		}
		c.net.HealAll()
		c.awaitSame(time.Minute, old, others[0], others[1])
		if c.plans(others[0])+c.plans(others[1]) == 0 {
			t.Error("nothing was fetched")
		}
		c.write(5)
		c.awaitSame(10*time.Second, 1, 2, 3)
	})
}

// cutOff takes a node from the others.
func (c *installCluster) cutOff(id int32) {
	for other := range c.nodes {
		if other != id {
			c.net.Block(c.host(id), c.host(other))
			c.net.Block(c.host(other), c.host(id))
		}
	}
}

// A new replica of a large group looks for segments first; of a small one it
// just takes entries. Either way it is made a voter.
func TestClusterReplicaJoins(t *testing.T) {
	for _, large := range []bool{false, true} {
		inInstallCluster(t, 4, 3, func(t *testing.T, c *installCluster) {
			c.write(10)
			if large {
				c.write(200)
				c.giveUp()
			}
			c.openReplica(c.nodes[4], true)
			ids := []string{"1-1", "2-1", "3-1", "4-1"}
			for _, id := range []int32{1, 2, 3, 4} {
				c.replica(id).group.SetReplicas(ids)
			}
			c.until(time.Minute, "settled", func() bool { return c.lead().group.SettledAs(ids) })
			c.awaitSame(10*time.Second, 1, 2, 3, 4)
			if n := c.plans(c.leader(c.id)); (n > 0) != large {
				t.Errorf("large %v: %d plans", large, n)
			}
			c.write(5)
			c.awaitSame(10*time.Second, 1, 2, 3, 4)
		})
	}
}

// A replica that was away while another one took a third one's place has never heard
// of that one, and votes for it all the same: the two are a majority.
func TestClusterVoteForUnknownReplica(t *testing.T) {
	inInstallCluster(t, 4, 3, func(t *testing.T, c *installCluster) {
		c.write(5)
		c.awaitSame(10*time.Second, 1, 2, 3)
		leads := c.leader(c.id)
		away, replaced := 1+leads%3, 1+(leads+1)%3
		c.stop(away)
		c.openReplica(c.nodes[4], true)
		ids := []string{fmt.Sprintf("%d-1", leads), fmt.Sprintf("%d-1", away), "4-1"}
		for _, id := range []int32{leads, replaced, 4} {
			c.replica(id).group.SetReplicas(ids)
		}
		c.until(time.Minute, "settled", func() bool { return c.lead().group.SettledAs(ids) })
		c.stop(replaced)
		c.write(5)
		c.awaitSame(10*time.Second, leads, 4)
		c.kill(leads, true)
		c.run(away, true)
		c.awaitLeaders(10*time.Second, -1)
		c.write(5)
		c.awaitSame(10*time.Second, away, 4)
	})
}

// Where a leader's disk fails before raft's FSM has seen a change of the replicas,
// nobody waits for an answer that raft forgets.
func TestClusterDiskFailsDuringAChange(t *testing.T) {
	for range 8 { // whether raft forgets is random
		inInstallCluster(t, 4, 3, func(t *testing.T, c *installCluster) {
			c.write(1)
			c.openReplica(c.nodes[4], true)
			lead := c.lead()
			g, r := lead.group, lead.group.mu.raft
			release := lead.holdSnapshots()
			snapshot, before := r.Snapshot(), r.CommitIndex()
			g.SetReplicas([]string{"1-1", "2-1", "3-1", "4-1"})
			c.until(time.Minute, "committed", func() bool { return r.CommitIndex() > before })
			g.fail(g.mu.store, syscall.EIO)
			synctest.Wait()
			release()
			_ = snapshot.Error()
			lead.await("the replica is back", func() bool { return lead.failures > 0 && lead.offline == nil })
		})
	}
}

// Whatever is cut, killed and given up while a replica fetches, it comes to the
// same log in the end, and what was acknowledged stays.
func TestClusterInstallsThroughFaults(t *testing.T) {
	seeds := longtest.Size[uint64](t, 2, 8, 8)
	halfway := 0 // faults that came while something was fetched
	for seed := range seeds {
		inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
			rng := rand.New(rand.NewPCG(seed, 21))
			c.write(20)
			for range 6 {
				away := []int32{1, 2, 3}[rng.IntN(3)]
				c.kill(away, rng.IntN(2) == 0)
				c.write(40 + rng.IntN(100))
				c.giveUp()
				for _, p := range c.nodes {
					p.node.SetCatchupRates(20_000, 20_000) // some seconds
				}
				c.run(away, true)
				c.nodes[away].node.SetCatchupRates(20_000, 20_000)
				for range rng.IntN(6) {
					<-time.After(time.Duration(rng.IntN(800)) * time.Millisecond)
					if p := c.replica(away).group.Progress(); p.Fetching && p.Done > 0 && p.Done < p.Total {
						halfway++
					}
					switch rng.IntN(4) {
					case 0:
						c.kill(away, rng.IntN(2) == 0)
						c.run(away, true)
						c.nodes[away].node.SetCatchupRates(20_000, 20_000)
					case 1:
						c.cutOff(away)
						<-time.After(time.Duration(rng.IntN(3000)) * time.Millisecond)
						c.net.HealAll()
					case 2:
						c.write(1 + rng.IntN(40))
						c.giveUp()
					case 3:
						leader := c.leader(c.id)
						if leader < 0 || leader == away {
							continue
						}
						c.kill(leader, rng.IntN(2) == 0)
						c.run(leader, true)
					}
				}
				for _, p := range c.nodes {
					p.node.SetCatchupRates(0, 0)
				}
				c.awaitSame(2*time.Minute, 1, 2, 3)
			}
		})
	}
	if halfway < int(seeds) {
		t.Errorf("only %d faults came while something was fetched", halfway)
	}
}
