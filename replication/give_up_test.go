//go:build ci

package replication

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// Abandon implements raftextra.Abandoner.
func (a *ask) Abandon(err error) { a.abandoned.Store(&err) }

// The checks come before the disk recovers, because raft would step down by itself afterwards.
func TestGivingUpDoesNotWaitForTheDisk(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.addGroups(1, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		id := c.groups[0].id
		c.put(id)
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && strings.Contains(op.Path, ".log") })
		defer gate.Open()
		c.nodes[1].disk.set(gate.Inject)

		old := c.nodes[1].parts[id]
		term := old.awaitLeading()
		written, err := old.propose(term, 998, 10)
		if err != nil {
			t.Fatal(err)
		}
		c.until(time.Second, "the write hangs", func() bool { return c.nodes[1].node.writing.Load() > 0 })
		waiting, err := old.propose(term, 999, 10)
		if err != nil {
			t.Fatal(err)
		}

		c.until(hangDefault+2*hangInterval, "the request in the write is answered", func() bool { return written.abandoned.Load() != nil })
		if err := *written.abandoned.Load(); !errors.Is(err, ErrNotLeader) || errors.Is(err, ErrTermOver) {
			t.Errorf("the followers may have the entry, but its outcome is: %v", err)
		}
		<-waiting.done
		if !errors.Is(waiting.err, ErrTermOver) {
			t.Errorf("the entry is in no log, but its outcome is: %v", waiting.err)
		}
		if _, err := old.propose(term, 1000, 10); !errors.Is(err, ErrNotLeader) || old.group.isLed() {
			t.Errorf("the replica still leads; a proposal gets: %v", err)
		}
		c.until(time.Second, "led by another node", func() bool {
			return c.nodes[2].parts[id].group.isLed() || c.nodes[3].parts[id].group.isLed()
		})

		gate.Open()
		<-written.done
		if written.err == nil {
			t.Error("a request succeeded after its caller was told that it had failed")
		}
		c.nodes[1].disk.clear()
		c.put(id)
		c.awaitSynced(5 * time.Second)
	})
}
