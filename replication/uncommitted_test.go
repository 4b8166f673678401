//go:build ci

package replication

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/protocol"
)

// withoutCommits runs f with a group of nodes 1 and 2 that node 1 leads, and can
// not commit while the gate is shut: the other one's disk hangs. Another group is
// on node 1 alone.
func withoutCommits(t *testing.T, f func(c *testCluster, rep *testReplica, gate *crashfs.Gate)) {
	inCluster(t, 2, func(t *testing.T, c *testCluster) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && strings.Contains(op.Path, ".log") })
		gate.Open()
		defer gate.Open()
		id := c.oneGroup(2)
		alone := clusterGroup{id: testGroup(99), replicas: []int32{1}}
		c.groups = append(c.groups, alone)
		c.open(c.nodes[1], alone)
		c.awaitLeaders(time.Second, -1)
		c.put(id)
		c.nodes[2].disk.set(gate.Inject)
		f(c, c.nodes[1].parts[id], gate)
	})
}

// Raft keeps what a leader proposed until it is committed, but not its bytes.
func TestClusterUncommittedTakesNoMemory(t *testing.T) {
	withoutCommits(t, func(c *testCluster, rep *testReplica, gate *crashfs.Gate) {
		gate.Shut()
		term := rep.awaitLeading()
		data := batch(t, 500, 1<<20)
		held := weak.Make(&data[0])
		a := &ask{id: 500, done: make(chan struct{})}
		if err := rep.group.Propose(KindBatch, data, term, a); err != nil {
			t.Fatal(err)
		}
		data = nil
		synctest.Wait()
		runtime.GC()
		rep.mu.Lock()
		if a.stored != 1 || a.answers != 0 {
			t.Errorf("stored %d times, answered %d times", a.stored, a.answers)
		}
		rep.mu.Unlock()
		if held.Value() != nil {
			t.Error("the batch is in memory though it is in the log")
		}
		gate.Open()
		if <-a.done; a.err != nil {
			t.Error(a.err)
		}
		c.awaitSynced(time.Second)
	})
}

// A group that can not commit takes records up to a bound, and those that can go on.
func TestClusterUncommittedIsBounded(t *testing.T) {
	withoutCommits(t, func(c *testCluster, rep *testReplica, gate *crashfs.Gate) {
		gate.Shut()
		term := rep.awaitLeading()
		var asks []*ask
		var err error
		for len(asks) < 2*mostAwaited {
			var a *ask
			if a, err = rep.propose(term, uint64(1000+len(asks)), 10); err != nil {
				break
			}
			if asks = append(asks, a); len(asks)%100 == 0 {
				// The bound counts stored batches, and the last few are stored only after commitMost.
				c.until(time.Second, "all stored", func() bool { return int(c.nodes[1].node.awaited.Load()) == len(asks) })
			}
		}
		var known *protocol.Error
		if code, _ := protocol.ErrorOf(err); !errors.As(err, &known) || code != kerr.NotEnoughReplicas.Code || len(asks) > mostAwaited+100 {
			t.Fatalf("after %d batches: %v", len(asks), err)
		}
		c.put(testGroup(99))
		gate.Open()
		for _, a := range asks {
			if <-a.done; a.err != nil {
				t.Fatal(a.err)
			}
		}
		synctest.Wait()
		if n := c.nodes[1].node.awaited.Load(); n != 0 {
			t.Errorf("%d requests are counted when all are answered", n)
		}
		c.put(rep.group.cfg.ID)
		c.awaitSynced(time.Second)
	})
}
