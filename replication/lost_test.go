//go:build ci

package replication

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// A replica counts for what it has acknowledged, also where it never voted. When
// that is gone, or how it voted is, it is not started as if it were new: with its
// vote a replica could lead that lacks what was committed.
func TestClusterReplicaLost(t *testing.T) {
	empty := func(c *installCluster, id int32) error {
		disk := c.disks[id]
		return errors.Join(disk.RemoveAll("/node/replica"), disk.MkdirAll("/node/replica"))
	}
	for _, lost := range []struct {
		name     string
		node     int32 // that comes when there is a leader: 3 is of the first replicas, 4 is not
		founders []string
		lose     func(c *installCluster, id int32) error
	}{
		{"a founder's files", 3, []string{"1-1", "2-1", "3-1"}, empty},
		{"another one's files", 4, []string{"1-1", "2-1", "3-1"}, empty},
		{"votes, of a group that has grown", 4, []string{"1-1"}, func(c *installCluster, id int32) error { return c.disks[id].Remove("/node/votes") }},
	} {
		t.Run(lost.name, func(t *testing.T) {
			inInstallCluster(t, int(lost.node), int(lost.node)-1, func(t *testing.T, c *installCluster) {
				join := lost.node > 3
				c.write(5)
				c.openReplica(c.nodes[lost.node], join)
				var ids []string
				for id := range c.nodes {
					ids = append(ids, serverOf(id))
				}
				for id := range c.nodes {
					c.replica(id).group.SetReplicas(ids)
				}
				c.until(time.Minute, "settled", func() bool { return c.lead().group.SettledAs(ids) })
				c.write(5)
				c.awaitSame(10*time.Second, lost.node)
				if vt, _ := c.nodes[lost.node].node.Votes().get(c.replica(lost.node).group.key); vt.candidate != "" {
					t.Fatalf("it has voted: %+v", vt)
				}
				c.stop(lost.node)
				if err := lost.lose(c, lost.node); err != nil {
					t.Fatal(err)
				}
				c.run(lost.node, false)
				if err := c.tryReplica(c.nodes[lost.node], join, lost.founders...); !errors.Is(err, ErrReplicaLost) {
					t.Errorf("opened: %v", err)
				}
			})
		})
	}
}

func serverOf(node int32) string { return string('0'+rune(node)) + "-1" }

// Where writes are not synced at once, a loss of power may take committed entries
// from a majority and leave them in one replica, with its snapshot. The majority goes
// on without: that replica cannot follow any more, and says that it is to be replaced.
func TestClusterSnapshotOfWhatOthersLost(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		c.awaitSynced(time.Second)
		for _, p := range c.nodes {
			p.parts[id].group.SetFlush(FlushPolicy{Messages: 1 << 30})
		}
		for range 20 {
			c.put(id)
		}
		c.awaitSynced(time.Second)
		kept := c.nodes[3].parts[id].group
		kept.wantSnapshot()
		last, _, _ := kept.Last()
		c.until(time.Second, "a snapshot", func() bool { return kept.snapshotIndex.Load() == last })
		for node := range int32(3) {
			disk := c.disks[node+1].Crash(crashfs.DropAll, rand.New(rand.NewPCG(1, 1)))
			c.kill(node+1, true)
			c.disks[node+1] = disk
		}
		c.start(1)
		c.start(2)
		c.awaitLeaders(10*time.Second, -1)
		for range 3 {
			c.put(id)
		}
		if n := len(c.nodes[1].parts[id].requests()); n > 10 {
			t.Fatalf("the majority has %d of 21 writes", n)
		}
		c.start(3)
		c.until(10*time.Second, "known to be lost", func() bool {
			return errors.Is(c.nodes[3].parts[id].group.Err(), ErrReplicaLost)
		})
	})
}
