package log

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/vfs"
)

// TestEveryCallFails lets each call on the file system that a scripted run
// makes fail once, in each way that it can: nothing is reported durable that is
// not, what was durable stays readable, and opening the log again makes all
// good.
func TestEveryCallFails(t *testing.T) {
	ways := []error{syscall.EIO, syscall.ENOSPC, &crashfs.ShortWrite{N: 37, Err: syscall.ENOSPC}}
	for seed := range uint64(4) {
		for i, way := range ways {
			for call := 1; ; call += longtest.Size(t, 17, 1, 1) {
				w := newWorld(t, seed)
				w.failIn, w.failWith = call, way
				if !w.runFailing(50) {
					if call < 100 {
						t.Fatalf("only %d calls were made", call)
					}
					break
				}
				if i > 0 { // the same calls, not each of them
					call += int(seed) + 1
				}
			}
		}
	}
}

// runFailing runs a script of so many steps with an armed failure; it reports
// whether the failure came up.
func (w *world) runFailing(steps int) bool {
	w.tryOpen()
	for range steps {
		if w.failed {
			break
		}
		if w.keyed != nil {
			w.stepKeyed()
		} else {
			w.step()
		}
	}
	if !w.failed {
		w.check("close", w.l.Close())
		return false
	}
	w.checkFailed()
	_ = w.l.Abort()
	w.failed = false
	w.open()
	// What recovery calls durable is, even if an earlier sync failed.
	w.say("power loss")
	_ = w.l.Abort()
	w.mem = w.mem.Crash(crashfs.DropAll, nil)
	w.open()
	for range 5 {
		w.step()
	}
	w.check("close", w.l.Close())
	return true
}

// tryOpen opens the log, again if the first time fails.
func (w *world) tryOpen() {
	w.newFS()
	w.isOpening = true
	l, err := Open(context.Background(), testDir, w.cfg)
	w.isOpening = false
	if !w.check("open", err) {
		if !errors.Is(err, w.failWith) && !errors.Is(err, errors.Unwrap(w.failWith)) {
			w.fatal("open failed with %v", err)
		}
		if l, err = Open(context.Background(), testDir, w.cfg); err != nil {
			w.fatal("open after %v: %v", w.failWith, err)
		}
	}
	w.l = l
}

// mustHaveFailed checks that a write or sync that failed ended the log. What
// fails while it is opened is returned by Open. Without the write-ahead log it goes on.
func (w *world) mustHaveFailed() {
	if name := path.Base(w.failedOp.Path); w.harmless || IsWALName(name) || w.joining || strings.HasPrefix(name, markerPrefix) || w.failedOp.Path == "/" {
		return
	}
	if kind := w.failedOp.Kind; w.l.Failed() == nil && !w.opening && (kind == crashfs.OpWrite || kind == crashfs.OpSync || kind == crashfs.OpSyncDir) {
		w.fatal("a failed %v of %s goes unnoticed", kind, w.failedOp.Path)
	}
}

// checkFailed checks what a failed log still does.
func (w *world) checkFailed() {
	w.mustHaveFailed()
	err := w.l.Failed()
	if err == nil {
		return // a read failed, or what matters to nobody, or Open
	}
	var failed *FailedError
	if !errors.As(err, &failed) || !errors.Is(err, w.failWith) {
		w.fatal("failed with %v", err)
	}
	durable, offset := w.l.Durable()
	last, term := w.l.Last()
	if last > durable {
		if err := w.l.Sync(); !errors.As(err, &failed) {
			w.fatal("sync of a failed log: %v", err)
		}
	}
	if err := w.l.AppendLeader([]Entry{{Index: last + 1, Term: term, Kind: 1}}); !errors.As(err, &failed) {
		w.fatal("append to a failed log: %v", err)
	}
	for i := w.l.First(); i <= durable; i++ {
		w.compareEntry(i)
	}
	if start := w.l.StartOffset(); w.keyed != nil {
		w.readRecords(start)
	} else if start < offset {
		readAll(w.t, w.l, start, offset)
	}
}

// TestFileSystemIsShutDownAtEveryCall: whatever logs do when their file system gives up,
// what they called durable is there when that is mounted again.
func TestFileSystemIsShutDownAtEveryCall(t *testing.T) {
	for call := int64(1); ; call += longtest.Size[int64](t, 5, 1, 1) {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		must(t, mem.MkdirAll("/data"))
		must(t, mem.SyncDir("/"))
		var down atomic.Bool
		fsys := crashfs.NewErrors(mem, func(op crashfs.Op) error {
			if op.Seq == call {
				mem.ShutDown("/")
				down.Store(true)
			}
			return nil
		})
		var durable []uint64
		synctest.Test(t, func(t *testing.T) { durable = writeSideBySide(t, fsys, 3) })
		after := mem.Crash(crashfs.DropAll, nil)
		for i, want := range durable {
			l := openOS(t, fmt.Sprint("/data/", i), testConfig(after))
			if last, _ := l.Last(); last < want {
				t.Errorf("call %d: log %d ends with entry %d, %d was durable", call, i, last, want)
			}
			must(t, l.Close())
		}
		if !down.Load() {
			if call < 50 || durable[0] != sideBySide {
				t.Errorf("%d calls were made, and %d entries written", call, durable)
			}
			return
		}
	}
}

// sideBySide is how many entries writeSideBySide appends.
const sideBySide = 12

// writeSideBySide has several logs share their syncs, until one fails, and returns the
// newest entry of each that was called durable.
func writeSideBySide(t *testing.T, fsys vfs.FS, count int) []uint64 {
	cfg := testConfig(fsys)
	s := NewSyncScheduler(SyncConfig{FS: fsys, Dir: "/", WALBytes: 1000})
	cfg.Syncer = s
	cfg.Founding = []Entry{{Index: 1, Term: 1, Kind: 1}}
	durable := make([]uint64, count)
	var logs []*Log
	for i := range count {
		l, err := Open(t.Context(), fmt.Sprint("/data/", i), cfg)
		if err != nil {
			break
		}
		durable[i] = 1
		logs = append(logs, l)
	}
	for index := uint64(2); index <= sideBySide; index++ {
		var wg sync.WaitGroup
		for i, l := range logs {
			wg.Go(func() {
				err := l.AppendLeader([]Entry{{Index: index, Term: 1 + index/6, Data: testBatch(t, 5, 0, string(make([]byte, 80)))}})
				if err == nil && l.Sync() == nil {
					durable[i] = index
				}
			})
		}
		wg.Wait()
	}
	for _, l := range logs {
		_ = l.Close() // its error is one of those above, or nobody was told of anything
	}
	_ = s.Close() // the same
	return durable
}

// TestCleanStopBeforeALossOfPower: the mark of a clean stop has a durable name. Without it
// damage in the last segment would pass for a torn tail, and be cut.
func TestCleanStopBeforeALossOfPower(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	l := openTest(t, mem)
	must(t, l.AppendLeader([]Entry{{Index: 1, Term: 1, Data: testBatch(t, 5, 0, "value")}}))
	must(t, l.Close())
	mem = mem.Crash(crashfs.DropAll, nil)
	f, err := mem.Open(testDir + "/" + markName)
	must(t, err)
	if m, ok, _, err := readMark(f); !ok || err != nil || !m.clean {
		t.Errorf("the mark is %+v: %v", m, err)
	}
}

// TestEverySyncOfAnImportFails lets each sync of an import fail once: what the
// next import finds in the files and keeps is on disk when it is done.
func TestEverySyncOfAnImportFails(t *testing.T) {
	from := openTest(t, crashfs.NewMem(crashfs.MemOptions{}))
	fill(t, from, 20, 400)
	must(t, from.Sync())
	last, _ := from.Last()
	x, err := from.Export(last)
	must(t, err)
	want := readAll(t, from, 0, x.EndOffset)
	for seed := range uint64(10) {
		for n, failed := int64(1), true; failed; n++ {
			mem := crashfs.NewMem(crashfs.MemOptions{SectorBytes: 64, Seed: seed})
			err := importFrom(t, from, x, crashfs.NewErrors(mem, crashfs.Fail(crashfs.OpSync, n, syscall.EIO)))
			if failed = err != nil; failed {
				if !errors.Is(err, syscall.EIO) {
					t.Fatal(err)
				}
				must(t, importFrom(t, from, x, mem))
			}
			l, err := Open(t.Context(), testDir, testConfig(mem.Crash(crashfs.DropAll, nil)))
			if err != nil {
				t.Fatalf("seed %d, sync %d: %v", seed, n, err)
			}
			if err := l.Scrub(t.Context(), nil); err != nil {
				t.Fatalf("seed %d, sync %d: %v", seed, n, err)
			}
			if !bytes.Equal(readAll(t, l, 0, x.EndOffset), want) {
				t.Fatalf("seed %d, sync %d: other batches are read", seed, n)
			}
			must(t, l.Close())
		}
	}
	must(t, from.Close())
}

// importFrom copies a log into fsys as far as it comes.
func importFrom(t *testing.T, l *Log, x Export, fsys vfs.FS) error {
	im, err := NewImport(testDir, testConfig(fsys), x)
	if err != nil {
		return err
	}
	defer im.Close()
	for !im.Complete() {
		for part := range im.Missing(1000) {
			r, err := l.FileRange(part)
			must(t, err)
			if err := im.Write(part, readRange(t, r)); err != nil {
				return err
			}
		}
	}
	return im.Finish()
}

// TestFullDisk fills a disk, sees the log fail and the reads go on, and opens
// it again with room.
func TestFullDisk(t *testing.T) {
	disk := crashfs.NewDiskBudget(40 << 10)
	fsys := crashfs.NewErrors(crashfs.NewMem(crashfs.MemOptions{}), disk.Inject)
	l := openTest(t, fsys)
	var err error
	var n uint64
	for err == nil {
		n++
		if err = l.AppendLeader([]Entry{{Index: n, Term: 1, Data: testBatch(t, 5, 0, "value")}}); err == nil {
			err = l.Sync()
		}
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("failed with %v", err)
	}
	durable, end := l.Durable()
	if got := readAll(t, l, 0, end); len(got) == 0 || durable < n-1 {
		t.Fatalf("%d bytes, %d durable", len(got), durable)
	}
	must(t, l.Abort())
	disk.Add(40 << 10)
	l = openTest(t, fsys)
	if last, _ := l.Last(); last < durable {
		t.Fatalf("last is %d, durable was %d", last, durable)
	}
	last, _ := l.Last()
	must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Data: testBatch(t, 5, 0, "value")}}))
	must(t, l.Close())
}

// TestHangingSyncBlocksNoReader shows that a hanging sync blocks neither readers nor
// appends of batches.
func TestHangingSyncBlocksNoReader(t *testing.T) {
	gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync })
	gate.Open()
	l := openTest(t, crashfs.NewErrors(crashfs.NewMem(crashfs.MemOptions{}), gate.Inject))
	add := func(n uint64) {
		must(t, l.AppendLeader([]Entry{{Index: n, Term: 1, Data: testBatch(t, 1, 0, "v")}}))
	}
	add(1)
	gate.Shut()
	done := make(chan error)
	go func() { done <- l.Sync() }()
	must(t, gate.WaitHeld(t.Context(), 1))
	add(2)
	if got := readAll(t, l, 0, 2); len(got) == 0 {
		t.Fatal("nothing is read")
	}
	if index, _ := l.Durable(); index != 0 {
		t.Fatalf("entry %d is durable", index)
	}
	gate.Open()
	must(t, <-done)
	if index, _ := l.Durable(); index != 1 {
		t.Fatalf("entry %d is durable, 1 was synced", index)
	}
	must(t, l.Close())
}

// TestErrorsNameTheirCause holds the texts of errors to what is documented.
func TestErrorsNameTheirCause(t *testing.T) {
	err := error(&CorruptionError{File: "/d/1.log", Pos: 61, Offset: 7, Cause: errors.New("wrong CRC")})
	if got := err.Error(); got != "corrupt /d/1.log at byte 61 (offset 7): wrong CRC" {
		t.Errorf("got %q", got)
	}
	err = &CorruptionError{File: "/d/journal", Pos: -1, Offset: -1, Cause: fs.ErrNotExist}
	if !errors.Is(err, fs.ErrNotExist) || err.Error() != "corrupt /d/journal: file does not exist" {
		t.Errorf("got %q", err)
	}
	err = fmt.Errorf("append: %w", &FailedError{Cause: syscall.ENOSPC})
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %q", err)
	}
}
