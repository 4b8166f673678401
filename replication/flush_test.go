//go:build ci

package replication

import (
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// What a relaxed topic has acknowledged stays when its instance starts anew
// inside the process, as it would after kill -9.
func TestFlushBeforeARestart(t *testing.T) {
	for name, restart := range map[string]func(*testReplica, *breaker){
		"after a failure elsewhere": func(rep *testReplica, _ *breaker) {
			_, s := rep.instance()
			rep.group.fail(s, errTest)
		},
		"after a failed mark": func(rep *testReplica, b *breaker) {
			b.set(failing(crashfs.OpWrite, "mark", syscall.EIO))
			time.Sleep(2 * time.Second)
			b.clear()
		},
		"after a failed write": func(rep *testReplica, b *breaker) {
			b.set(failing(crashfs.OpWrite, ".log", syscall.ENOSPC))
			if _, err := rep.put(10); err == nil {
				rep.t.Error("a write that failed is acknowledged")
			}
			b.clear()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var b breaker
				rep := openReplica(t, crashfs.NewErrors(newMem(t), b.inject), withFlush(FlushPolicy{Messages: 1000}))
				defer rep.close()
				for range 20 {
					rep.mustPut(10)
				}
				before := rep.requests()
				restart(rep, &b)
				rep.await("another instance runs", func() bool { return rep.restore > 1 })
				rep.awaitLeading()
				if got := rep.requests(); len(got) != len(before) {
					t.Errorf("%d entries are there, %d were acknowledged", len(got), len(before))
				}
				sameHistory(t, "after the restart", before, rep.requests())
			})
		})
	}
}

// The last replica that is left goes on with all that it has acknowledged, also
// if its instance starts anew.
func TestFlushWhenOneReplicaIsLeft(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(2)
		for _, p := range c.nodes {
			p.parts[id].group.SetFlush(FlushPolicy{Messages: 1000})
		}
		c.put(id)
		p := c.nodes[c.leader(id)]
		rep := p.parts[id]
		written := make(chan struct{})
		p.disk.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpRename && op.New == rep.group.cfg.Dir+"/"+manifestName {
				<-written
			}
			return nil
		})
		rep.group.wantSnapshot()
		synctest.Wait() // the owner is in the snapshot
		r, _ := rep.instance()
		for _, s := range rep.group.mu.servers {
			if string(s.ID) != rep.group.cfg.ServerID {
				if err := r.RemoveServer(s.ID, 0, 0).Error(); err != nil {
					t.Fatal(err)
				}
			}
		}
		for range 20 {
			c.put(id)
		}
		before := rep.requests()
		close(written)
		synctest.Wait()
		now, s := rep.instance()
		if now != r {
			t.Fatal("the change has restarted the replica, which takes its partition offline")
		}
		rep.group.fail(s, errTest)
		rep.await("another instance runs", func() bool { return rep.restore > 1 })
		rep.awaitLeading()
		sameHistory(t, "after the restart", before, rep.requests())
	})
}

// flush.ms: what waits unsynced is synced when it is due, once.
func TestGroupFlushInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rep := openReplica(t, newMem(t), withFlush(FlushPolicy{Messages: 1000, Interval: 300 * time.Millisecond}))
		rep.awaitLeading()
		l := rep.recorder.log
		for range 3 {
			a := rep.mustPut(10)
			if durable, _ := l.Durable(); durable >= a.index {
				t.Fatalf("entry %d was synced at once", a.index)
			}
			time.Sleep(299 * time.Millisecond)
			b := rep.mustPut(10)
			if durable, _ := l.Durable(); durable >= a.index {
				t.Fatalf("entry %d was synced before it was due", a.index)
			}
			time.Sleep(2 * time.Millisecond)
			synctest.Wait()
			if durable, _ := l.Durable(); durable < b.index {
				t.Fatalf("entry %d is not durable when it is due, only %d", b.index, durable)
			}
		}
		rep.mustPut(10) // a timer is armed when the group closes
		rep.close()
	})
}

func TestGroupFlushMessages(t *testing.T) {
	rep := openReplica(t, newMem(t), withFlush(FlushPolicy{Messages: 10}))
	defer rep.close()
	rep.awaitLeading()
	l := rep.recorder.log
	for i := range 30 {
		a := rep.mustPut(10)
		if durable, _ := l.Durable(); (durable >= a.index) != (i%10 == 9) {
			t.Fatalf("after record %d durable is entry %d of %d", i+1, durable, a.index)
		}
	}
	rep.group.SetFlush(FlushPolicy{})
	a := rep.mustPut(10)
	if durable, _ := l.Durable(); durable < a.index {
		t.Error("the stricter policy does not count yet")
	}
}

// A new replica gets its first mark when it has records, or after a while.
func TestNodeWritesFirstMark(t *testing.T) {
	for _, records := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			mem := newMem(t)
			rep := openReplica(t, mem)
			if records {
				rep.mustPut(10)
			}
			has := func() bool {
				names, err := mem.List("/node/replica")
				if err != nil {
					t.Fatal(err)
				}
				return slices.Contains(names, "mark")
			}
			time.Sleep(firstMark - markInterval)
			synctest.Wait()
			if has() != records {
				t.Errorf("with records: %v; a mark in the first seconds: %v", records, has())
			}
			time.Sleep(2*markInterval + time.Millisecond)
			synctest.Wait()
			if !has() {
				t.Error("no mark")
			}
			rep.close()
		})
	}
}

// The durable mark is at most a second behind.
func TestNodeWritesMarks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		fsys := crashfs.NewErrors(mem, func(crashfs.Op) error { return nil })
		rep := openReplica(t, fsys)
		rep.mustPut(10)
		time.Sleep(markInterval + time.Millisecond)
		synctest.Wait()
		writes := fsys.Count(crashfs.OpWrite)
		time.Sleep(10 * markInterval)
		synctest.Wait()
		if n := fsys.Count(crashfs.OpWrite) - writes; n != 0 {
			t.Errorf("%d writes while idle", n)
		}
		rep.mustPut(10)
		writes = fsys.Count(crashfs.OpWrite)
		time.Sleep(markInterval + time.Millisecond)
		synctest.Wait()
		if n := fsys.Count(crashfs.OpWrite) - writes; n != 1 {
			t.Errorf("%d writes of a mark, want 1", n)
		}
		rep.close()
	})
}
