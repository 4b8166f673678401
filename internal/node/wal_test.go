package node

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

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
