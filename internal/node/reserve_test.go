//go:build ci

package node

import (
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

const fullDiskBytes = 64 << 20

// openOnBudget opens a node on a disk with so many bytes left. before is called before
// each call on the disk.
func openOnBudget(t *testing.T, mem *crashfs.Mem, disk *crashfs.DiskBudget, before func(n int64)) *Node {
	t.Helper()
	n, err := Open(t.Context(), Options{
		DataDir: "/data", NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler),
		Static: map[string]string{"log.message.timestamp.after.max.ms": "9223372036854775807"}, // a bubble begins in 2000
		FS: crashfs.NewErrors(mem, func(op crashfs.Op) error {
			before(op.Seq)
			return disk.Inject(op)
		}),
		Space: func(string) (total, free int64, err error) { return fullDiskBytes, max(0, disk.Left()), nil },
	})
	must(t, err)
	return n
}

// A node starts on a disk that others have filled to the last byte, and has everything,
// also where the power went at any moment of an earlier start there.
func TestCrashesOfAStartOnAFullDisk(t *testing.T) {
	const records, crashes = 5, 40
	var full *crashfs.Mem // as a killed node left it
	var id cluster.TopicID
	idle := func(int64) {}
	synctest.Test(t, func(t *testing.T) {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		n := openOnBudget(t, mem, crashfs.NewDiskBudget(fullDiskBytes), idle)
		id = n.createTopic(t, "t", 1)
		n.write(t, id, records)
		eventually(t, "space is set aside", func() bool { return n.reserve.Left("/data") == log.ReserveBytes(fullDiskBytes) })
		full = mem.CrashClone(crashfs.KeepAll, nil)
		must(t, n.Close())
	})
	check := func(t *testing.T, mem *crashfs.Mem, before func(int64)) {
		disk := crashfs.NewDiskBudget(0)
		n := openOnBudget(t, mem, disk, before)
		must(t, n.WaitReady(t.Context(), id, 0))
		r := n.replica(replication.GroupID{Topic: id, Partition: 0})
		if r.part.EndOffset() != records || r.offline() {
			t.Errorf("the partition ends at %d, %v", r.part.EndOffset(), r.part.Offline())
		}
		if n.Full() == nil {
			t.Error("the disk does not count as full")
		}
		must(t, n.Close())
	}
	var calls atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		check(t, full.CrashClone(crashfs.KeepAll, nil), func(n int64) { calls.Store(max(calls.Load(), n)) })
	})
	for at := int64(1); at <= calls.Load(); at += max(1, calls.Load()/crashes) {
		rng := rand.New(rand.NewPCG(uint64(at), 0))
		var after *crashfs.Mem
		synctest.Test(t, func(t *testing.T) {
			mem := full.CrashClone(crashfs.KeepAll, nil)
			check(t, mem, func(n int64) {
				if n == at {
					after = mem.CrashClone(crashfs.Random, rng)
				}
			})
		})
		if after != nil {
			synctest.Test(t, func(t *testing.T) { check(t, after, idle) })
		}
		if t.Failed() {
			t.Fatalf("after a crash before call %d of %d", at, calls.Load())
		}
	}
}

// write appends so many batches to a topic's only partition.
func (n *Node) write(t *testing.T, id cluster.TopicID, batches int) {
	t.Helper()
	sink := make(producedSink, batches)
	for range batches {
		n.replica(replication.GroupID{Topic: id}).part.Produce(testBatch(t, "v"), -1, 0, sink)
	}
	for range batches {
		must(t, <-sink)
	}
}
