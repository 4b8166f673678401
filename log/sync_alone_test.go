package log

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// sharedDisk is a disk in virtual time whose logs may share syncs. Each takes a millisecond.
type sharedDisk struct {
	t       *testing.T
	fsys    *crashfs.Errors
	cfg     Config
	gate    *crashfs.Gate // holds back syncs while it is shut
	failing atomic.Bool
	logs    []*Log
	syncs   sync.WaitGroup
}

func onSharedDisk(t *testing.T, f func(t *testing.T, d *sharedDisk)) {
	synctest.Test(t, func(t *testing.T) {
		isSync := func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync || op.Kind == crashfs.OpSyncFS }
		d := &sharedDisk{t: t, gate: crashfs.NewGate(isSync)}
		d.gate.Open()
		d.fsys = crashfs.NewErrors(crashfs.NewMem(crashfs.MemOptions{}), func(op crashfs.Op) error {
			if !isSync(op) {
				return nil
			}
			err := d.gate.Inject(op)
			time.Sleep(time.Millisecond)
			if d.failing.Load() && strings.Contains(op.Path, "broken") {
				return syscall.EIO
			}
			return err
		})
		d.cfg = Config{FS: d.fsys, Syncer: NewSyncScheduler(SyncConfig{FS: d.fsys, Dir: "/", WholeFrom: 2, ZeroFill: true})}
		f(t, d)
		d.gate.Open()
		d.syncs.Wait()
		for _, l := range d.logs {
			if err := l.Close(); !d.failing.Load() {
				must(t, err)
			}
		}
	})
}

// open returns a log that has had that many syncs. From 65 on it has zeros.
func (d *sharedDisk) open(name string, syncs int) *Log {
	l := openOS(d.t, "/data/"+name, d.cfg)
	d.logs = append(d.logs, l)
	appendEach(d.t, l, syncs, 100)
	return l
}

// some returns n logs with zeros.
func (d *sharedDisk) some(n int) (logs []*Log) {
	for range n {
		logs = append(logs, d.open(fmt.Sprint(len(d.logs)), 70))
	}
	return logs
}

// sync asks for a sync, and does not wait for it.
func (d *sharedDisk) sync(l *Log) {
	d.syncs.Go(func() {
		if err := l.Sync(); err != nil {
			d.t.Error(err)
		}
	})
}

// rounds has all logs sync that many entries at the same time, again and again. It returns how many
// syncs were shared.
func (d *sharedDisk) rounds(rounds int, logs []*Log, entries int) (shared int) {
	before := d.fsys.Count(crashfs.OpSyncFS)
	for range rounds {
		for _, l := range logs {
			l.AnnounceSync()
			for range entries {
				appendOne(d.t, l, 1)
			}
		}
		for _, l := range logs {
			d.sync(l)
		}
		d.syncs.Wait()
	}
	return int(d.fsys.Count(crashfs.OpSyncFS) - before)
}

// expect checks whether a sync of the log begins at once. The gate must be shut.
func (d *sharedDisk) expect(who string, l *Log, atOnce bool) {
	d.t.Helper()
	before := d.fsys.Count(crashfs.OpSync)
	appendOne(d.t, l, 100)
	d.sync(l)
	synctest.Wait()
	if began := d.fsys.Count(crashfs.OpSync) > before; began != atOnce {
		d.t.Errorf("%s is synced at once: %v, expected %v", who, began, atOnce)
	}
}

func TestQuietDiskSyncsAtOnce(t *testing.T) {
	onSharedDisk(t, func(t *testing.T, d *sharedDisk) {
		first, second, logs := d.open("first", 1), d.open("second", 1), d.some(9)
		d.gate.Shut()
		d.expect("the first log of all", first, true)
		d.expect("a log without zeros", second, false)
		for i, l := range logs {
			d.expect(fmt.Sprint("log ", i, " with zeros"), l, i < 8) // SyncConfig.InFlight
		}
	})
}

func TestBusyDiskSharesSyncs(t *testing.T) {
	for _, c := range []struct{ logs, entries, shared int }{
		{logs: 3, entries: 1, shared: 0},
		{logs: 3, entries: 4, shared: 20},
		{logs: 8, entries: 1, shared: 20},
	} {
		onSharedDisk(t, func(t *testing.T, d *sharedDisk) {
			logs := d.some(c.logs)
			d.rounds(40, logs, c.entries)
			if shared := d.rounds(20, logs, c.entries); shared != c.shared {
				t.Errorf("%+v: %d of 20 rounds had a shared sync", c, shared)
			}
			d.rounds(50, logs[:2], 1)
			if shared := d.rounds(10, logs[:2], 1); shared != 0 {
				t.Errorf("%+v: %d syncs are still shared when the load is over", c, shared)
			}
		})
	}
}

func TestSyncAlone(t *testing.T) {
	onSharedDisk(t, func(t *testing.T, d *sharedDisk) {
		others := d.some(8)
		d.cfg.SyncAlone = true
		young, first, second := d.open("young", 1), d.open("first", 70), d.open("second", 70)
		d.rounds(40, others, 1)
		d.gate.Shut()
		d.expect("the first log of all", others[0], true)
		d.expect("an ordinary log", others[1], false)
		d.expect("a log without zeros", young, false)
		d.expect("a log with zeros", first, true)
		d.expect("a second one", second, false)
	})
}

// A log that waits for an announced sync goes on when that one is made alone.
func TestSyncAloneEndsTheWaitOfOthers(t *testing.T) {
	onSharedDisk(t, func(t *testing.T, d *sharedDisk) {
		young, old := d.open("young", 1), d.some(1)[0]
		d.gate.Shut()
		old.AnnounceSync()
		d.expect("a log without zeros", young, false)
		before := d.fsys.Count(crashfs.OpSync)
		d.expect("the one that was announced", old, true)
		if n := d.fsys.Count(crashfs.OpSync) - before; n != 2 {
			t.Errorf("%d syncs have begun, expected 2", n)
		}
	})
}

func TestFailedSyncAloneFailsOneLog(t *testing.T) {
	onSharedDisk(t, func(t *testing.T, d *sharedDisk) {
		broken, sound := d.open("broken", 70), d.open("sound", 70)
		d.failing.Store(true)
		d.gate.Shut()
		d.expect("the sound log", sound, true)
		appendOne(t, broken, 100)
		d.gate.Open()
		for range 2 { // a second sync proves nothing about what the first has lost
			if err := broken.Sync(); !errors.Is(err, syscall.EIO) {
				t.Errorf("sync: %v", err)
			}
		}
		d.syncs.Wait()
		appendEach(t, sound, 3, 100)
	})
}
