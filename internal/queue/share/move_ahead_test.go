package share

import (
	"cmp"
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
	for _, want := range []Delivery{{First: 2, Last: 3, Deliveries: 1}, {First: 0, Last: 1, Deliveries: 1}} {
		got := l.Acquire(l.now, "a", Reading{0, 4, []Read{{First: 0, Last: 3}}}, Limits{MaxRecords: 4, BatchRecords: 4, SameKey: true})
		if len(got) != 1 || got[0] != want {
			t.Fatalf("the member gets %v, want %v", got, want)
		}
		l.say("a", want.First, Ack, Options{})
		l.say("a", want.Last, Ack, Options{})
		l.store()
	}
}

// Whatever happens between, a key has one job running, its copies have the places of their originals, and no job is left behind.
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
	originals := make([]int64, records)
	for offset := range int64(records) {
		originals[offset] = max(unknownOriginal, rng.Int64N(offset+20)-20)
	}
	l.fill = func(offset int64, b *Read) {
		b.Keys = append(b.Keys, Keyed{offset, uint64(1 + offset%keys)})
		if originals[offset] != unknownOriginal {
			b.Copies = append(b.Copies, Copy{offset, originals[offset]})
		}
	}
	var open, locked, copies []int64
	for offset := range int64(records) {
		open = append(open, offset)
	}
	rank := func(offset int64) int64 {
		if slices.Contains(copies, offset) {
			return originals[offset]
		}
		return offset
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
			offset, verdict := locked[0], []Verdict{Ack, Ack, Release}[rng.IntN(3)]
			l.say("a", offset, verdict, Options{})
			locked = locked[1:]
			done := func(other int64) bool { return other == offset && verdict == Ack }
			open, copies = slices.DeleteFunc(open, done), slices.DeleteFunc(copies, done)
		default:
			l.seeAll()
			l.store()
			got, line := l.take("a", 1), slices.Clone(open)
			slices.SortStableFunc(line, func(a, b int64) int { return cmp.Compare(rank(a), rank(b)) })
			if len(got) == 0 && len(locked) == 0 || len(got) > 0 && (firstOfKey(locked, got[0]) >= 0 || line[firstOfKey(line, got[0])] != got[0]) {
				t.Fatalf("the member gets %v; locked: %v, copies: %v, open: %v", got, locked, copies, open)
			}
			locked = append(locked, got...)
		}
		l.now = l.now.Add(time.Millisecond)
		l.store()
	}
}

// copied gives all records one key, and lets some of them name an original.
func (l *leader) copied(originals map[int64]int64) {
	l.fill = func(offset int64, b *Read) {
		b.Keys = append(b.Keys, Keyed{offset, 1})
		if original, ok := originals[offset]; ok {
			b.Copies = append(b.Copies, Copy{offset, original})
		}
	}
}

// The records 0 to 2 are finished, and 3 waits. Then some come back in place, and others as the copies 4 and 5.
func TestCopyTakesThePlaceOfItsOriginal(t *testing.T) {
	for name, c := range map[string]struct {
		originals map[int64]int64
		retries   []int64
		want      []int64
	}{
		"between originals":      {map[int64]int64{4: 1}, []int64{0, 4, 2}, []int64{0, 4, 2, 3, 5}},
		"later job copied first": {map[int64]int64{4: 2, 5: 0}, []int64{4, 5, 1}, []int64{5, 1, 4, 3}},
		"two copies of one job":  {map[int64]int64{4: 1, 5: 1}, []int64{0, 4, 5}, []int64{0, 4, 5, 3}},
		"original is back too":   {map[int64]int64{4: 1}, []int64{1, 4, 2}, []int64{1, 4, 2, 3, 5}},
		"original not known":     {map[int64]int64{4: 0}, []int64{0, 4, 5}, []int64{5, 0, 4, 3}},
		"not an earlier offset":  {map[int64]int64{4: 4, 5: 1 << 62}, []int64{0, 4, 5}, []int64{4, 5, 0, 3}},
		"negative offset":        {map[int64]int64{5: -1 << 63}, []int64{0, 4, 5}, []int64{4, 5, 0, 3}},
		"not moved ahead":        {map[int64]int64{4: 0, 5: 1}, []int64{2}, []int64{2, 3, 4, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			for variant := range 4 {
				l := newLeader(t, Config{Ordered: true}, 6)
				l.copied(c.originals)
				l.wantWork(0, 1, 2)
				retries := slices.Clone(c.retries)
				if variant%2 == 1 {
					slices.Reverse(retries)
				}
				for _, offset := range retries {
					if offset < 3 {
						l.BringBack(l.now, offset, offset, 0, nil)
					} else {
						l.MoveAhead(l.now, offset, offset, nil)
					}
					l.seeAll()
					l.store()
				}
				if variant >= 2 {
					l.failOver()
				}
				l.wantWork(c.want...)
			}
		})
	}
}

func TestRecordsOfAKeyAreTakenTogetherUpToACopy(t *testing.T) {
	l := newLeader(t, Config{Ordered: true}, 6)
	l.copied(map[int64]int64{4: 1, 5: 1})
	l.Discard(l.now, 1, 1, nil)
	l.MoveAhead(l.now, 4, 5, nil)
	l.seeAll()
	l.store()
	takes := func(verdict Verdict, want ...Delivery) {
		t.Helper()
		got := l.Acquire(l.now, "a", Reading{0, 6, []Read{{First: 0, Last: 5}}}, Limits{MaxRecords: 6, BatchRecords: 6, SameKey: true})
		if !slices.Equal(got, want) {
			t.Fatalf("the member gets %v, want %v", got, want)
		}
		for _, d := range got {
			for offset := d.First; offset <= d.Last; offset++ {
				l.say("a", offset, verdict, Options{})
			}
		}
		l.store()
	}
	takes(Release, Delivery{First: 0, Last: 0, Deliveries: 1}, Delivery{First: 4, Last: 5, Deliveries: 1})
	takes(Ack, Delivery{First: 0, Last: 0, Deliveries: 2}, Delivery{First: 4, Last: 5, Deliveries: 2})
	takes(Ack, Delivery{First: 2, Last: 3, Deliveries: 1})
}
