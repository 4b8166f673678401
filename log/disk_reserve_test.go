package log

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// TestCompactionGivesWay: it ends while there is room for producers, and leaves
// it to them.
func TestCompactionGivesWay(t *testing.T) {
	const total, kept = 1000 << 10, 50 << 10
	disk := crashfs.NewDiskBudget(total)
	cfg := testConfig(crashfs.NewErrors(crashfs.NewMem(crashfs.MemOptions{}), disk.Inject))
	cfg.Limits.SegmentBytes = total
	cfg.Reserve = NewDiskReserve(func() (int64, int64, error) { return total, disk.Left(), nil })
	l := openOS(t, testDir, cfg)
	value := make([]byte, 1<<10)
	for i := range 100 {
		appendKeys(t, l, nil, keyValue{fmt.Sprint(i), value}, keyValue{fmt.Sprint(i), value})
	}
	settleAll(t, l)
	disk.Add(kept*32/10 - disk.Left())

	stats, err := l.Compact(t.Context(), CompactOptions{UpTo: l.EndOffset(), BufferBytes: 4 << 10, Pace: func(context.Context, int) error {
		cfg.Reserve.Renew()
		must(t, cfg.Reserve.Short())
		return nil
	}})
	if !errors.Is(err, syscall.ENOSPC) || stats.WrittenBytes == 0 {
		t.Errorf("%d bytes written: %v", stats.WrittenBytes, err)
	}
	must(t, cfg.Reserve.Short())
	appendKeys(t, l, nil, keyValue{"a", value})
	disk.Add(total)
	if stats := compactAll(t, l, CompactOptions{}); stats.WrittenBytes < kept*15/10 {
		t.Errorf("with room %d bytes were written", stats.WrittenBytes)
	}
	must(t, l.Close())
}

// TestRoomIsKept: a log stops before the disk is full, and goes on, opened anew,
// once there is more.
func TestRoomIsKept(t *testing.T) {
	const total, kept = 1000 << 10, 50 << 10
	free := int64(60 << 10)
	cfg := testConfig(crashfs.NewMem(crashfs.MemOptions{}))
	cfg.Reserve = NewDiskReserve(func() (int64, int64, error) { return total, free, nil })
	l := openOS(t, testDir, cfg)
	fill := func(l *Log) (wrote int64) {
		t.Helper()
		for {
			last, _ := l.Last()
			batch := testBatch(t, 5, 0, "value")
			if err := l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Data: batch}}); err != nil {
				if !errors.Is(err, syscall.ENOSPC) {
					t.Fatal(err)
				}
				return wrote
			}
			wrote += int64(len(batch))
			free -= int64(len(batch))
		}
	}
	for _, more := range []int64{0, 10 << 10} {
		free += more
		room := free - kept
		if wrote := fill(l); wrote > room || wrote < room-1024 {
			t.Errorf("wrote %d bytes where there was room for %d", wrote, room)
		}
		must(t, l.Abort())
		l = openOS(t, testDir, cfg)
	}

	// What is fetched gives way to producers, and is not begun where it soon would.
	r := NewDiskReserve(func() (int64, int64, error) { return total, free, nil })
	for times, want := range []struct{ take, short, fetch, begin bool }{
		{}, {take: true}, {take: true, short: true}, {take: true, short: true, fetch: true},
		{take: true, short: true, fetch: true, begin: true},
	} {
		free = int64(times)*kept + 10
		got := want
		got.take, got.short, got.fetch, got.begin = r.take(1) == nil, r.Short() == nil, r.takeFetched(1) == nil, r.Spare() > 0
		if got != want {
			t.Errorf("with %d bytes free: %+v, want %+v", free, got, want)
		}
		r.Renew()
	}

	// Others fill the disk, too.
	free = 1 << 30
	r = NewDiskReserve(func() (int64, int64, error) { return 10 << 30, free, nil })
	must(t, r.take(1<<20))
	must(t, r.Short())
	free = 2*reserveBytes - 1
	must(t, r.Short()) // not known yet
	r.Renew()
	must(t, r.take(1<<20)) // what was accepted before
	if err := r.Short(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("with the disk filled by others: %v", err)
	}
	free = reserveBytes
	if err := r.take(1); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("with the disk filled by others: %v", err)
	}
	free = 1 << 30
	must(t, r.Short())
	must(t, r.take(1))
	r.space = func(string) (int64, int64, error) { return 0, 0, syscall.EIO }
	must(t, r.take(reserveStep))
	r = nil
	r.Renew()
	must(t, r.take(1<<40))
	must(t, r.Short())
}

// Results may use half of the space that producers leave, and never the reserve itself.
func TestResultsUseSomeOfTheReserve(t *testing.T) {
	const total, kept = 1000 << 10, 50 << 10
	for free, want := range map[int64]struct{ producers, results bool }{
		2*kept + 10:   {producers: true, results: true},
		2*kept - 10:   {results: true},
		kept*3/2 - 10: {},
	} {
		r := NewDiskReserve(func() (int64, int64, error) { return total, free, nil })
		if producers, results := r.Short() == nil, r.ShortForResults() == nil; producers != want.producers || results != want.results {
			t.Errorf("with %d bytes free, producers are accepted: %v, and results: %v", free, producers, results)
		}
	}
}
