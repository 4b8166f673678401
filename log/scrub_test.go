package log

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// largeLog has sealed segments of several windows, and what appends a batch to it.
func largeLog(t *testing.T) (l *Log, add func()) {
	cfg := testConfig(crashfs.NewMem(crashfs.MemOptions{}))
	cfg.Limits = Limits{SegmentBytes: 4 * bodyWindow, IndexIntervalBytes: 4096}
	l, err := Open(t.Context(), testDir, cfg)
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	value := string(bytes.Repeat([]byte("x"), 32<<10))
	next := uint64(1)
	add = func() {
		must(t, l.AppendLeader([]Entry{{Index: next, Term: 1, Kind: KindBatch, Data: testBatch(t, 1, 1, value)}}))
		next++
	}
	for range 100 {
		add()
	}
	must(t, l.Sync())
	return l, add
}

// A log that is written to all the time is read once: others wait for their turn.
func TestScrubEndsWhileWritten(t *testing.T) {
	l, add := largeLog(t)
	size, read := l.Size(), 0
	must(t, l.Scrub(t.Context(), func(_ context.Context, n int) error {
		if read += n; int64(read) > 2*size {
			t.Fatalf("%d bytes read of a log that had %d", read, size)
		}
		add()
		return l.Sync()
	}))
}

// A file that is read keeps its room on the disk: what was dropped is let go.
func TestScrubLetsGoOfWhatIsDropped(t *testing.T) {
	l, _ := largeLog(t)
	dropped, read := false, 0
	must(t, l.Scrub(t.Context(), func(_ context.Context, n int) error {
		if n < 32<<10 {
			return nil // the journal
		}
		if !dropped {
			dropped = true
			_, err := l.DropBefore(l.EndOffset())
			return err
		}
		read += n
		return nil
	}))
	if most := 2*bodyWindow + int(l.Size()); read > most {
		t.Errorf("%d bytes read, most of them of a dropped segment", read)
	}
}

// A log that is closed, since its topic was deleted, lets go of its files at once, however
// slowly it is being read.
func TestScrubEndsWithTheLog(t *testing.T) {
	l := openOS(t, testDir, testConfig(crashfs.NewMem(crashfs.MemOptions{})))
	must(t, l.AppendLeader([]Entry{{Index: 1, Term: 1, Kind: KindBatch, Data: testBatch(t, 1, 1, "value")}}))
	must(t, l.Sync())
	seg := l.active()
	err := l.Scrub(t.Context(), func(ctx context.Context, _ int) error {
		if seg.refs.Load() < 2 {
			return nil // the journal
		}
		must(t, l.Close())
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, ErrClosed) || seg.refs.Load() != 0 {
		t.Errorf("%v, and %d hold the file", err, seg.refs.Load())
	}
}
