package log

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// appendOne appends a batch of about that many bytes, and does not sync it.
func appendOne(t *testing.T, l *Log, size int) {
	t.Helper()
	last, _ := l.Last()
	must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Data: testBatch(t, 1, 0, strings.Repeat("v", size))}}))
}

// appendEach appends and syncs batches one by one.
func appendEach(t *testing.T, l *Log, batches, size int) {
	t.Helper()
	for range batches {
		appendOne(t, l, size)
		must(t, l.Sync())
	}
}

func walFiles(t *testing.T, fsys vfs.FS, dir string) []string {
	t.Helper()
	names, err := fsys.List(dir)
	must(t, err)
	return slices.DeleteFunc(names, func(name string) bool { return !isWALFile(name) })
}

// walRig is logs in /data/0, /data/1 … that have joined the write-ahead log in /.
type walRig struct {
	t    *testing.T
	mem  *crashfs.Mem
	fsys *crashfs.Errors
	gate *crashfs.Gate // holds syncs whose path has the text in held
	s    *SyncScheduler
	logs []*Log

	reserve *DiskReserve // nil: the disk has no limit

	held, failing atomic.Value // string; failing is like held, for writes and syncs that fail

	before atomic.Pointer[func(crashfs.Op)] // if set, it is called before each call on the file system
}

func withWAL(t *testing.T, logs int, walBytes int64, test func(t *testing.T, r *walRig)) {
	withWALConfig(t, logs, SyncConfig{WALBytes: walBytes}, nil, test)
}

func withWALConfig(t *testing.T, logs int, cfg SyncConfig, reserve *DiskReserve, test func(t *testing.T, r *walRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &walRig{t: t, mem: crashfs.NewMem(crashfs.MemOptions{SectorBytes: 64}), reserve: reserve}
		has := func(op crashfs.Op, text *atomic.Value) bool {
			s, _ := text.Load().(string)
			return s != "" && strings.Contains(op.Path, s)
		}
		r.gate = crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && has(op, &r.held) })
		r.fsys = crashfs.NewErrors(r.mem, crashfs.FirstOf(r.gate.Inject, func(op crashfs.Op) error {
			if before := r.before.Load(); before != nil {
				(*before)(op)
			}
			if op.Kind == crashfs.OpSync && has(op, &r.failing) {
				return syscall.EIO
			}
			return nil
		}))
		cfg.FS = r.fsys
		cfg.Dir = "/"
		r.s = NewSyncScheduler(cfg)
		for i := range logs {
			r.logs = append(r.logs, r.open(i))
			appendEach(t, r.logs[i], joinAfter+1, 10)
		}
		test(t, r)
		for _, l := range r.logs {
			_ = l.Abort() // the test may have closed it
		}
		_ = r.s.Close() // it says that these were aborted
	})
}

func (r *walRig) open(i int) *Log {
	return openOS(r.t, fmt.Sprint("/data/", i), Config{FS: r.fsys, Syncer: r.s, Reserve: r.reserve})
}

// checkPowerLoss checks that a loss of power now would keep all that the logs call durable.
func (r *walRig) checkPowerLoss() {
	r.t.Helper()
	after := r.mem.CrashClone(crashfs.DropAll, nil)
	for _, l := range r.logs {
		_, end := l.Durable()
		found := openOS(r.t, l.dir, Config{FS: after})
		if found.EndOffset() < end || !bytes.Equal(readAll(r.t, found, 0, end), readAll(r.t, l, 0, end)) {
			r.t.Errorf("%s ends at offset %d or has other records; it was durable up to %d", l.dir, found.EndOffset(), end)
		}
		must(r.t, found.Close())
	}
}

func TestRarelyWrittenLogDoesNotJoin(t *testing.T) {
	withWAL(t, 0, 1<<20, func(t *testing.T, r *walRig) {
		l := r.open(0)
		r.logs = append(r.logs, l)
		for range 2 * joinAfter {
			appendEach(t, l, 1, 10)
			time.Sleep(checkpointAfter + time.Second)
		}
		if l.member.Load() != nil {
			t.Error("the log has joined, although no two writes would share a checkpoint")
		}
		appendEach(t, l, joinAfter, 10)
		if l.member.Load() == nil {
			t.Error("the log has not joined after it became busy")
		}
	})
}

func TestSmallWritesShareOneSync(t *testing.T) {
	withWAL(t, 20, 1<<20, func(t *testing.T, r *walRig) {
		before := r.fsys.Count(crashfs.OpSync)
		r.held.Store("/")
		var wg sync.WaitGroup
		for i, l := range r.logs {
			if last, _ := l.Last(); i%2 == 0 {
				must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Kind: 1}}))
			} else {
				appendOne(t, l, 100)
			}
			wg.Go(func() { must(t, l.Sync()) })
			synctest.Wait()
			if n := r.fsys.Count(crashfs.OpSync) - before; n != 1 {
				t.Fatalf("%d syncs have begun; the first writer must not wait, and the others must", n)
			}
		}
		r.gate.Open()
		wg.Wait()
		if n := r.fsys.Count(crashfs.OpSync) - before; n != 2 {
			t.Errorf("%d syncs for 20 logs", n)
		}
		r.checkPowerLoss()
	})
}

func TestLargeWritesAreWrittenOnce(t *testing.T) {
	withWAL(t, 1, 1<<20, func(t *testing.T, r *walRig) {
		r.held.Store(walPrefix) // a sync of it would never end
		appendEach(t, r.logs[0], 2, smallSyncBytes)
		r.gate.Open()
		appendEach(t, r.logs[0], 2, 10)
		r.checkPowerLoss()
	})
}

func TestWALIsUsedAgainAndRemoved(t *testing.T) {
	withWAL(t, 3, 2000, func(t *testing.T, r *walRig) {
		for i := range 100 {
			appendEach(t, r.logs[i%3], 1, 100)
			synctest.Wait()
			r.checkPowerLoss()
		}
		if files := walFiles(t, r.mem, "/"); len(files) != 2 {
			t.Errorf("while it is used: %v", files)
		}
		time.Sleep(3 * checkpointAfter)
		if files := walFiles(t, r.mem, "/"); len(files) != 0 {
			t.Errorf("when it is idle: %v", files)
		}
		r.checkPowerLoss()
		for _, l := range r.logs {
			appendEach(t, l, 1, 100)
			must(t, l.Close())
		}
		must(t, r.s.Close())
		if logs, err := ReplayWAL(t.Context(), r.mem.CrashClone(crashfs.DropAll, nil), "/", "data"); logs != 0 || err != nil || len(walFiles(t, r.mem, "/")) != 0 {
			t.Errorf("after a clean stop %d logs need it, and it has %v: %v", logs, walFiles(t, r.mem, "/"), err)
		}
	})
}

// A checkpoint that hangs in one file stops no other log, and the write-ahead log does not grow.
func TestCheckpointThatHangs(t *testing.T) {
	withWAL(t, 2, 2000, func(t *testing.T, r *walRig) {
		r.held.Store("/data/0/")
		appendEach(t, r.logs[1], 100, 100)
		if files := walFiles(t, r.mem, "/"); len(files) != 2 {
			t.Errorf("it has %v", files)
		}
		r.checkPowerLoss()
		r.gate.Open()
	})
}

// fill writes so many bytes to the logs in turn, in small writes, and returns how often their segments were synced.
func (r *walRig) fill(bytes int) int64 {
	const writeBytes = 30_000
	var syncs atomic.Int64
	count := func(op crashfs.Op) {
		if op.Kind == crashfs.OpSync && strings.HasSuffix(op.Path, logSuffix) {
			syncs.Add(1)
		}
	}
	r.before.Store(&count)
	for i := range bytes / writeBytes {
		appendEach(r.t, r.logs[i%len(r.logs)], 1, writeBytes)
		synctest.Wait()
	}
	return syncs.Load()
}

func TestWALGrowsWithItsLogsIfItMay(t *testing.T) {
	const logs = 4
	smallDisk := NewDiskReserve(func() (total, free int64, err error) { return 20 << 20, 10 << 20, nil })
	for name, c := range map[string]struct {
		grows           bool
		reserve         *DiskReserve
		wantCheckpoints bool
	}{
		"it may":            {grows: true},
		"its size is set":   {wantCheckpoints: true},
		"the disk is small": {grows: true, reserve: smallDisk, wantCheckpoints: true},
	} {
		t.Run(name, func(t *testing.T) {
			withWALConfig(t, logs, SyncConfig{WALBytes: 200_000, WALGrows: c.grows}, c.reserve, func(t *testing.T, r *walRig) {
				if syncs := r.fill((logs - 1) * walBytesPerLog); (syncs > 0) != c.wantCheckpoints {
					t.Errorf("the segments were synced %d times", syncs)
				}
				r.checkPowerLoss()
			})
		})
	}
}

func TestLargeWALIsReplayedInPasses(t *testing.T) {
	withWAL(t, 5, 1<<20, func(t *testing.T, r *walRig) {
		r.fill(600_000)
		after := r.mem.CrashClone(crashfs.DropAll, nil)
		var found walSearch
		must(t, found.search(t.Context(), after, "/", walDepth, mayHaveLogs))
		must(t, replayInPasses(after, found.logs, 250_000))
		for _, path := range found.files {
			must(t, after.Remove(path)) // otherwise Open would replay what is missing
		}
		for _, l := range r.logs {
			replayed := openOS(t, l.dir, Config{FS: after})
			if !bytes.Equal(readAll(t, replayed, 0, replayed.EndOffset()), readAll(t, l, 0, l.EndOffset())) {
				t.Errorf("%s ends at offset %d or has other records", l.dir, replayed.EndOffset())
			}
			must(t, replayed.Close())
		}
	})
}

func TestGrownWALIsOverrunWhileACheckpointHangs(t *testing.T) {
	withWALConfig(t, 2, SyncConfig{WALBytes: 200_000, WALGrows: true}, nil, func(t *testing.T, r *walRig) {
		r.held.Store("/data/0/")
		all := r.logs
		r.logs = all[1:]
		r.fill(2*walBytesPerLog + 100_000) // the first file is full, and its checkpoint waits for log 0
		if syncs := r.fill(walBytesPerLog * 3 / 2); syncs > 0 {
			t.Errorf("the segment was synced %d times during the overrun", syncs)
		}
		if syncs := r.fill(walBytesPerLog); syncs == 0 {
			t.Error("the file grows without a limit")
		}
		r.logs = all
		r.checkPowerLoss()
		r.gate.Open()
	})
}

// After a failed sync the pages of a file may never reach the disk. Its records stay in the
// write-ahead log until the log is opened again, and the other logs go on.
func TestCheckpointThatFails(t *testing.T) {
	withWAL(t, 2, 4000, func(t *testing.T, r *walRig) {
		appendEach(t, r.logs[0], 10, 100)
		must(t, r.logs[0].WriteMark())
		r.failing.Store("/data/0/")
		for range 200 {
			appendEach(t, r.logs[1], 1, 100)
			synctest.Wait()
		}
		if files := walFiles(t, r.mem, "/"); r.logs[0].Failed() == nil || len(files) != 3 {
			t.Fatalf("the log says %v, and the write-ahead log has %v", r.logs[0].Failed(), files)
		}
		r.checkPowerLoss()
		if _, err := Open(t.Context(), "/data/0", Config{FS: r.fsys, Syncer: r.s}); !errors.Is(err, syscall.EIO) {
			t.Fatalf("open while it fails: %v", err)
		}
		r.failing.Store("")
		must(t, r.logs[0].Abort())
		r.logs[0] = r.open(0)
		time.Sleep(3 * checkpointAfter)
		if files := walFiles(t, r.mem, "/"); len(files) != 0 {
			t.Errorf("in the end it has %v", files)
		}
		r.checkPowerLoss()
	})
}

func TestLogsGoOnIfTheWALFails(t *testing.T) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		appendEach(t, r.logs[0], 3, 100)
		r.failing.Store("/" + walPrefix)
		for range 3 {
			appendEach(t, r.logs[1], 3, 100)
			r.checkPowerLoss()
			time.Sleep(walPause)
		}
		r.failing.Store("")
		r.held.Store("/data/") // so they must use it again
		appendEach(t, r.logs[1], 3, 100)
		r.checkPowerLoss()
		r.gate.Open()
	})
}

// Records are not replayed over what has taken their place.
func TestOldRecordsAreNotReplayed(t *testing.T) {
	for name, change := range map[string]func(t *testing.T, r *walRig){
		"truncated": func(t *testing.T, r *walRig) { must(t, r.logs[0].Truncate(2)) },
		"removed with the write-ahead log": func(t *testing.T, r *walRig) {
			w := r.logs[0].member.Load().wal
			must(t, errors.Join(r.logs[0].Abort(), r.mem.RemoveAll("/data/0"), r.mem.Remove(w.current.Name()), r.mem.Remove(w.witnessOf(w.current))))
			r.logs[0] = r.open(0)
		},
		"removed and made again": func(t *testing.T, r *walRig) {
			must(t, errors.Join(r.logs[0].Abort(), r.mem.RemoveAll("/data/0")))
			r.logs[0] = r.open(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWAL(t, 1, 1<<20, func(t *testing.T, r *walRig) {
				appendEach(t, r.logs[0], 10, 100)
				change(t, r)
				appendEach(t, r.logs[0], 1, 2*smallSyncBytes)
				appendEach(t, r.logs[0], 10, 33)
				r.checkPowerLoss()
			})
		})
	}
}

// A log that cannot be replayed keeps the write-ahead log, and does not stop the others.
func TestReplayThatFails(t *testing.T) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		after := r.mem.CrashClone(crashfs.DropAll, nil)
		failing := crashfs.NewErrors(after, func(op crashfs.Op) error {
			if op.Kind == crashfs.OpSync && path.Dir(op.Path) == "/data/0" {
				return syscall.EIO
			}
			return nil
		})
		if logs, err := ReplayWAL(t.Context(), failing, "/", "data"); logs != 2 || !errors.Is(err, syscall.EIO) {
			t.Fatalf("%d logs: %v", logs, err)
		}
		if report, err := Verify(t.Context(), after, "/data/0", VerifyOptions{}); err != nil || !strings.Contains(fmt.Sprint(report.LeftOvers), "write-ahead log") {
			t.Errorf("verify says %v: %v", report.LeftOvers, err)
		}
		if logs, err := ReplayWAL(t.Context(), after, "/", "data"); logs != 1 || err != nil || len(walFiles(t, after, "/")) != 0 {
			t.Fatalf("the second time %d logs: %v", logs, err)
		}
		mem := r.mem
		r.mem = after
		r.checkPowerLoss()
		r.mem = mem
	})
}

// testdata/crashed is what a loss of power left of two logs: most of their entries are only in
// the write-ahead log. Every later version must read it.
func TestStoredCrash(t *testing.T) {
	root := t.TempDir()
	must(t, os.CopyFS(root, os.DirFS("testdata/crashed")))
	first := openOS(t, root+"/data/0", Config{}) // replays its own records
	if logs, err := ReplayWAL(t.Context(), vfs.OS, root, "data"); logs != 1 || err != nil {
		t.Fatalf("%d logs: %v", logs, err)
	}
	for _, l := range []*Log{first, openOS(t, root+"/data/1", Config{})} {
		e, err := l.Entry(9)
		if last, _ := l.Last(); last != 10 || l.EndOffset() != 9 || err != nil || string(e.Data) != "state" {
			t.Errorf("%s ends with entry %d at offset %d, and entry 9 has %q: %v", l.dir, last, l.EndOffset(), e.Data, err)
		}
		must(t, errors.Join(l.Scrub(t.Context(), nil), l.Close()))
	}
}

// Earlier releases wrote zeros ahead of the last batch, and a crash left them there.
func TestZerosOfEarlierReleases(t *testing.T) {
	for says, tail := range map[string]string{"zeros follow the last batch": "\x00", "torn tail": "stray"} {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		l := openOS(t, testDir, Config{FS: mem})
		appendEach(t, l, 10, 300)
		want := readAll(t, l, 0, 10)
		_, err := l.active().file.WriteAt([]byte(tail), 100<<10)
		must(t, errors.Join(err, l.Abort()))

		r, err := Verify(t.Context(), mem, testDir, VerifyOptions{Records: true})
		if err != nil || !r.OK() || r.EndOffset != 10 || !strings.Contains(fmt.Sprint(r.LeftOvers), says) {
			t.Errorf("verify: %+v, %v", r, err)
		}
		var logged strings.Builder
		l = openOS(t, testDir, Config{FS: mem, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		if size, _ := l.active().file.Size(); !bytes.Equal(readAll(t, l, 0, l.EndOffset()), want) || size != int64(len(want)) {
			t.Errorf("%s: the file has %d bytes, or other batches", says, size)
		}
		if strings.Contains(logged.String(), "torn tail") != (tail == "stray") {
			t.Errorf("logged: %q", logged.String())
		}

		// Zeros in the place of what the mark calls synced are damage.
		e, err := l.Entry(10)
		must(t, err)
		_, err = l.active().file.WriteAt(make([]byte, e.Bytes), e.Position)
		must(t, errors.Join(err, l.Abort()))
		if _, err := Open(t.Context(), testDir, Config{FS: mem}); !errors.As(err, new(*CorruptionError)) {
			t.Errorf("open: %v", err)
		}
	}
}

func FuzzWAL(f *testing.F) {
	rec := walRecord{member: 1, segment: walJournal, pos: 64, data: []byte("data")}
	f.Add(rec.append(rec.append(nil)), []byte("tail"))
	f.Fuzz(func(t *testing.T, records, tail []byte) {
		read := func(file []byte, each func(walRecord)) (intact bool) {
			r := walReader{file: bytes.NewReader(file), size: int64(len(file)), each: each}
			return r.read() == nil && r.flaw == walFlaw{}
		}
		read(tail, func(walRecord) {})
		_, _ = parseWitness(string(tail))
		_, _ = parseMarker(string(tail))

		file := append(make([]byte, walHeaderBytes+walBlockBytes), records...)
		putWALHeader(file, 7)
		sealWALBlock(file[walHeaderBytes:], 7)
		file = append(file, tail...)
		var again []byte
		intact := read(file, func(r walRecord) { again = r.append(again) })
		if intact && !bytes.HasPrefix(again, records) {
			t.Errorf("%x is read as %x", records, again)
		}
		putWALHeader(file, rand.Uint64())
		if !read(file, func(walRecord) { t.Error("a record of the file's earlier use is read") }) {
			t.Error("the file's earlier use is taken for damage")
		}
	})
}
