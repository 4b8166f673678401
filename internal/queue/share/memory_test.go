package share

import (
	"runtime"
	"testing"
	"time"
)

// What is remembered grows with the records that are held back, not with those that are
// read past.
func TestMemoryOfDelayedRecords(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	p := New(now, Config{LockDuration: time.Minute, DeliveryLimit: 5, MaxAcquired: 2000, Later: true}, State{})
	const batches, size, delayed = 10_000, 1000, 10 // ten million records, 100,000 of them delayed
	for i := range int64(batches) {
		b := Read{First: i * size, Last: (i+1)*size - 1}
		for j := range int64(delayed) {
			offset := b.First + j*size/delayed
			b.Later = append(b.Later, Later{Offset: offset, NotBefore: now.Add(time.Hour + time.Duration(offset)*time.Millisecond)})
		}
		for p.End() <= b.Last || p.Count(Available) > p.Held() {
			first, _, ok := p.Next(now)
			if !ok {
				t.Fatalf("nothing can be read behind offset %d", p.End())
			}
			for _, d := range p.Acquire(now, "a", Reading{first, b.Last + 1, []Read{b}}, Limits{MaxRecords: 500}) {
				if _, err := p.Acknowledge(now, "a", []Acknowledgement{{First: d.First, Last: d.Last, Verdicts: []Verdict{Ack}}}, nil); err != nil {
					t.Fatal(err)
				}
			}
			p.Flush()
			p.Written(now)
		}
	}
	used := heap() - before
	t.Logf("%d MiB for %d delayed records of %d", used>>20, p.Held(), p.End())
	if p.Held() != batches*delayed || used > 4<<20 {
		t.Errorf("%d records are held back, in %d bytes", p.Held(), used)
	}
	runtime.KeepAlive(p)
}

// benchState is that of a partition with two million records, of which 100,000 are delayed.
func benchState(now time.Time) (s State) {
	for i := range int64(100_000) {
		s.Batches = append(s.Batches,
			Batch{First: 20 * i, Last: 20 * i, NotBefore: now.Add(time.Hour + time.Duration(i)*time.Millisecond)},
			Batch{First: 20*i + 1, Last: 20*i + 19, Status: Acknowledged})
	}
	return s
}

func BenchmarkRestoreDelayedRecords(b *testing.B) {
	now := time.Unix(1_700_000_000, 0)
	var s Stored
	s.Apply(benchState(now))
	for b.Loop() {
		if p := Restore(now, 0, Config{LockDuration: time.Minute, MaxAcquired: 2000}, &s); p.Held() != 100_000 {
			b.Fatalf("%d records are held back", p.Held())
		}
	}
}
