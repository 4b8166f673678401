package log

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// logOfPairs opens a log with the offsets 0 to 11, two in each segment. Those below 10 are settled.
func logOfPairs(t *testing.T, fsys vfs.FS) *Log {
	l := openTest(t, fsys)
	for offset := range 12 {
		appendKeys(t, l, nil, keyValue{"k", []byte("v")})
		if offset%2 == 1 {
			must(t, l.Roll())
		}
	}
	must(t, l.Settle(10))
	return l
}

// recordsBut returns the records of logOfPairs without those from one offset to below another.
func recordsBut(from, end int) (list []string) {
	for offset := range 12 {
		if offset < from || offset >= end {
			list = append(list, fmt.Sprintf("%d k=v", offset))
		}
	}
	return list
}

func TestEmptySegments(t *testing.T) {
	l := logOfPairs(t, crashfs.NewMem(crashfs.MemOptions{}))
	defer l.Close()
	must(t, l.EmptySegments(t.Context(), 1, 7)) // only whole segments
	wantRecords(t, l, recordsBut(2, 6)...)
	must(t, l.EmptySegments(t.Context(), 2, 12)) // only settled ones
	wantRecords(t, l, recordsBut(2, 10)...)
	segs := l.Segments()
	if len(segs) != 4 || segs[1].Bytes != 0 || segs[1].EndOffset != 10 {
		t.Fatalf("the empty segments are not one: %+v", segs)
	}
	must(t, l.EmptySegments(t.Context(), 2, 10))
	if !slices.Equal(l.Segments(), segs) {
		t.Error("an empty segment was written again")
	}
	r, err := l.Read(3, 12, 1, true)
	must(t, err)
	defer r.Release()
	if r.FromOffset() != 10 {
		t.Errorf("a read in the empty segment goes on at offset %d", r.FromOffset())
	}
}

// After a crash or an error at any call on the file system, the log has all of the records or none, and all others.
func TestEmptySegmentsThroughCrashesAndErrors(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for failing := 1; ; failing++ {
		mem, calls, armed := crashfs.NewMem(crashfs.MemOptions{}), 0, false
		var disks []*crashfs.Mem
		crash := func() {
			for _, mode := range []crashfs.CrashMode{crashfs.DropAll, crashfs.Random, crashfs.KeepAll} {
				disks = append(disks, mem.CrashClone(mode, rng))
			}
		}
		l := logOfPairs(t, crashfs.NewErrors(mem, func(crashfs.Op) error {
			if !armed {
				return nil
			}
			calls++
			if calls != failing {
				return nil
			}
			crash()
			return syscall.EIO
		}))
		armed = true
		err := l.EmptySegments(t.Context(), 2, 8)
		armed = false
		crash()
		_ = l.Abort() // it may have failed
		for i, disk := range disks {
			l := openTest(t, disk)
			got := dumpRecords(t, l)
			emptied := err == nil && i >= len(disks)-3
			if !slices.Equal(got, recordsBut(2, 8)) && (emptied || !slices.Equal(got, recordsBut(0, 0))) {
				t.Fatalf("after call %d, disk %d has %q", failing, i, got)
			}
			must(t, l.EmptySegments(t.Context(), 2, 8))
			wantRecords(t, l, recordsBut(2, 8)...)
			must(t, l.Close())
			if report, err := Verify(t.Context(), disk, testDir, VerifyOptions{Records: true}); err != nil || !report.OK() {
				t.Fatalf("after call %d: %+v, %v", failing, report, err)
			}
		}
		if calls < failing {
			if calls < 10 {
				t.Fatalf("only %d calls were made", calls)
			}
			return
		}
	}
}
