//go:build ci

package node

import (
	"cmp"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// openOnDisks is a node on file systems in memory.
func openOnDisks(t *testing.T, mem *crashfs.Mem) *Node {
	t.Helper()
	n, err := Open(t.Context(), Options{
		DataDir: "/data", NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler), FS: mem,
		Space: func(dir string) (total, free int64, err error) {
			return 1 << 40, cmp.Or(map[string]int64{"/data/topics": 1 << 39}[dir], 1<<38), nil
		},
	})
	must(t, err)
	return n
}

// withTopicsDisk is a disk for the data directory, and another for its topics.
func withTopicsDisk(t *testing.T) *crashfs.Mem {
	t.Helper()
	mem := crashfs.NewMem(crashfs.MemOptions{})
	must(t, mem.MkdirAll("/data/topics"))
	must(t, mem.Mount("/data/topics"))
	return mem
}

func (n *Node) createTopic(t *testing.T, name string, partitions int) cluster.TopicID {
	t.Helper()
	id := newTopicID()
	_, err := n.Propose(t.Context(), &cluster.CreateTopic{Name: name, ID: id, Assignment: slices.Repeat([][]int32{{1}}, partitions)})
	must(t, err)
	must(t, n.WaitReady(t.Context(), id, 0))
	return id
}

// producedSink hands on what became of batches.
type producedSink chan error

func (s producedSink) Produced(_ int, r partition.ProduceResult) { s <- r.Err }
func (producedSink) Released(int)                                {}

// What is acknowledged of topics on a disk of their own is there after a loss of power.
func TestPowerLossOfTopicsOnTheirOwnDisk(t *testing.T) {
	mem := withTopicsDisk(t)
	n := openOnDisks(t, mem)
	const partitions, rounds = 8, 50
	id := n.createTopic(t, "t", partitions)
	sink := make(producedSink, partitions)
	for range rounds {
		for p := range int32(partitions) {
			n.replica(replication.GroupID{Topic: id, Partition: p}).part.Produce(testBatch(t, "v"), -1, 0, sink)
		}
		for range partitions {
			must(t, <-sink)
		}
	}
	after := mem.CrashClone(crashfs.DropAll, nil)
	must(t, n.Close())
	n = openOnDisks(t, after)
	must(t, n.WaitReady(t.Context(), id, 0))
	for p := range int32(partitions) {
		if r := n.replica(replication.GroupID{Topic: id, Partition: p}); r.part.EndOffset() != rounds {
			t.Errorf("partition %d ends at %d: %v", p, r.part.EndOffset(), r.part.Offline())
		}
	}
	must(t, n.Close())
}

// The directory of topics that the cluster does not know is set aside on its own disk, and
// nothing is left of a deleted topic but what a disk is mounted on.
func TestDirectoriesOnOtherDisks(t *testing.T) {
	mem := withTopicsDisk(t)
	must(t, openOnDisks(t, mem).Close())
	stray := filepath.Join("/data/topics", "0123456789abcdef0123456789abcdef")
	must(t, mem.MkdirAll(filepath.Join(stray, "0")))
	id := newTopicID()
	n := openOnDisks(t, mem)
	if left := n.LogDirs()[0]; left.Path != "/data" || left.UsableBytes != 1<<39 {
		t.Errorf("new replicas have %d bytes in %s", left.UsableBytes, left.Path)
	}
	if left, _ := n.room(nil); left != 1<<39 {
		t.Errorf("others are told that %d bytes are left", left)
	}
	names, err := mem.List("/data/topics/strays")
	must(t, err)
	if !slices.Equal(names, []string{filepath.Base(stray)}) {
		t.Errorf("set aside are %q", names)
	}

	own := n.topicDir(id)
	must(t, mem.MkdirAll(own))
	must(t, mem.Mount(own))
	_, err = n.Propose(t.Context(), &cluster.CreateTopic{Name: "mounted", ID: id, Assignment: [][]int32{{1}}})
	must(t, err)
	must(t, n.WaitReady(t.Context(), id, 0))
	dirs := n.LogDirs()
	if len(dirs) != 2 || dirs[1].Path != own || !dirs[1].Closed || !dirs[1].Holds(id, 0) || dirs[0].Holds(id, 0) {
		t.Errorf("the directories are %+v", dirs)
	}
	_, err = n.Propose(t.Context(), &cluster.DeleteTopic{ID: id})
	must(t, err)
	eventually(t, "the files are removed", func() bool { return n.Image().Deleted(id) == nil })
	names, err = mem.List(own)
	must(t, err)
	if len(names) > 0 {
		t.Errorf("the deleted topic has left %q", names)
	}
	must(t, n.Close())
	must(t, openOnDisks(t, mem).Close())
}

// The directories that a data directory was made with outlive a loss of power, also where
// the process that made them was killed before it had anything durable.
func TestDataDirectoryThatWasJustMade(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	must(t, mem.MkdirAll("/srv/fanfold/node-1"))
	mem = mem.Crash(crashfs.KeepAll, nil)
	lock, made, err := openDataDir(mem, "/srv/fanfold/node-1", 1)
	must(t, err)
	must(t, lock.Close())
	mem = mem.Crash(crashfs.DropAll, nil)
	lock, found, err := openDataDir(mem, "/srv/fanfold/node-1", 1)
	must(t, err)
	if found.ID != made.ID {
		t.Error("it is another one after a loss of power")
	}
	must(t, lock.Close())
}
