package share

import (
	"math/rand/v2"
	"testing"
	"time"
)

// Finished counts exactly, also where runs are packed into pages.
func TestFinishedCounts(t *testing.T) {
	const start, end = 10, 30_000
	now, rng := time.Unix(1_700_000_000, 0), rand.New(rand.NewPCG(1, 2))
	state := State{Start: start}
	below := make([]int64, end+101) // how many records below an offset are finished
	for offset := range int64(len(below) - 1) {
		b := Batch{First: offset, Last: offset, Status: []Status{Available, Acknowledged, Acknowledged, Archiving}[rng.IntN(4)], Deliveries: 1}
		tracked := offset >= start && offset < end
		if tracked {
			state.Batches = append(state.Batches, b)
		}
		below[offset+1] = below[offset]
		if offset < start || tracked && b.Status == Acknowledged {
			below[offset+1]++
		}
	}
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10, DeadLetters: true}, state)
	if p.paged == 0 {
		t.Fatal("there are no pages")
	}
	spans := []span{{0, 3}, {0, end + 99}, {5, 20}, {end + 1, end + 5}}
	for range 200 {
		first := rng.Int64N(end)
		spans = append(spans, span{first, first + rng.Int64N(end+100-first)})
	}
	for _, s := range spans {
		if got, want := p.Finished(s.first, s.last), below[s.last+1]-below[s.first]; got != want {
			t.Fatalf("%d records from %d to %d are finished, want %d", got, s.first, s.last, want)
		}
	}
}
