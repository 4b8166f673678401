//go:build ci

package replication

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// A majority is gone for good: one node goes on with what it has, as one of the
// former majority could not without it.
func TestMetadataRecover(t *testing.T) {
	inMetaCluster(t, 3, func(t *testing.T, c *metaCluster) {
		c.propose(1, "of all")
		c.check()
		survivor := c.nodes[3]
		survivor.stop()
		for _, id := range []int32{1, 2} {
			c.propose(id, fmt.Sprint("without 3, ", id))
		}
		if err := c.nodes[2].group.mu.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		c.nodes[1].kill()
		c.nodes[2].stop()
		survivor.fs = survivor.fs.Crash(crashfs.DropAll, nil)
		if err := RecoverMetadata(RecoverConfig{FS: survivor.fs, Dir: "/node/metadata", NodeID: 3}); err != nil {
			t.Fatal(err)
		}
		index, term, err := MetadataIndex(survivor.fs, "/node/metadata")
		if err != nil || index == 0 || term < 2 {
			t.Errorf("%d, %d, %v", index, term, err)
		}
		survivor.start(false)
		c.propose(3, "recovered")
		for _, command := range []string{"-1", "-2", "+1"} {
			c.propose(3, command)
		}
		c.nodes[1].fs = newMem(t)
		c.nodes[1].start(false)
		if got := c.check(); !slices.Equal(got, []string{"+1", "+2", "+3", "of all", "recovered", "-1", "-2", "+1"}) {
			t.Errorf("%v", got)
		}
		// A node of the former majority that has what is lost in its state can never
		// be one of them again.
		said := &safeLog{}
		c.nodes[2].logger = said
		c.nodes[2].start(false)
		c.propose(3, "+2")
		c.await("the node says that it cannot follow", func() bool {
			return strings.Contains(said.String(), "was recovered without this node")
		})
	})
}

func TestRecoverMetadataOfNothing(t *testing.T) {
	if err := RecoverMetadata(RecoverConfig{FS: newMem(t), Dir: "/node/metadata", NodeID: 1}); err == nil || !strings.Contains(err.Error(), "there are none of a cluster") {
		t.Error(err)
	}
}

// The disks of a minority fail, the leader's among them: others go on, and when
// the disks are well again nothing is missing.
func TestMetadataClusterDisksFail(t *testing.T) {
	inMetaCluster(t, 3, func(t *testing.T, c *metaCluster) {
		done := 0
		for round := range 4 {
			leader := c.leader(c.all()...)
			failing := c.nodes[(leader.id+int32(round))%3+1]
			failing.stop()
			var broken atomic.Bool
			failing.faults = func(op crashfs.Op) error {
				if broken.Load() && (op.Kind == crashfs.OpWrite || op.Kind == crashfs.OpSync) {
					return syscall.ENOSPC
				}
				return nil
			}
			failing.start(false)
			if err := failing.group.AwaitLeader(t.Context()); err != nil {
				t.Fatal(err)
			}
			if round%2 == 0 { // it leads when its disk fails
				if now := c.leader(c.all()...); now != failing {
					if err := now.group.TransferTo(t.Context(), failing.id); err != nil {
						t.Fatal(err)
					}
				}
			}
			broken.Store(true)
			for _, id := range c.all() {
				if id == failing.id {
					continue
				}
				command := fmt.Append(nil, "command ", done)
				if _, err := c.nodes[id].group.Propose(t.Context(), command); err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
				done++
			}
			broken.Store(false)
			c.check()
			failing.stop()
			failing.faults = nil
			failing.start(false)
		}
		if got := c.check(); len(got) != done+3 {
			t.Errorf("%d commands, want %d", len(got), done+3)
		}
	})
}

// A leader whose disk hangs is replaced.
func TestMetadataLeadersDiskHangs(t *testing.T) {
	inMetaCluster(t, 3, func(t *testing.T, c *metaCluster) {
		leader := c.leader(c.all()...)
		leader.stop()
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync })
		gate.Open()
		leader.faults = gate.Inject
		leader.start(false)
		if err := leader.group.AwaitLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		if now := c.leader(c.all()...); now != leader {
			if err := now.group.TransferTo(t.Context(), leader.id); err != nil {
				t.Fatal(err)
			}
		}
		c.propose(leader.id, "before")
		gate.Shut()
		other := leader.id%3 + 1
		began := time.Now()
		if _, err := c.nodes[other].group.proposeOnce(t.Context(), []byte("hangs")); err != nil && !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		if _, err := c.nodes[other].group.Propose(t.Context(), []byte("after")); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 15*time.Second {
			t.Errorf("it took %v until another led", took)
		}
		gate.Open()
		c.check()
	})
}
