package share

import (
	"fmt"
	"slices"
	"testing"
)

// seeAll reads the log to its end, as the hub does for a group that follows it.
func (l *leader) seeAll() {
	for first, _, _ := l.NextUnseen(); first < l.records; first, _, _ = l.NextUnseen() {
		b := Read{First: first, Last: min(first+9999, l.records-1)}
		for offset := b.First; offset <= b.Last; offset++ {
			l.fill(offset, &b)
		}
		l.See(l.now, Reading{first, b.Last + 1, []Read{b}})
	}
}

// work has a member take and accept that many records, one by one.
func (l *leader) work(records int) (offsets []int64) {
	for range records {
		for _, offset := range l.take("a", 1) {
			l.say("a", offset, Ack, Options{})
			offsets = append(offsets, offset)
		}
		l.store()
	}
	return offsets
}

func (l *leader) wantWork(offsets ...int64) {
	l.t.Helper()
	if got := l.work(len(offsets)); !slices.Equal(got, offsets) {
		l.t.Fatalf("the order is %v, want %v", got, offsets)
	}
}

func (l *leader) keyed(keyOf func(offset int64) uint64) {
	l.fill = func(offset int64, b *Read) { b.Keys = append(b.Keys, Keyed{offset, keyOf(offset)}) }
}

func TestUrgentRecordsPassABacklogOfOneRange(t *testing.T) {
	const backlog = 2_000_000
	l := newLeader(t, Config{Priorities: true}, backlog)
	l.fill = func(offset int64, b *Read) {
		if offset >= backlog {
			b.Priorities = append(b.Priorities, Prioritized{offset, []uint8{1, 255, 1}[offset-backlog]})
		}
	}
	l.seeAll()
	l.wantWork(0, 1)
	if x := l.turns; x.lanes.ranges.Len()+x.starts.Len() != 2 {
		t.Errorf("the index has %d ranges and %d starts", x.lanes.ranges.Len(), x.starts.Len())
	}
	l.records += 3
	l.seeAll()
	l.want("b", backlog+1)
	l.say("b", backlog+1, Release, Options{})
	l.store()
	l.failOver()
	l.wantWork(2) // a new leader delivers what it has seen
	l.seeAll()
	l.wantWork(backlog+1, backlog, backlog+2, 3)
}

func TestKeysTakeTurns(t *testing.T) {
	l := newLeader(t, Config{Fair: true}, 100_005)
	l.keyed(func(offset int64) uint64 { return uint64(1 + offset/100_000 + offset/100_003) })
	l.seeAll()
	l.wantWork(0, 100_000, 100_003, 1, 100_001, 100_004, 2, 100_002, 3, 4)
}

// A key whose records lie together gets no more than one whose records are spread over the log.
func TestLongTurnsAreCharged(t *testing.T) {
	l := newLeader(t, Config{Fair: true}, 120_000)
	quiet := func(offset int64) bool { return offset >= 10_000 && offset%300 == 0 }
	keys := map[bool]uint64{false: 1, true: 2}
	l.keyed(func(offset int64) uint64 { return keys[quiet(offset)] })
	l.seeAll()
	got := map[bool]int{}
	for got[true] < 300 {
		for _, offset := range l.take("a", 100) {
			got[quiet(offset)]++
			l.say("a", offset, Ack, Options{})
		}
		if l.store(); got[false] > got[true]+100 || got[true] > got[false]+100 {
			t.Fatalf("the keys have got %v", got)
		}
	}
}

func TestIndexShrinksWithTheBacklog(t *testing.T) {
	for _, purge := range []bool{false, true} {
		l := newLeader(t, Config{Fair: true}, 3*maxOffers)
		l.keyed(func(offset int64) uint64 { return uint64(1 + offset%1000) })
		l.seeAll()
		if l.take("slow", 1); purge {
			l.Discard(l.now, 0, l.records-1, nil)
		}
		for offsets := l.take("a", 1000); offsets != nil; offsets = l.take("a", 1000) {
			for _, offset := range offsets {
				l.say("a", offset, Ack, Options{})
			}
			l.store()
		}
		l.store()
		if x := l.turns; l.Ready() != 0 || x.lanes.ranges.Len()+x.starts.Len()+x.heads.Len() > 3 {
			t.Errorf("purge %v: %d ready; %d ranges, %d starts, %d lanes", purge, l.Ready(), x.lanes.ranges.Len(), x.starts.Len(), x.heads.Len())
		}
	}
}

func TestRefusedKeyWaitsUntilItIsResumed(t *testing.T) {
	l := newLeader(t, Config{KeyLimits: true}, 6)
	b := Read{Last: 5, Keys: []Keyed{{0, 1}, {1, 1}, {2, 1}, {3, 2}, {4, 1}, {5, 2}}}
	permits := map[uint64]int64{1: 2, 2: 5}
	acquire := func(want string) {
		t.Helper()
		got := l.Acquire(l.now, "a", Reading{0, 6, []Read{b}}, Limits{MaxRecords: 10, BatchRecords: 10, Admit: func(key uint64, n int64) int64 {
			n = min(n, permits[key])
			permits[key] -= n
			return n
		}})
		if fmt.Sprint(got) != want {
			t.Fatalf("the deliveries are %v, want %s", got, want)
		}
	}
	acquire("[{0 1 1 0 0} {3 3 1 0 0} {5 5 1 0 0}]")
	permits[1] = 5
	acquire("[]")
	l.ResumeKey(1)
	acquire("[{2 2 1 0 0} {4 4 1 0 0}]")
}

// A new leader cannot read a locked record that retention has deleted.
func TestDeletedRecordHasNoKey(t *testing.T) {
	l := newLeader(t, Config{KeyLimits: true}, 2)
	l.keyed(func(offset int64) uint64 { return uint64(1 + offset) })
	l.take("a", 1)
	l.KeepLocks(l.now, nil)
	l.store()
	l.failOver()
	l.LogStarts(1)
	l.seeAll()
	if key, _, ok := l.KeyAt(0); ok {
		t.Errorf("it has the key %d", key)
	}
}

// The first key runs out during its turn, and the second one fills the fetch.
func TestKeyThatRanOutHasOneTurnAgain(t *testing.T) {
	l := newLeader(t, Config{Fair: true}, 4)
	l.keyed(func(offset int64) uint64 { return []uint64{1, 2, 2, 2, 1}[offset] })
	l.cfg.MaxAcquired = 3
	l.want("a", 0, 1, 2)
	l.records++
	l.seeAll()
	if l.listOffers(l.records); l.turns.heads.Len() != 2 {
		t.Errorf("two keys wait for %d turns", l.turns.heads.Len())
	}
}
