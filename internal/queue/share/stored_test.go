package share

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// What is built from changes says the same of each record as the newest change that names it.
func TestStoredState(t *testing.T) {
	t.Run("usual pages", storedState)
	tinyPages(t)
	t.Run("tiny pages", storedState)
}

func storedState(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		const records = 60
		var s Stored
		want, start := [records]Batch{}, int64(0)
		snapshot, then := s.Snapshot(), State{}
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
			if s.Apply(changes); rapid.IntRange(0, 9).Draw(t, "snapshot") == 0 {
				snapshot, then = s.Snapshot(), s.State()
			}
		}
		state, deadLetters := s.State(), false
		if state.Start != start || len(state.Batches) != s.Len() {
			t.Fatalf("it begins at %d with %d batches of %d, want %d", state.Start, len(state.Batches), s.Len(), start)
		}
		next, finished := start, int64(0)
		for i, b := range state.Batches {
			if b.Status.finished() {
				if finished += b.Last - b.First + 1; i > 0 && b.First == next && state.Batches[i-1].Status.finished() {
					t.Fatalf("%+v is not merged with the finished records before it", b)
				}
			}
			if b.First < next || b.Last < b.First {
				t.Fatalf("%+v comes after offset %d", b, next-1)
			}
			for ; next < b.First; next++ {
				if w := want[next]; w != (Batch{First: w.First, Last: w.Last}) {
					t.Fatalf("record %d is not known, want %+v", next, want[next])
				}
			}
			for ; next <= b.Last; next++ {
				got, want := b.from(next), want[next]
				if got.Last, want.Last = 0, 0; got.Status.finished() && want.Status.finished() {
					continue // neighbours are merged, whatever else is known of them
				}
				if got != want {
					t.Fatalf("record %d is %+v, want %+v", next, got, want)
				}
			}
			deadLetters = deadLetters || b.Status == Archiving
		}
		for ; next < records; next++ {
			if w := want[next]; w != (Batch{First: w.First, Last: w.Last}) {
				t.Fatalf("record %d is not known, want %+v", next, w)
			}
		}
		if s.HasDeadLetters() != deadLetters || s.Finished() != finished {
			t.Errorf("dead letters: %v, want %v; %d records are finished, want %d", s.HasDeadLetters(), deadLetters, s.Finished(), finished)
		}
		if !slices.Equal(snapshot.State().Batches, then.Batches) {
			t.Errorf("a snapshot has changed from %+v to %+v", then, snapshot.State())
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
		b.DeadLetter, b.Cause, b.Reason = 1+b.First, Rejected, "no such user"
	case b.Status == Available && rapid.Bool().Draw(t, "later"):
		b.NotBefore = time.UnixMilli(1_800_000_000_000)
		b.Owner = rapid.SampledFrom([]string{"", "m-1"}).Draw(t, "owner")
	}
	return b
}

func FuzzUnpack(f *testing.F) {
	f.Add(Pack(nil, []Batch{
		{First: 3, Last: 9, Status: Acknowledged}, {First: 10, Last: 10, Deliveries: 2, NotBefore: time.UnixMilli(1_800_000_000_000), Owner: "m"},
		{First: 20, Last: 21, Status: Archiving, DeadLetter: 4, Cause: Rejected, Reason: "why"}, {First: 22, Last: 22, Transaction: Transaction{"t", 7, 1}},
	}))
	f.Add(Pack(nil, batchesWithAttempts))
	f.Fuzz(func(t *testing.T, packed []byte) {
		batches, err := Unpack(nil, packed)
		if err != nil {
			return
		}
		again, err := Unpack(nil, Pack(nil, batches))
		if err != nil || !slices.EqualFunc(again, batches, func(a, b Batch) bool {
			a.NotBefore, b.NotBefore = a.NotBefore.UTC(), b.NotBefore.UTC()
			return a == b
		}) {
			t.Errorf("%+v becomes %+v, %v", batches, again, err)
		}
		var s Stored
		s.Apply(State{Batches: batches})
	})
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
