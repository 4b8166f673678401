package log

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// TestLogsOnOtherDisks: logs of a node share syncs with those on their own disk alone,
// and what was synced is there after a loss of power.
func TestLogsOnOtherDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		must(t, mem.MkdirAll("/data/topics"))
		must(t, mem.Mount("/data/topics"))
		must(t, mem.MkdirAll("/data/topics/own"))
		must(t, mem.Mount("/data/topics/own"))
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync || op.Kind == crashfs.OpSyncFS })
		gate.Open()
		var mu sync.Mutex
		whole := map[string]int{}
		fsys := crashfs.NewErrors(mem, crashfs.FirstOf(gate.Inject, func(op crashfs.Op) error {
			if op.Kind == crashfs.OpSyncFS {
				mu.Lock()
				defer mu.Unlock()
				whole[op.Path]++
			}
			return nil
		}))
		s := NewSyncScheduler(SyncConfig{FS: fsys, Dir: "/data", WholeFrom: 2})
		cfg := testConfig(fsys)
		cfg.Syncer = s
		logs := map[string]*Log{}
		for _, disk := range []string{"/data/home", "/data/topics/some", "/data/topics/own"} {
			for i := range 4 {
				dir := fmt.Sprint(disk, "/", i)
				logs[dir] = openOS(t, dir, cfg)
			}
		}
		clear(whole)
		gate.Shut()
		var wg sync.WaitGroup
		for _, l := range logs {
			last, _ := l.Last()
			must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Kind: 1}})) // a term begins in the journal
		}
		for _, l := range logs {
			wg.Go(func() { must(t, l.Sync()) })
			synctest.Wait()
		}
		gate.Open()
		wg.Wait()
		for _, root := range []string{"/data", "/data/topics", "/data/topics/own"} {
			if whole[root] == 0 {
				t.Errorf("there is no shared sync of %s: %v", root, whole)
			}
		}
		durable := map[string]uint64{}
		for dir, l := range logs {
			durable[dir], _ = l.Durable()
			must(t, l.Abort())
		}
		must(t, s.Close())
		cfg.FS, cfg.Syncer = mem.Crash(crashfs.DropAll, nil), nil
		for dir, want := range durable {
			l := openOS(t, dir, cfg)
			if last, _ := l.Last(); last < want || want == 0 {
				t.Errorf("%s ends with entry %d, %d was durable", dir, last, want)
			}
			must(t, l.Close())
		}
	})
}

// TestRoomOfOtherDisks: a log stops where its own disk is full, and no other one does.
func TestRoomOfOtherDisks(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	must(t, mem.MkdirAll("/data/topics"))
	must(t, mem.Mount("/data/topics"))
	free := map[string]int64{"/data": 1 << 30, "/data/topics": 1 << 30}
	rooms := NewDiskReserves(mem, "/data", func(dir string) (int64, int64, error) { return 10 << 30, free[dir], nil })
	cfg := testConfig(mem)
	cfg.Reserve = rooms
	for _, dir := range []string{"/data/home", "/data/topics/0"} {
		l := openOS(t, dir, cfg)
		home, err := rooms.On(dir)
		must(t, err)
		if l.Reserve() != home {
			t.Errorf("%s has the room of another disk", dir)
		}
		for full := range free {
			free[full] = 0
			rooms.Renew()
			err := l.Reserve().Short()
			if own := strings.HasPrefix(dir, "/data/topics") == (full == "/data/topics"); own != (err != nil) {
				t.Errorf("%s with %s full: %v", dir, full, err)
			}
			free[full] = 1 << 30
		}
		rooms.Renew()
		must(t, l.Close())
	}
	if n := len(rooms.All()); n != 2 {
		t.Errorf("there are %d disks", n)
	}
	free["/data/topics"] = 0
	rooms.Renew()
	l := openOS(t, "/data/topics/0", cfg)
	if err := l.AppendLeader([]Entry{{Index: 1, Term: 1, Data: testBatch(t, 1, 0, "v")}}); err == nil {
		t.Error("a full disk takes records")
	}
	must(t, l.Abort())
}

// TestDiskThatIsNotFound: without it nobody knows who syncs the log.
func TestDiskThatIsNotFound(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	fsys := crashfs.NewErrors(mem, crashfs.Fail(crashfs.OpStat, 1, syscall.EIO))
	cfg := testConfig(fsys)
	cfg.Syncer = NewSyncScheduler(SyncConfig{FS: fsys, Dir: "/"})
	if _, err := Open(t.Context(), testDir, cfg); err == nil {
		t.Error("the log is opened")
	}
	must(t, openOS(t, testDir, cfg).Close())
}
