//go:build ci

package replication

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// timeToPace returns how long a pacer holds back 50 requests of 100 bytes.
func timeToPace(t *testing.T, rate int64, look func(since time.Duration) (demand, bool)) (took time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		var p pacer
		th := newThrottle(rate)
		began := time.Now()
		for range 50 {
			if err := p.wait(t.Context(), th, 100, func() (demand, bool) { return look(time.Since(began)) }); err != nil {
				t.Fatal(err)
			}
		}
		took = time.Since(began)
	})
	return took
}

func TestPacer(t *testing.T) {
	idle := func(time.Duration) (demand, bool) { return demand{}, true }
	for _, c := range []struct {
		name string
		rate int64
		look func(time.Duration) (demand, bool)
		want time.Duration
	}{
		{"the limit holds", 1000, idle, 5 * time.Second},
		{"a very low limit", 5, idle, 1000 * time.Second},
		{"no limit", 0, idle, 0},
		{"an older leader tells nothing", 1000, func(time.Duration) (demand, bool) { return demand{}, false }, 5 * time.Second},
		{"what is written comes on top, and a quarter more", 1000, func(since time.Duration) (demand, bool) {
			return demand{written: 1<<40 + 3200*since.Milliseconds()/1000}, true
		}, time.Second},
		{"the majority needs it after a while", 10, func(since time.Duration) (demand, bool) {
			return demand{needed: since >= 2*time.Second}, true
		}, 2 * time.Second},
	} {
		if took := timeToPace(t, c.rate, c.look); (took - c.want).Abs() > throttleBurst+c.want/20 {
			t.Errorf("%s: 5000 bytes took %v, want %v", c.name, took, c.want)
		}
	}
}

// A request that gives up has not paid in vain, and a new limit counts at once.
func TestPacerKeepsWhatWasPaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p pacer
		th := newThrottle(1000)
		wait := func(bytes int, most time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), most)
			defer cancel()
			return p.wait(ctx, th, bytes, func() (demand, bool) { return demand{}, true })
		}
		if err := wait(10_000, 6*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first try: %v", err)
		}
		if err := wait(10_000, 6*time.Second); err != nil {
			t.Errorf("the second try: %v", err)
		}
		time.AfterFunc(time.Second, func() { th.set(0) })
		if err := wait(1<<30, time.Second+2*pacePause); err != nil {
			t.Errorf("after the limit has ended: %v", err)
		}
	})
}

// writeSteadily proposes a batch at intervals, until the function that it returns is called.
func writeSteadily(c *testCluster, rep *testReplica, bytes int, every time.Duration) (stop func()) {
	term := rep.awaitLeading()
	done := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for id := uint64(1 << 30); ; id++ {
			select {
			case <-done:
				return
			case <-time.After(every):
			}
			if _, err := rep.propose(term, id, bytes); err != nil {
				c.t.Errorf("write: %v", err)
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		writer.Wait()
	})
}

// follower returns what a leader knows about another replica.
func follower(leader *testReplica, node int32) Replica {
	list, _ := leader.group.Replicas()
	return list[slices.IndexFunc(list, func(r Replica) bool { return r.Node == node })]
}

// farBehind returns a group that node 1 leads, and of which node 3 lacks that many MiB.
func farBehind(c *testCluster, mib int) (GroupID, *testReplica) {
	id := c.oneGroup(3)
	c.put(id)
	c.stop(3)
	rep := c.nodes[1].parts[id]
	rep.nextID = 1 << 20
	for range mib {
		if _, err := rep.put(1 << 20); err != nil {
			c.t.Fatal(err)
		}
	}
	rep.node.SetCatchupRates(20_000, 20_000)
	awaitOutOfSync(c, rep, "3-1")
	return id, rep
}

// awaitOutOfSync waits until the limit on copying applies to a replica that has stopped.
func awaitOutOfSync(c *testCluster, leader *testReplica, id raft.ServerID) {
	c.until(time.Minute, "out of sync", func() bool { return leader.group.isPaced(id, true) })
}

func TestReturningReplicaGainsOnFasterWriters(t *testing.T) {
	longtest.FromCI(t, "it replicates many large entries")
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		_, rep := farBehind(c, 24)
		defer writeSteadily(c, rep, 1<<19, 500*time.Millisecond)()
		c.start(3)
		<-time.After(3 * rateWindow)
		const written = 1 << 20 // a second, which is 50 times the limit
		got := follower(rep, 3).CatchUp
		if got.Bytes < 8<<20 || got.Rate < written || got.Rate > 3*written/2 || got.Gain < written/8 || got.Gain > written/2 {
			t.Errorf("it gets on with %+v", got)
		}
		c.until(2*time.Minute, "caught up", func() bool { return time.Since(follower(rep, 3).CaughtUp) < closeLag })
	})
}

func TestNeededReplicaIsNotThrottled(t *testing.T) {
	longtest.FromCI(t, "it replicates many large entries")
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id, rep := farBehind(c, 12)
		c.start(3)
		<-time.After(2 * rateWindow)
		if got := follower(rep, 3).CatchUp; got.Bytes < 8<<20 || got.Rate < 15_000 || got.Rate > 25_000 {
			t.Errorf("while it is not needed, it gets on with %+v", got)
		}
		c.kill(2, false)
		began := time.Now()
		c.put(id)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("a write took %v", took)
		}
	})
}

// A replica that has copied what it missed lacks what was written meanwhile.
func TestReplicaJoinsOnlyWhenClose(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		g := c.nodes[1].parts[id].group
		c.net.Block(c.host(1), c.host(3))
		c.put(id)
		inSync := func(was bool, lag time.Duration) bool {
			now := time.Now().Add(10 * time.Second)
			g.mu.Lock()
			g.mu.progress["3-1"].inSync = was
			g.mu.progress["3-1"].caughtUp = now.Add(-lag)
			g.mu.Unlock()
			nodes, _, _ := g.inSync(now, replicaLagDefault)
			return slices.Contains(nodes, 3)
		}
		if inSync(false, 5*time.Second) || !inSync(false, closeLag/2) || !inSync(true, 5*time.Second) {
			t.Error("a lag of 5 s must be too much to join, and not too much to stay")
		}
		c.net.HealAll()
	})
}

// The limits of the sender and of the receiver both give way.
func TestFetchingReplicaGains(t *testing.T) {
	for name, help := range map[string]func(c *installCluster, leader *testReplica, third int32) (stop func()){
		"on faster writers": func(c *installCluster, leader *testReplica, _ int32) func() {
			return writeSteadily(c.testCluster, leader, 400, 100*time.Millisecond)
		},
		"when min.insync.replicas needs it": func(c *installCluster, _ *testReplica, _ int32) func() {
			for id := range c.nodes {
				c.replica(id).group.SetMinInSync(3)
			}
			return func() {}
		},
		"when its segments are removed": func(c *installCluster, leader *testReplica, _ int32) func() {
			l := currentLog(leader)
			if _, err := l.DropBefore(l.EndOffset() / 3); err != nil {
				c.t.Fatal(err)
			}
			<-time.After(4 * mostWait) // the replica finds out when it next asks for the first one
			return func() {}
		},
		"when it is needed": func(c *installCluster, _ *testReplica, third int32) func() {
			c.kill(third, false)
			return func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
				leader := c.leader(c.id)
				away := 1 + leader%3
				c.stop(away)
				c.write(150)
				c.giveUp()
				c.replica(leader).node.SetCatchupRates(50, 50) // minutes
				c.run(away, true)
				fetching := func() bool { return c.replica(away).group.Progress().Fetching }
				c.until(time.Minute, "fetching", fetching)
				c.replica(away).node.SetCatchupRates(50, 50)
				<-time.After(10 * time.Second)
				if !fetching() {
					t.Fatal("the limits do not hold")
				}
				stop := help(c, c.replica(leader), 1+away%3)
				defer stop()
				c.until(10*time.Second, "fetched", func() bool { return !fetching() })
				stop()
				c.replica(leader).node.SetCatchupRates(0, 0) // the limits also apply to the entries after the segments
				c.replica(away).node.SetCatchupRates(0, 0)
				c.awaitSame(10*time.Second, away)
			})
		})
	}
}

func TestPauseOfAFailedFetchEndsWhenItIsNeeded(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Minute)
		pause := func() time.Duration {
			began := time.Now()
			c.nodes[3].parts[id].group.pauseFetching(t.Context(), 30*time.Second)
			return time.Since(began)
		}
		if took := pause(); took != 30*time.Second {
			t.Errorf("while the others are a majority, it pauses for %v", took)
		}
		c.kill(2, false)
		if took := pause(); took > 2*neededLook {
			t.Errorf("when it is needed, it pauses for %v", took)
		}
	})
}

// Each part takes most of the time that its request may wait.
func TestSlowFetchReachesItsLimit(t *testing.T) {
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		leader := c.leader(c.id)
		away := 1 + leader%3
		c.stop(away)
		c.write(300)
		c.giveUp()
		const rate = 150
		c.replica(leader).node.SetCatchupRates(rate, 0)
		allowed := time.Duration(currentLog(c.replica(leader)).Size()) * time.Second / rate
		c.run(away, true)
		c.awaitSame(allowed+allowed/10, away)
	})
}

// The limit depends on a replica's role, so that many small partitions cannot exceed it.
func TestSmallCopiesAreThrottled(t *testing.T) {
	const rate, size = 20_000, 200_000
	for _, role := range []string{"new", "returning"} {
		t.Run(role, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *testCluster) {
				ids := []string{"1-1", "2-1", "3-1"}
				id := c.oneGroup(map[string]int{"new": 2, "returning": 3}[role])
				c.put(id)
				c.stop(3)
				rep := c.nodes[c.leader(id)].parts[id]
				rep.nextID = 1 << 20
				for range 10 {
					rep.mustPut(size / 10)
				}
				rep.node.SetCatchupRates(rate, rate)
				awaitOutOfSync(c, rep, "3-1")
				began := time.Now()
				if p := c.start(3); role == "new" {
					c.open(p, c.groups[0])
					c.aim(id, ids)
				}
				c.until(time.Minute, "caught up", func() bool {
					return c.settledAs(id, ids)() && rep.group.Reaches(3, currentLog(rep).EndOffset())
				})
				if took, want := time.Since(began), size/rate*time.Second; took < want*9/10 || took > want*3/2 {
					t.Errorf("the copy took %v instead of %v", took, want)
				}
			})
		})
	}
}

// copyFor lets replicas copy for ten seconds, each through its limiter, and returns the bytes a second that each got.
func copyFor(t *testing.T, limits []limiter, urgent []bool) []int64 {
	const seconds, request = 10, 1000
	ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
	defer cancel()
	rates := make([]int64, len(limits))
	var copying sync.WaitGroup
	for i, limit := range limits {
		copying.Go(func() {
			var p pacer
			for p.wait(ctx, limit, request, func() (demand, bool) { return demand{urgent: urgent[i]}, true }) == nil {
				rates[i] += request / seconds
			}
		})
	}
	copying.Wait()
	return rates
}

// newAllowance returns the limiter of a node with its own limit on sending, for a node with a limit on receiving.
func newAllowance(send int64, receive *throttle) *allowance {
	ask := func(urgent bool, granted func(int64)) { granted(receive.take(maxAllowance, urgent)) }
	return &allowance{send: newThrottle(send), ask: ask}
}

func TestLimitsOfBothNodesHoldForEntries(t *testing.T) {
	for _, c := range []struct {
		senders             int
		send, receive, want int64
	}{{3, 0, 90_000, 90_000}, {3, 90_000, 90_000, 90_000}, {1, 90_000, 90_000, 90_000}, {3, 10_000, 90_000, 30_000}, {3, 10_000, 0, 30_000}} {
		synctest.Test(t, func(t *testing.T) {
			receive := newThrottle(c.receive)
			var limits []limiter
			for range c.senders {
				limits = append(limits, newAllowance(c.send, receive))
			}
			var sum int64
			for _, rate := range copyFor(t, limits, make([]bool, c.senders)) {
				sum += rate
			}
			if sum < c.want*9/10 || sum > c.want*21/20 {
				t.Errorf("%+v: the node received %d bytes a second", c, sum)
			}
		})
	}
}

func TestRepairGoesBeforeBalancing(t *testing.T) {
	const rate = 100_000
	for name, limit := range map[string]func() limiter{
		"by the sender's limit":   func() limiter { return newThrottle(rate) },
		"by the receiver's limit": func() limiter { return newAllowance(0, newThrottle(rate)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			urgent := append(make([]bool, movesAtOnce), true)
			rates := copyFor(t, slices.Repeat([]limiter{limit()}, len(urgent)), urgent)
			if got := rates[movesAtOnce]; got < rate*3/4 {
				t.Errorf("%s: the repair got %d of %d bytes a second", name, got, rate)
			}
		})
	}
}
