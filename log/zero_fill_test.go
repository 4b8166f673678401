package log

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// fillingConfig is for logs that may write zeros. Each sync seems to take that long.
func fillingConfig(fsys vfs.FS, syncTakes time.Duration) Config {
	var calls atomic.Int64
	now := func() time.Time { return time.Unix(0, 0).Add(time.Duration(calls.Add(1)) * syncTakes) }
	return Config{FS: fsys, Syncer: NewSyncScheduler(SyncConfig{FS: fsys, Dir: "/", WholeFrom: -1, ZeroFill: true, Now: now})}
}

// appendOne appends a batch of about that many bytes, and does not sync it.
func appendOne(t *testing.T, l *Log, size int) {
	t.Helper()
	last, _ := l.Last()
	must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Data: testBatch(t, 1, 0, strings.Repeat("v", size))}}))
}

// appendEach appends and syncs batches one by one. It returns how often the file grew.
func appendEach(t *testing.T, l *Log, batches, size int) (grew int) {
	t.Helper()
	for range batches {
		before := activeFileBytes(t, l)
		appendOne(t, l, size)
		must(t, l.Sync())
		if activeFileBytes(t, l) > before {
			grew++
		}
	}
	return grew
}

func activeFileBytes(t *testing.T, l *Log) int64 {
	t.Helper()
	n, err := l.active().file.Size()
	must(t, err)
	return n
}

func zerosOf(t *testing.T, l *Log) int64 {
	t.Helper()
	return activeFileBytes(t, l) - l.active().size
}

// copyingFS is a file system that writes each change to new blocks.
type copyingFS struct{ vfs.FS }

func (c copyingFS) Volume(name string) (vfs.Volume, error) {
	v, err := c.FS.Volume(name)
	v.InPlace = false
	return v, err
}

func TestZerosOnlyWhereTheyPay(t *testing.T) {
	const quick, slow = 500 * time.Microsecond, 10 * time.Millisecond
	for _, c := range []struct {
		name   string
		size   int
		takes  time.Duration
		change func(*Config)
		filled bool
	}{
		{name: "small batches", size: 300, takes: quick, filled: true},
		{name: "small batches on a slow disk", size: 300, takes: slow, filled: true},
		{name: "medium batches", size: 100 << 10, takes: quick, filled: true},
		{name: "medium batches on a slow disk", size: 100 << 10, takes: slow},
		{name: "large batches", size: 200 << 10, takes: quick},
		{name: "turned off", size: 300, takes: quick, change: func(c *Config) {
			c.Syncer = NewSyncScheduler(SyncConfig{FS: c.FS, Dir: "/"})
		}},
		{name: "copy on write", size: 300, takes: quick, change: func(c *Config) { *c = fillingConfig(copyingFS{c.FS}, quick) }},
		{name: "little space", size: 300, takes: quick, change: func(c *Config) {
			c.Reserve = NewDiskReserve(func() (total, free int64, err error) { return 100 << 30, 150 << 20, nil })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := fillingConfig(crashfs.NewMem(crashfs.MemOptions{}), c.takes)
			if c.change != nil {
				c.change(&cfg)
			}
			l := openOS(t, testDir, cfg)
			if grew := appendEach(t, l, 64, c.size); grew != 64 || zerosOf(t, l) != 0 {
				t.Errorf("a new log grew %d times in 64 syncs, and has %d zeros", grew, zerosOf(t, l))
			}
			grew, zeros := appendEach(t, l, 100, c.size), zerosOf(t, l)
			if c.filled && (grew > 12 || zeros == 0 || zeros > 3<<19) || !c.filled && (grew != 100 || zeros != 0) {
				t.Errorf("the file grew %d times in 100 syncs, and has %d zeros", grew, zeros)
			}
			must(t, l.Close())
		})
	}
}

func TestLogsTakeTurnsWithZeros(t *testing.T) {
	cfg := fillingConfig(crashfs.NewMem(crashfs.MemOptions{}), time.Microsecond)
	a, b := openOS(t, "/data/a", cfg), openOS(t, "/data/b", cfg)
	appendEach(t, a, 64, 100)
	appendEach(t, b, 64, 100)
	appendOne(t, a, 100)
	appendOne(t, b, 100)
	if zerosOf(t, a) == 0 || zerosOf(t, b) != 0 {
		t.Errorf("before one sync, the logs wrote %d and %d zeros", zerosOf(t, a), zerosOf(t, b))
	}
	must(t, a.Sync())
	if appendOne(t, b, 100); zerosOf(t, b) == 0 {
		t.Error("the second log does not get its turn")
	}
	must(t, a.Close())
	must(t, b.Close())
}

// TestFilesAtRestHaveNoZeros: sealed segments and those of a closed log end with their last batch,
// also after a power loss. Earlier versions rely on that.
func TestFilesAtRestHaveNoZeros(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	cfg := fillingConfig(mem, time.Microsecond)
	cfg.Limits.SegmentBytes = 100 << 10
	l := openOS(t, testDir, cfg)
	for range 600 {
		if appendEach(t, l, 1, 300); activeFileBytes(t, l) > cfg.Limits.SegmentBytes {
			t.Fatalf("a segment has %d bytes", activeFileBytes(t, l))
		}
	}
	last, _ := l.Last()
	must(t, l.Truncate(last-5))
	appendEach(t, l, 1, 300)
	segments := l.Segments()
	if len(segments) != 3 || zerosOf(t, l) == 0 {
		t.Fatalf("%d segments, and %d zeros in the last", len(segments), zerosOf(t, l))
	}
	must(t, l.Close())
	after := mem.CrashClone(crashfs.DropAll, nil)
	for _, s := range segments {
		info, err := after.Stat(testDir + "/" + segmentName(s.BaseOffset, logSuffix))
		must(t, err)
		if info.Size() != s.Bytes {
			t.Errorf("segment %d has %d bytes of batches in a file of %d", s.BaseOffset, s.Bytes, info.Size())
		}
	}
}

func TestZerosAfterACrash(t *testing.T) {
	for _, c := range []struct {
		name  string
		stray bool // a later write reached the disk, and the one before it did not
		says  string
	}{{"only zeros", false, "zeros follow the last batch"}, {"bytes among them", true, "torn tail"}} {
		t.Run(c.name, func(t *testing.T) {
			mem := crashfs.NewMem(crashfs.MemOptions{})
			l := openOS(t, testDir, fillingConfig(mem, time.Microsecond))
			appendEach(t, l, 100, 300)
			want := readAll(t, l, 0, 100)
			if c.stray {
				_, err := l.active().file.WriteAt([]byte("stray"), activeFileBytes(t, l)-10)
				must(t, err)
			}
			after := mem.CrashClone(crashfs.KeepAll, nil)
			must(t, l.Abort())

			r, err := Verify(t.Context(), after, testDir, VerifyOptions{Records: true})
			must(t, err)
			if !r.OK() || r.EndOffset != 100 || !strings.Contains(fmt.Sprint(r.LeftOvers), c.says) {
				t.Errorf("verify: damage %v, end %d, left over %v", r.Damage, r.EndOffset, r.LeftOvers)
			}
			var logged strings.Builder
			l = openOS(t, testDir, Config{FS: after, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
			if got := readAll(t, l, 0, l.EndOffset()); !bytes.Equal(got, want) || zerosOf(t, l) != 0 {
				t.Errorf("%d of %d bytes are there, and %d behind them", len(got), len(want), zerosOf(t, l))
			}
			if strings.Contains(logged.String(), "torn tail") != c.stray {
				t.Errorf("logged: %q", logged.String())
			}
			must(t, l.Close())
		})
	}
}

// TestZerosHideNoDamage: zeros in the place of what the mark calls synced are damage.
func TestZerosHideNoDamage(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	l := openOS(t, testDir, fillingConfig(mem, time.Microsecond))
	appendEach(t, l, 100, 300)
	must(t, l.WriteMark())
	last, _ := l.Last()
	e, err := l.Entry(last)
	must(t, err)
	_, err = l.active().file.WriteAt(make([]byte, e.Bytes), e.Position)
	must(t, err)
	must(t, l.Abort())
	if r, err := Verify(t.Context(), mem, testDir, VerifyOptions{}); err != nil || r.OK() {
		t.Errorf("verify: %+v, %v", r, err)
	}
	if _, err := Open(t.Context(), testDir, Config{FS: mem}); !errors.As(err, new(*CorruptionError)) {
		t.Errorf("open: %v", err)
	}
}
