//go:build ci

package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

// walRecords is enough for a partition to join the write-ahead log.
const walRecords = 20

// fillWAL makes a topic, in a directory on a disk of its own if mounted, and writes to it.
func fillWAL(t *testing.T, n *Node, mem *crashfs.Mem, mounted bool) cluster.TopicID {
	t.Helper()
	id := newTopicID()
	if mounted {
		must(t, mem.MkdirAll(n.topicDir(id)))
		must(t, mem.Mount(n.topicDir(id)))
	}
	_, err := n.Propose(t.Context(), &cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}}})
	must(t, err)
	must(t, n.WaitReady(t.Context(), id, 0))
	sink := make(producedSink, 1)
	for range walRecords {
		n.replica(replication.GroupID{Topic: id}).part.Produce(testBatch(t, "v"), -1, 0, sink)
		must(t, <-sink)
	}
	return id
}

// wantWAL checks what a loss of power would leave: the format, and whether dir has a write-ahead log.
func wantWAL(t *testing.T, when string, mem *crashfs.Mem, format int, dir string, there bool) {
	t.Helper()
	d, err := readDataDir(mem.CrashClone(crashfs.DropAll, nil), "/data")
	must(t, err)
	names, err := mem.List(dir)
	must(t, err)
	if d.Format != format || slices.ContainsFunc(names, log.IsWALName) != there {
		t.Errorf("%s: the format is %d, and %s has %v", when, d.Format, dir, names)
	}
}

// Earlier releases know format 1 only. They may open the directory only when no record depends
// on a write-ahead log.
func TestFormatSaysWhetherTheWALIsEmpty(t *testing.T) {
	for _, mounted := range []bool{false, true} {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		n := openOnDisks(t, mem)
		id, dir := fillWAL(t, n, mem, mounted), "/data"
		if mounted {
			dir = n.topicDir(id)
		}
		wantWAL(t, "while it runs", mem, walFormat, dir, true)
		after := mem.CrashClone(crashfs.DropAll, nil)
		must(t, n.Close())
		wantWAL(t, "after a clean stop", mem, FormatVersion, dir, false)

		n = openOnDisks(t, after)
		must(t, n.WaitReady(t.Context(), id, 0))
		if end := n.replica(replication.GroupID{Topic: id}).part.EndOffset(); end != walRecords {
			t.Errorf("after a crash it ends at %d", end)
		}
		must(t, n.Close())
		wantWAL(t, "after a crash and a clean stop", after, FormatVersion, dir, false)
	}
}

// A disk that is missing at the start after a crash is replayed when it is back.
func TestWALOfAMissingDisk(t *testing.T) {
	mem := withTopicsDisk(t)
	n := openOnDisks(t, mem)
	id := fillWAL(t, n, mem, false)
	after := mem.CrashClone(crashfs.DropAll, nil)
	must(t, n.Close())
	names, err := after.List("/data/topics")
	must(t, err)
	must(t, after.MkdirAll("/data/topics/.away"))
	for _, name := range names {
		must(t, after.Rename("/data/topics/"+name, "/data/topics/.away/"+name))
	}
	n = openOnDisks(t, after)
	eventually(t, "the replica is offline", func() bool { return n.replica(replication.GroupID{Topic: id}).offline() })
	must(t, n.Close())
	wantWAL(t, "without the disk", after, walFormat, "/data/topics/.away", true)

	for _, name := range names {
		must(t, after.RemoveAll("/data/topics/"+name))
		must(t, after.Rename("/data/topics/.away/"+name, "/data/topics/"+name))
	}
	n = openOnDisks(t, after)
	must(t, n.WaitReady(t.Context(), id, 0))
	if end := n.replica(replication.GroupID{Topic: id}).part.EndOffset(); end != walRecords {
		t.Errorf("with the disk it ends at %d", end)
	}
	must(t, n.Close())
	wantWAL(t, "with the disk", after, FormatVersion, "/data/topics", false)
}

// A copy of a data directory shares with the original what is behind its links. Without its
// marker, a running replica would lose acknowledged records at a loss of power.
func TestToolsDoNotReplayBehindLinks(t *testing.T) {
	for _, c := range []struct {
		link            string
		format          int
		replays, warned bool
	}{
		{"", walFormat, true, false},
		{"topics", walFormat, false, true},
		{"topics/id", walFormat, false, true},
		{"topics/id/0", walFormat, false, true},
		{"topics/id", FormatVersion, false, false},
	} {
		dir := t.TempDir()
		marker := filepath.Join(dir, "topics/id/0/in-wal-1-0000000000000001")
		must(t, os.MkdirAll(filepath.Dir(marker), 0o750))
		must(t, os.WriteFile(marker, nil, 0o600))
		d := dataDir{Format: c.format, NodeID: 1, IDHex: "000102030405060708090a0b0c0d0e0f"}
		must(t, d.write(vfs.OS, dir))
		if c.link != "" {
			link, original := filepath.Join(dir, c.link), filepath.Join(t.TempDir(), "original")
			must(t, os.Rename(link, original))
			must(t, os.Symlink(original, link))
		}
		_, err := ReplayWAL(t.Context(), dir)
		if _, gone := os.Stat(marker); (gone != nil) != c.replays || (err != nil) != c.warned {
			t.Errorf("link %q, format %d: the replay says %v, and the marker %v", c.link, c.format, err, gone)
		}
	}
}

// Only nodes 1 and 2 have the newest records when they lose power, and node 1 also loses a part of
// its write-ahead log. If it voted, it would elect a leader without these records.
func TestClusterWithADamagedWAL(t *testing.T) {
	for name, damage := range map[string]func(c *testCluster, file string, at int64){
		"flipped": func(c *testCluster, file string, at int64) { c.flipIn(file, at) },
		"removed": func(c *testCluster, file string, _ int64) { must(c.t, c.fs.Remove(file)) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, 3)
				c.awaitVoters(3)
				cl := c.client()
				c.assigned(cl, "t", 1, 2, 3)
				c.awaitEverywhere("t", 0)
				c.stop(3)
				for i := range walRecords {
					c.publish(cl, "t", 7_000_000+i, 7_000_001+i)
				}
				after := c.fs.(*crashfs.Mem).CrashClone(crashfs.DropAll, nil)
				c.stop(1)
				c.stop(2)
				c.fs = after
				file, at := c.findInWAL(1, "7000010")
				damage(c, file, at)

				c.startSome(1, 3)
				<-time.After(10 * time.Second) // for several elections
				id := c.node(1).Image().Topic("t").ID
				why := c.node(1).replica(replication.GroupID{Topic: id}).lost()
				if l := c.node(3).Leader(id, 0).Node; l >= 0 || !strings.Contains(fmt.Sprint(why), "/wal-") {
					t.Fatalf("node %d leads, and the damaged replica says %v", l, why)
				}
				c.start(2)
				c.awaitReplaced("t", 1)
				c.awaitEverywhere("t", walRecords)
				c.readAll("t", walRecords)
				c.stop(1)
				if d, err := readDataDir(after, c.dirs[1]); err != nil || d.Format != FormatVersion {
					t.Errorf("after a clean stop the format is %d: %v", d.Format, err)
				}
			})
		})
	}
}

// findInWAL returns where a node's write-ahead log has a text.
func (c *testCluster) findInWAL(id int32, text string) (file string, at int64) {
	c.t.Helper()
	names, err := c.fs.List(c.dirs[id])
	must(c.t, err)
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !log.IsWALName(name) }) {
		file = filepath.Join(c.dirs[id], name)
		if i := bytes.Index(c.read(c.t, file), []byte(text)); i >= 0 {
			return file, int64(i)
		}
	}
	c.t.Fatalf("the write-ahead log of node %d lacks %q", id, text)
	return "", 0
}

// A group that had read the lost records must not skip those that take their offsets.
func TestSingleNodeGoesOnAfterADamagedWAL(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		cl := c.client()
		c.assigned(cl, "t", 1)
		for i := range walRecords {
			c.publish(cl, "t", 7_000_000+i, 7_000_001+i)
		}
		var read kadm.Offsets
		read.AddOffset("t", 0, walRecords, -1)
		must(t, kadm.NewClient(cl).CommitAllOffsets(t.Context(), "g", read))
		dir, after := c.partitionDir("t", 1), c.fs.(*crashfs.Mem).CrashClone(crashfs.DropAll, nil)
		c.stop(1)
		c.fs = after
		c.flipIn(c.findInWAL(1, "7000010"))

		c.start(1)
		eventually(t, "the partition is offline", func() bool { return c.node(1).Lost(c.node(1).Image().Topic("t").ID, 0) != nil })
		c.stop(1)
		if damaged, err := AcceptWALLoss(t.Context(), after, dir); !damaged || err != nil {
			t.Fatalf("damaged: %v, %v", damaged, err)
		}
		c.start(1)
		cl = c.client()
		c.publish(cl, "t", 0, 30)
		c.awaitEverywhere("t", 10+30)
		c.eventually("the group is at the cut", func() error {
			offsets, err := kadm.NewClient(cl).FetchOffsets(t.Context(), "g")
			if o, _ := offsets.Lookup("t", 0); err == nil && o.At != 10 {
				return fmt.Errorf("it is at %+v", o)
			}
			return err
		})
	})
}
