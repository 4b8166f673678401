package share

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// The copy is far behind the jobs of its key, and a new leader reads the log from its start.
func TestCopyComesFirstBeyondWhatWasRead(t *testing.T) {
	const records = 5000
	l := newLeader(t, Config{Ordered: true}, records)
	l.keyed(func(int64) uint64 { return 1 })
	l.want("a", 0)
	l.MoveAhead(l.now, records-2, records-1, nil)
	l.store()
	l.want("b") // a still has its job
	l.say("a", 0, Release, Options{})
	l.store()
	l.failOver()
	l.wantWork(records-2, records-1, 0, 1)
}

// A member gets the records of a request in the order of their offsets.
func TestCopiesAreNotDeliveredTogetherWithOriginals(t *testing.T) {
	l := newLeader(t, Config{Ordered: true}, 4)
	l.keyed(func(int64) uint64 { return 1 })
	l.MoveAhead(l.now, 2, 3, nil)
	l.seeAll()
	l.store()
	for _, want := range []Delivery{{2, 3, 1}, {0, 1, 1}} {
		got := l.Acquire(l.now, "a", Reading{0, 4, []Read{{First: 0, Last: 3}}}, Limits{MaxRecords: 4, BatchRecords: 4, SameKey: true})
		if len(got) != 1 || got[0] != want {
			t.Fatalf("the member gets %v, want %v", got, want)
		}
		l.say("a", want.First, Accept, Options{})
		l.say("a", want.Last, Accept, Options{})
		l.store()
	}
}

// Whatever happens between, a key has one job running, its copies come first, and no job is left behind.
func TestMovingAheadAtRandom(t *testing.T) {
	usual := sizes
	t.Cleanup(func() { sizes = usual })
	sizes.pageBatches, sizes.openLeaves, sizes.liveRuns, sizes.fewestRuns, sizes.window = 8, 1, 1, 2, 1
	rng := rand.New(rand.NewPCG(longtest.Seed(t), 1))
	for range longtest.Size(t, 30, 200, 2000) {
		moveAheadAtRandom(t, rng)
	}
}

func moveAheadAtRandom(t *testing.T, rng *rand.Rand) {
	const records, keys = 60, 3
	l := newLeader(t, Config{Ordered: true, Fair: rng.IntN(2) == 0}, records)
	l.keyed(func(offset int64) uint64 { return uint64(1 + offset%keys) })
	var open, locked, copies []int64
	for offset := range int64(records) {
		open = append(open, offset)
	}
	firstOfKey := func(among []int64, offset int64) int {
		return slices.IndexFunc(among, func(other int64) bool { return other%keys == offset%keys })
	}
	for len(open) > 0 {
		switch n := rng.IntN(10); {
		case n == 0:
			offset := open[rng.IntN(len(open))]
			l.MoveAhead(l.now, offset, offset, nil)
			copies = slices.Compact(slices.Sorted(slices.Values(append(copies, offset))))
		case n == 1 && len(locked) == 0:
			l.failOver()
		case n < 6 && len(locked) > 0:
			offset, verdict := locked[0], []Type{Accept, Accept, Release}[rng.IntN(3)]
			l.say("a", offset, verdict, Options{})
			locked = locked[1:]
			done := func(other int64) bool { return other == offset && verdict == Accept }
			open, copies = slices.DeleteFunc(open, done), slices.DeleteFunc(copies, done)
		default:
			l.seeAll()
			l.store()
			got, line := l.take("a", 1), slices.Concat(copies, open)
			if len(got) == 0 && len(locked) == 0 || len(got) > 0 && (firstOfKey(locked, got[0]) >= 0 || line[firstOfKey(line, got[0])] != got[0]) {
				t.Fatalf("the member gets %v; locked: %v, copies: %v, open: %v", got, locked, copies, open)
			}
			locked = append(locked, got...)
		}
		l.now = l.now.Add(time.Millisecond)
		l.store()
	}
}
