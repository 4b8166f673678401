//go:build ci

package replication

import (
	"bytes"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/protocol/record"
)

// A leader that cannot read what a follower needs hears of it, and the follower gets it
// from the next one.
func TestClusterUnreadableBatch(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		c.net.Block(c.host(1), c.host(3))
		leader := c.nodes[1]
		rep := leader.parts[id]
		for i := range uint64(4) {
			a, err := rep.propose(rep.awaitLeading(), 1000+i, 64<<10)
			if err != nil {
				t.Fatal(err)
			}
			<-a.done
		}
		const sector = 100 << 10
		leader.disk.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpRead && strings.HasSuffix(op.Path, ".log") && op.Off <= sector && op.Off+int64(op.Len) > sector {
				return syscall.EIO
			}
			return nil
		})
		c.net.HealAll()
		c.until(5*time.Second, "doubted", leader.isDoubted)
		if err := rep.group.TransferTo(t.Context(), -1); err != nil {
			t.Fatal(err)
		}
		c.awaitSynced(10 * time.Second)
	})
}

// So does one that cannot read a segment that a follower fetches.
func TestClusterUnreadableSegment(t *testing.T) {
	inInstallCluster(t, 3, 3, func(t *testing.T, c *installCluster) {
		leader := c.nodes[c.leader(c.id)]
		away := 1 + leader.id%3
		c.stop(away)
		c.write(60)
		c.giveUp()
		leader.disk.set(failing(crashfs.OpRead, "/00000000000000000000.log", syscall.EIO))
		c.run(away, true)
		c.until(time.Minute, "doubted", leader.isDoubted)
	})
}

func (p *clusterNode) isDoubted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.doubted
}

// Whatever of a batch is not as its leader wrote it, but for its base offset,
// which the log that it goes to checks, is seen.
func TestDamagedEntriesAreSeen(t *testing.T) {
	builder, err := record.NewBuilder(record.None, 0)
	if err != nil {
		t.Fatal(err)
	}
	builder.Append(1, []byte("key"), []byte("value"), nil)
	batch, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	record.SetBaseOffset(batch, 17)
	record.SetLeaderEpoch(batch, 3)
	check := func(b []byte) error { return intact(&raft.Log{Index: 5, Term: 3, Data: b}) }
	if err := check(batch); err != nil {
		t.Fatal(err)
	}
	const baseOffsetBytes = 8
	for i := baseOffsetBytes; i < len(batch); i++ {
		for bit := range 8 {
			bad := bytes.Clone(batch)
			bad[i] ^= 1 << bit
			if check(bad) == nil {
				t.Errorf("bit %d of byte %d is flipped: not seen", bit, i)
			}
		}
	}
	for n := range batch {
		if check(batch[:n]) == nil {
			t.Errorf("%d of %d bytes: not seen", n, len(batch))
		}
	}
}
