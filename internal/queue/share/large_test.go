package share

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// leader is a partition whose writes are stored at once, over a log whose records are made up when
// they are read.
type leader struct {
	*Partition
	t       *testing.T
	now     time.Time
	state   Stored
	records int64
	fill    func(offset int64, b *Read) // adds a record's time and key
}

func newLeader(t *testing.T, cfg Config, records int64) *leader {
	cfg.LockDuration, cfg.MaxAcquired = 30*time.Second, 2000
	l := &leader{t: t, now: time.Unix(1_700_000_000, 0), records: records, fill: func(int64, *Read) {}}
	l.Partition = New(l.now, cfg, State{})
	return l
}

func (l *leader) store() (batches int) {
	for changes, ok := l.Flush(); ok; changes, ok = l.Flush() {
		batches = max(batches, len(changes.Batches))
		l.state.Apply(changes)
		l.Written(l.now)
	}
	return batches
}

func (l *leader) failOver() { l.Partition = Restore(l.now, 0, l.cfg, l.state.Snapshot()) }

// take returns the offsets that a member gets.
func (l *leader) take(member string, most int) (offsets []int64) {
	for from := int64(-1); ; l.store() {
		first, _, ok := l.Next(l.now)
		if !ok || first >= l.records || first == from {
			return nil
		}
		from = first
		b := Read{First: first, Last: min(first+999, l.records-1)}
		for offset := b.First; offset <= b.Last; offset++ {
			l.fill(offset, &b)
		}
		for _, d := range l.Acquire(l.now, member, Reading{first, b.Last + 1, []Read{b}}, Limits{MaxRecords: most, Exact: true}) {
			for offset := d.First; offset <= d.Last; offset++ {
				offsets = append(offsets, offset)
			}
		}
		if offsets != nil {
			return offsets
		}
	}
}

func (l *leader) say(member string, offset int64, t Verdict, o Options) {
	l.t.Helper()
	if _, err := l.Acknowledge(l.now, member, []Acknowledgement{{offset, offset, []Verdict{t}, o}}, nil); err != nil {
		l.t.Fatal(err)
	}
}

func (l *leader) want(member string, offsets ...int64) {
	l.t.Helper()
	if got := l.take(member, 100); fmt.Sprint(got) != fmt.Sprint(offsets) {
		l.t.Fatalf("%s gets %v, want %v", member, got, offsets)
	}
}

func (l *leader) wantSmall(bytes int64) {
	l.t.Helper()
	if got := l.Memory() + l.state.Memory(); got > bytes {
		l.t.Errorf("the partition and its state take %d bytes beside their pages, want at most %d", got, bytes)
	}
}

func TestManyDelayedRecordsHoldUpNothing(t *testing.T) {
	longtest.FromCI(t, "it stores and loads 300,000 delayed records")
	const delayed = 300_000
	l := newLeader(t, Config{Later: true}, delayed+1)
	began := l.now
	due := func(offset int64) time.Time {
		return began.Add(time.Hour + time.Duration(offset*7919%delayed)*time.Second)
	}
	l.fill = func(offset int64, b *Read) {
		if offset < delayed {
			b.Later = append(b.Later, Later{Offset: offset, NotBefore: due(offset)})
		}
	}
	l.want("a", delayed)
	l.say("a", delayed, Ack, Options{})
	l.store()
	l.wantSmall(3 << 20)
	l.failOver()
	l.now = began.Add(time.Hour + 999*time.Second)
	for done := 0; done < 1000; l.store() {
		some := l.take("a", 100)
		if len(some) == 0 {
			t.Fatalf("%d of the 1000 records that are due were delivered", done)
		}
		for _, offset := range some {
			if done++; due(offset).After(l.now) {
				t.Fatalf("offset %d is delivered early", offset)
			}
			l.say("a", offset, Ack, Options{})
		}
	}
	l.want("a")
	l.wantSmall(3 << 20)
	l.Discard(l.now, 0, delayed, nil)
	if l.store(); l.state.Start() != delayed+1 || l.state.Len() != 0 || sorted.Map(&l.runs.tree).Len() != 0 {
		t.Errorf("after a purge the state begins at %d and has %d batches", l.state.Start(), l.state.Len())
	}
}

func TestManyRecordsOfOneKeyHoldUpNothing(t *testing.T) {
	const records = 300_001
	l := newLeader(t, Config{Ordered: true}, records)
	l.fill = func(offset int64, b *Read) {
		key := uint64(1)
		if offset == records-1 {
			key = 2
		}
		b.Keys = append(b.Keys, Keyed{offset, key})
	}
	l.want("a", 0)
	l.want("b", records-1)
	if l.Ready() != 0 || l.Blocked() != records-2 {
		t.Errorf("%d records are ready, and %d blocked", l.Ready(), l.Blocked())
	}
	l.say("a", 0, Ack, Options{})
	l.store()
	l.want("a", 1)
	l.wantSmall(1 << 20)
}

// However records end, nothing is kept of them behind one that stays open.
func TestFinishedRecordsMerge(t *testing.T) {
	l := newLeader(t, Config{}, 20_000)
	l.take("a", 1)
	l.say("a", 0, Release, Options{Delay: 30 * 24 * time.Hour})
	for some := l.take("a", 500); some != nil; some = l.take("a", 500) {
		for _, offset := range some {
			l.say("a", offset, []Verdict{Ack, Reject, Gap}[offset%3], Options{})
		}
		l.store()
	}
	if l.state.Len() != 2 || sorted.Map(&l.runs.tree).Len() != 2 || l.state.Finished() != l.records-1 {
		t.Errorf("%d batches are stored and %d runs kept for %d finished records", l.state.Len(), sorted.Map(&l.runs.tree).Len(), l.state.Finished())
	}
}

// Dead letters that cannot be written for long take neither memory nor large writes, and come in
// their order when they can.
func TestBacklogOfDeadLetters(t *testing.T) {
	l := newLeader(t, Config{DeadLetters: true}, 20_000)
	reason := func(offset int64) string { return fmt.Sprintf("%-1000d", offset) }
	for some := l.take("a", 500); some != nil; some = l.take("a", 500) {
		for _, offset := range some {
			l.say("a", offset, Reject, Options{Reason: reason(offset)})
		}
		l.store()
	}
	l.wantSmall(3 << 20)
	l.failOver()
	l.SetProducer(Producer{ID: 1})
	if batches := l.store(); batches > sizes.numberedRuns {
		t.Errorf("a new producer has changed %d batches", batches)
	}
	for next := int64(0); next < l.records; l.store() {
		deadLetters := l.DeadLetters(500)
		if len(deadLetters) == 0 {
			t.Fatalf("no dead letter comes after %d", next)
		}
		for _, deadLetter := range deadLetters {
			if deadLetter.Offset != next || deadLetter.Number != next+1 || deadLetter.Reason != reason(next) {
				t.Fatalf("the dead letter of offset %d is %+v", next, deadLetter)
			}
			next++
		}
		l.ConfirmDeadLetters(next, 0)
	}
	if l.state.Start() != l.records {
		t.Errorf("the state begins at %d", l.state.Start())
	}
}

func TestReasonsOfOneWriteAreBounded(t *testing.T) {
	l := newLeader(t, Config{DeadLetters: true}, 12_000)
	l.cfg.MaxAcquired = int(l.records)
	for l.take("a", 1000) != nil {
	}
	for offset := range l.records {
		l.say("a", offset, Reject, Options{Reason: fmt.Sprint(offset, strings.Repeat("é", 495))})
	}
	if l.store(); l.state.Bytes() > mostReasons+1<<20 || l.Count(Archiving) != l.records {
		t.Errorf("%d dead letters take %d bytes", l.Count(Archiving), l.state.Bytes())
	}
}

func TestRecordsThatAreBroughtBackKeepTheirOrder(t *testing.T) {
	for _, failOver := range []bool{false, true} {
		l := newLeader(t, Config{Ordered: true}, 4)
		l.fill = func(offset int64, b *Read) { b.Keys = append(b.Keys, Keyed{offset, 7}) }
		finish := func(offsets ...int64) {
			for _, offset := range offsets {
				l.want("a", offset)
				l.say("a", offset, Ack, Options{})
				l.store()
			}
		}
		finish(0, 1)
		l.want("b", 2)
		l.say("b", 2, Extend, Options{})
		l.BringBack(l.now, 0, 1, 0, nil)
		if l.store(); failOver {
			l.failOver()
		}
		l.want("a") // b has one with the key
		l.say("b", 2, Release, Options{})
		l.store()
		finish(0, 1, 2, 3)
	}
}

func TestClockSteps(t *testing.T) {
	for _, step := range []time.Duration{8 * time.Hour, -8 * time.Hour} {
		l := newLeader(t, Config{Later: true}, 2)
		l.want("a", 0, 1)
		l.say("a", 1, Release, Options{Delay: 20 * time.Minute})
		l.store()
		l.SetWallOffset(step)
		l.say("a", 0, Ack, Options{}) // its lock has not run out
		if step > 0 {
			l.want("a", 1) // the machine has slept for longer than the retry waits
			l.say("a", 1, Ack, Options{})
		}
		l.records++
		due := l.now.Add(step + 10*time.Minute)
		l.fill = func(offset int64, b *Read) {
			if offset == 2 {
				b.Later = append(b.Later, Later{Offset: 2, NotBefore: due})
			}
		}
		l.want("a")
		if at, _ := l.Deadline(); at.Sub(l.now) != 10*time.Minute {
			t.Errorf("after a step of %v, a delay of 10 minutes takes %v", step, at.Sub(l.now))
		}
		l.now = l.now.Add(10 * time.Minute)
		l.want("a", 2)
		l.say("a", 2, Ack, Options{})
		if l.now = l.now.Add(10 * time.Minute); step < 0 {
			l.want("a", 1)
		}
	}
}

// A lock survives its leader if it was renewed, is two seconds old, or was handed over. Short jobs
// cost no write for that.
func TestLocksOutliveTheLeader(t *testing.T) {
	for name, c := range map[string]struct {
		before     func(l *leader)
		lockStored bool
	}{
		"young":       {func(l *leader) { l.Tick(l.now.Add(storeLockAfter - time.Millisecond)) }, false},
		"old":         {func(l *leader) { l.Tick(l.now.Add(storeLockAfter)) }, true},
		"renewed":     {func(l *leader) { l.say("a", 0, Extend, Options{}) }, true},
		"handed over": {func(l *leader) { l.KeepLocks(l.now, nil) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t, Config{}, 1)
			l.want("a", 0)
			if c.before(l); (l.store() > 0) != c.lockStored {
				t.Fatalf("something was written: %v", !c.lockStored)
			}
			l.now = l.now.Add(time.Minute) // no node led for longer than the lock
			if l.failOver(); !c.lockStored {
				l.want("b", 0)
				return
			}
			l.want("b")
			l.say("a", 0, Ack, Options{})
		})
	}
}

func TestRecordsThatWereNotStartedKeepTheirDeliveries(t *testing.T) {
	l := newLeader(t, Config{DeliveryLimit: 1, DeadLetters: true, Backoff: func(int) time.Duration { return time.Hour }}, 1)
	for range 3 {
		l.want("a", 0)
		l.say("a", 0, Extend, Options{})
		l.say("a", 0, Return, Options{})
		l.store()
		l.failOver()
	}
	if l.Count(Archiving) != 0 || l.state.Len() != 0 {
		t.Errorf("the state is %+v", l.state.State())
	}
}

// lostFile takes pages, and does not give them back.
type lostFile struct{ spill.File }

var errLost = errors.New("input/output error")

func (lostFile) WriteAt(b []byte, _ int64) (int, error) { return len(b), nil }
func (lostFile) ReadAt([]byte, int64) (int, error)      { return 0, errLost }

// If a page cannot be read, nothing is delivered or stored that rests on a guess.
func TestLostPages(t *testing.T) {
	tinyPages(t)
	l := newLeader(t, Config{Later: true}, 200)
	l.pages = spill.New(spill.Config{Create: func() (spill.File, error) { return lostFile{}, nil }})
	l.fill = func(offset int64, b *Read) {
		b.Later = append(b.Later, Later{Offset: offset, NotBefore: l.now.Add(time.Hour + time.Duration(offset)*time.Second)})
	}
	l.want("a")
	l.Begin()
	l.store()
	stored := l.state.State()
	l.now = l.now.Add(2 * time.Hour)
	l.want("a")
	l.Discard(l.now, 0, 100, nil)
	if l.store(); !errors.Is(l.Err(), errLost) || fmt.Sprint(l.state.State()) != fmt.Sprint(stored) {
		t.Errorf("the error is %v, and the state begins at %d", l.Err(), l.state.Start())
	}
}
