package partition

import (
	"errors"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/log"
)

// roll seals the active segment.
func (d *driver) roll() {
	if err := d.log.Roll(); err != nil {
		d.t.Fatal(err)
	}
}

func (d *driver) segmentBytes() (sum int64) {
	for _, s := range d.log.Segments() {
		sum += s.Bytes
	}
	return sum
}

// driverWithPairs has the offsets 0 to 11, two in each sealed segment.
func driverWithPairs(t *testing.T) *driver {
	d := newDriver(t, defaultConfig(), log.Limits{})
	for range 6 {
		d.produce(batchSpec{}, AcksAll)
		d.produce(batchSpec{}, AcksAll)
		d.roll()
	}
	return d
}

// proposeFree proposes to free the segments that begin at some offsets. The result is known after step.
func (d *driver) proposeFree(epoch int32, bases ...int64) *error {
	result := errors.New("there is no result yet")
	segments := slices.DeleteFunc(d.log.Segments(), func(s log.SegmentInfo) bool { return !slices.Contains(bases, s.BaseOffset) })
	d.p.FreeSegments(epoch, segments, func(err error) { result = err })
	return &result
}

func (d *driver) free(bases ...int64) error {
	result := d.proposeFree(d.p.LeaderEpoch(), bases...)
	d.step()
	return *result
}

func wantCommitted(t *testing.T, p *Partition, want ...int64) {
	t.Helper()
	if got, end := committed(t, p, p.LogStartOffset()); !slices.Equal(got, want) || end != p.LastStableOffset() {
		t.Errorf("a reader gets %v and comes to %d; want %v", got, end, want)
	}
}

func freeable(p *Partition) (bases []int64) {
	for _, s := range p.FreeableSegments() {
		bases = append(bases, s.BaseOffset)
	}
	return bases
}

func TestFreedRecordsAreGoneForGood(t *testing.T) {
	d := driverWithPairs(t)
	before, size := d.p.Snapshot(), d.segmentBytes()
	result := d.proposeFree(1, 2, 8)
	if !d.p.Freed(3, 3) || d.p.Freed(4, 7) {
		t.Error("the proposal does not count")
	}
	wantCommitted(t, d.p, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)
	d.step()
	if err := errors.Join(*result, d.free(4)); err != nil {
		t.Fatal(err)
	}
	check := func(p *Partition) {
		t.Helper()
		wantCommitted(t, p, 0, 1, 6, 7, 10, 11)
		if !p.Freed(1, 2) || !p.Freed(5, 6) || p.Freed(6, 7) || !slices.Equal(freeable(p), []int64{0, 6}) {
			t.Errorf("%v are freed, and %v are freeable", *p.freed.Load(), freeable(p))
		}
	}
	check(d.p)
	check(d.replay(defaultConfig(), before))
	if err := d.p.EmptyFreed(t.Context()); err != nil || d.segmentBytes() != size/2 {
		t.Errorf("%d of %d bytes are left: %v", d.segmentBytes(), size, err)
	}
	state := d.p.Snapshot()
	check(d.p)
	check(d.replay(defaultConfig(), state))
	for i := range state {
		if _, err := decodeState(state[:i]); err == nil {
			t.Fatalf("the state is taken with %d of its %d bytes", i, len(state))
		}
	}
	d.p.DeleteRecords(3, func(int64, error) {})
	d.step()
	wantCommitted(t, d.p, 6, 7, 10, 11)
	d.p.DeleteRecords(10, func(int64, error) {})
	d.step()
	if version := d.p.Snapshot()[1]; version != plainStateVersion {
		t.Errorf("the log start has passed all freed offsets, and the state has version %d", version)
	}
}

func TestSegmentsThatCannotBeFreed(t *testing.T) {
	d := driverWithPairs(t)
	if d.free(10) == nil {
		t.Error("the last batch is freed")
	}
	d.write(batchSpec{producer: 1})
	d.roll()
	d.produce(batchSpec{}, AcksAll)
	if d.free(10) == nil || d.free(12) == nil || !slices.Equal(freeable(d.p), []int64{0, 2, 4, 6, 8}) {
		t.Errorf("with an open transaction, %v are freeable", freeable(d.p))
	}
	d.lead(2)
	result := d.proposeFree(1, 2)
	d.step()
	if *result == nil {
		t.Error("a decision of an earlier epoch is carried out")
	}
	cfg := defaultConfig()
	cfg.Compact = true
	d.p.SetConfig(cfg)
	if d.free(2) == nil || freeable(d.p) != nil {
		t.Error("a segment of a compacted topic is freed")
	}
	if d.p.Freed(0, 20) {
		t.Errorf("%v are freed", *d.p.freed.Load())
	}
}

// Another replica may have rolled its segments at other offsets.
func TestSegmentsThatAreFreedInPart(t *testing.T) {
	d := driverWithPairs(t)
	size := d.segmentBytes()
	d.p.FreeSegments(1, []log.SegmentInfo{{BaseOffset: 1, EndOffset: 5}}, func(error) {})
	d.step()
	if err := d.p.EmptyFreed(t.Context()); err != nil || d.segmentBytes() != size*5/6 {
		t.Errorf("%d of %d bytes are left: %v", d.segmentBytes(), size, err)
	}
	wantCommitted(t, d.p, 0, 5, 6, 7, 8, 9, 10, 11)
	if first := read(t, d.p, 0, 1<<20); int64(len(first)) != size/12 {
		t.Errorf("a large read has %d bytes, of more than one batch", len(first))
	}
}

// The marker of an aborted transaction is freed. Its record stays aborted, and the producer's next one does not become so.
func TestFreedAbortMarker(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	d.write(batchSpec{producer: 1})
	d.roll()
	d.end(1, 1, false, 2)
	d.roll()
	d.write(batchSpec{producer: 1, epoch: 1})
	d.end(1, 2, true, 2)
	unaware := d.replay(defaultConfig(), nil) // as a replica that has fetched the segments, and not the entry
	if err := d.free(1); err != nil {
		t.Fatal(err)
	}
	wantCommitted(t, d.p, 2)
	if err := d.p.EmptyFreed(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantCommitted(t, d.p, 2)
	wantCommitted(t, unaware, 2)
}

func FuzzDecodeSpans(f *testing.F) {
	f.Add(spans{{2, 4}, {6, 9}}.encode(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if all, rest, err := decodeSpans(b, 100); err == nil && !slices.Equal(append(joined(all).encode(nil), rest...), b) {
			t.Errorf("%x is read as %v", b, all)
		}
	})
}
