package share

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// What is built from changes says the same of each record as the newest change that names it.
func TestStoredState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const records = 60
		var s Stored
		want, start := [records]Batch{}, int64(0)
		for range rapid.IntRange(1, 40).Draw(t, "changes") {
			changes := State{Start: start}
			if rapid.IntRange(0, 9).Draw(t, "advance") == 0 {
				changes.Start = rapid.Int64Range(start, records-1).Draw(t, "start")
			}
			for next := changes.Start; next < records && len(changes.Batches) < 4; {
				b := drawBatch(t, next, records)
				changes.Batches, next = append(changes.Batches, b), b.Last+1
				for i := b.First; i <= b.Last; i++ {
					want[i] = b.from(i)
				}
			}
			start = changes.Start
			s.Apply(changes)
		}
		state, letters := s.State(), false
		if state.Start != start || len(state.Batches) != s.Len() {
			t.Fatalf("it begins at %d with %d batches of %d, want %d", state.Start, len(state.Batches), s.Len(), start)
		}
		next := start
		for _, b := range state.Batches {
			if b.First < next || b.Last < b.First {
				t.Fatalf("%+v comes after offset %d", b, next-1)
			}
			for ; next < b.First; next++ {
				if want[next] != (Batch{}) {
					t.Fatalf("record %d is not known, want %+v", next, want[next])
				}
			}
			for ; next <= b.Last; next++ {
				got, want := b.from(next), want[next]
				if got.Last, want.Last = 0, 0; got.Status.finished() && got.Status == want.Status {
					continue // neighbours are merged, whatever else is known of them
				}
				if got != want {
					t.Fatalf("record %d is %+v, want %+v", next, got, want)
				}
			}
			letters = letters || b.Status == Archiving
		}
		if s.HasLetters() != letters || len(s.details) > s.Len() {
			t.Errorf("letters: %v, want %v; %d of %d batches have details", s.HasLetters(), letters, len(s.details), s.Len())
		}
	})
}

// drawBatch draws one from offset next on.
func drawBatch(t *rapid.T, next, records int64) Batch {
	b := Batch{First: min(next+rapid.Int64Range(0, 20).Draw(t, "gap"), records-1), Deliveries: int16(rapid.IntRange(0, 2).Draw(t, "deliveries"))}
	b.Last = min(b.First+rapid.Int64Range(0, 5).Draw(t, "more"), records-1)
	b.Status = rapid.SampledFrom([]Status{Available, Acknowledged, Archiving, Archived}).Draw(t, "status")
	switch {
	case b.Status == Archiving:
		b.Letter, b.Cause, b.Reason = 1+b.First, Rejected, "no such user"
	case b.Status == Available && rapid.Bool().Draw(t, "later"):
		b.NotBefore = time.UnixMilli(1_800_000_000_000)
		b.Owner = rapid.SampledFrom([]string{"", "m-1"}).Draw(t, "owner")
	}
	return b
}

// A new leader reads many changes, each of which goes on where the one before ended.
func BenchmarkStoredApply(b *testing.B) {
	s := benchState(time.Unix(1_700_000_000, 0))
	for b.Loop() {
		var stored Stored
		for i := 0; i < len(s.Batches); i += 50 {
			stored.Apply(State{Batches: s.Batches[i : i+50]})
		}
		if stored.Len() != len(s.Batches) {
			b.Fatalf("%d batches of %d", stored.Len(), len(s.Batches))
		}
	}
}
