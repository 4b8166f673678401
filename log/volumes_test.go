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

// TestLogsOnOtherDisks: logs of a node share a write-ahead log only on their own disk,
// and what was synced is there after a loss of power.
func TestLogsOnOtherDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		must(t, mem.MkdirAll("/data/topics"))
		must(t, mem.Mount("/data/topics"))
		must(t, mem.MkdirAll("/data/topics/own"))
		must(t, mem.Mount("/data/topics/own"))
		s := NewSyncScheduler(SyncConfig{FS: mem, Dir: "/data", WALBytes: 1 << 20})
		cfg := testConfig(mem)
		cfg.Syncer = s
		must(t, mem.MkdirAll("/data/topics/alone/0"))
		must(t, mem.Mount("/data/topics/alone/0"))
		logs := map[string]*Log{}
		for _, disk := range []string{"/data/home", "/data/topics/some", "/data/topics/own", "/data/topics/alone"} {
			for i := range 4 {
				dir := fmt.Sprint(disk, "/", i)
				logs[dir] = openOS(t, dir, cfg)
			}
		}
		var wg sync.WaitGroup
		for _, l := range logs {
			wg.Go(func() { appendEach(t, l, 2*joinAfter, 10) })
		}
		wg.Wait()
		for root, want := range map[string]int{"/data": 1, "/data/topics": 1, "/data/topics/own": 1, "/data/topics/some": 0, "/data/topics/alone/0": 0} {
			if files := walFiles(t, mem, root); len(files) != want {
				t.Errorf("%s has the write-ahead logs %v, expected %d", root, files, want)
			}
		}
		durable := map[string]uint64{}
		for dir, l := range logs {
			durable[dir], _ = l.Durable()
			must(t, l.Abort())
		}
		if s.Close() == nil {
			t.Error("the write-ahead logs are removed although logs need them")
		}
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
