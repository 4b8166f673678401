package node

import (
	"slices"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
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
