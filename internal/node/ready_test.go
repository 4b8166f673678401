//go:build ci

package node

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/replication"
)

// awaitUnready waits until a node says that it is not ready for that reason.
func (c *testCluster) awaitUnready(id int32, why string) {
	c.t.Helper()
	c.eventually("node is not ready", func() error {
		if err := c.node(id).Ready(); err == nil || !strings.Contains(err.Error(), why) {
			return fmt.Errorf("%q is expected, it says: %w", why, err)
		}
		return nil
	})
}

// While a replica of a starting node is offline or catches up, its partition might not outlive
// another node: this one is not ready. What concerns no other node does not matter, and
// a partition without a leader does for a while only.
func TestClusterReady(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool {
			return op.Kind == crashfs.OpWrite && strings.HasSuffix(op.Path, ".log") && strings.Contains(op.Path, "topics")
		})
		gate.Open()
		c := newMachine().cluster(t, 3, map[int32]diskFault{3: gate.Inject})
		cl := c.client()
		c.assigned(cl, "three", 1, 2, 3)
		c.assigned(cl, "pair", 1, 3)
		c.assigned(cl, "alone", 3)
		c.publish(cl, "three", 0, 10)
		c.eventually("all in sync", c.inSync)
		c.eventually("ready", c.node(3).Ready)

		c.stop(3)
		c.publish(cl, "three", 10, 20)
		gate.Shut()
		defer gate.Open()
		c.start(3)
		c.awaitUnready(3, "three-0 is catching up")
		c.node(3).opened = c.node(3).opened.Add(-catchUpPatience)
		c.eventually("ready after a while", c.node(3).Ready)
		gate.Open()
		c.eventually("all in sync", c.inSync)

		n := c.node(3)
		fail := func(topic string) {
			n.replica(replication.GroupID{Topic: n.Image().Topic(topic).ID}).part.Failed(errors.New("broken"))
		}
		fail("alone")
		n.wasReady.Store(false)
		must(t, n.Ready())
		fail("pair")
		must(t, n.Ready()) // a node that has been ready keeps its clients
		n.wasReady.Store(false)
		c.awaitUnready(3, "pair-0 is offline")

		c.stop(3)
		c.stop(1)
		c.start(1)
		c.awaitUnready(1, "1 topics are not ready, such as pair")
		c.node(1).opened = c.node(1).opened.Add(-leaderPatience)
		c.eventually("ready after a while", c.node(1).Ready)
	})
}

// A node that still opens replicas takes no clients yet: it is given none of the
// partitions that it is to lead, before all are open.
func TestClusterLeadsNothingWhileItOpens(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		hangs := newTopicID()
		dir := filepath.Join("topics", fmt.Sprintf("%x", hangs[:]), "0")
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return strings.Contains(op.Path, dir) })
		gate.Open()
		c := newMachine().cluster(t, 3, map[int32]diskFault{3: gate.Inject})
		c.assigned(c.client(), "t", 3, 1, 2)
		_, err := c.node(1).Propose(t.Context(), &cluster.CreateTopic{Name: "hangs", ID: hangs, Assignment: [][]int32{{3, 1, 2}}})
		must(t, err)
		c.eventually("all in sync", c.inSync)
		id := c.node(1).Image().Topic("t").ID
		c.stop(3)

		gate.Shut()
		defer gate.Open()
		started := make(chan struct{})
		go func() {
			defer close(started)
			c.start(3)
		}()
		c.eventually("its replica runs, and does not take over", func() error {
			err := c.node(1).Elect(t.Context(), id, 0)
			if err == nil {
				t.Fatal("it leads")
			}
			if !strings.Contains(err.Error(), "does not serve clients yet") {
				return err
			}
			return nil
		})
		c.eventually("the third node takes over instead", func() error {
			leader := c.node(1).Leader(id, 0).Node
			if leader != 1 && leader != 2 {
				return fmt.Errorf("node %d leads", leader)
			}
			return c.node(leader).handOver(t.Context(), replication.GroupID{Topic: id}, -1)
		})
		gate.Open()
		<-started
		c.eventually("it leads", func() error {
			if l := c.node(1).Leader(id, 0).Node; l != 3 {
				return fmt.Errorf("node %d does", l)
			}
			return nil
		})
	})
}
