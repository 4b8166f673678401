package share

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// failing is a partition with one member, whose records are in a log of one batch each.
type failing struct {
	t   *testing.T
	now time.Time
	p   *Partition
	log []Read
}

func newFailing(t *testing.T, cfg Config, records int) *failing {
	t.Helper()
	cfg.LockDuration, cfg.MaxAcquired, cfg.BehindAfter = time.Minute, 100, 3
	f := &failing{t: t, now: time.Unix(1_700_000_000, 0)}
	f.p = New(f.now, cfg, State{})
	f.p.FollowLogEnd(func() int64 { return int64(len(f.log)) })
	for range records {
		f.publish(1, 0)
	}
	return f
}

func (f *failing) publish(key uint64, priority uint8) {
	offset := int64(len(f.log))
	f.log = append(f.log, Read{First: offset, Last: offset, Keys: []Keyed{{offset, key}}, Priorities: []Prioritized{{offset, priority}}})
}

// work takes one record, and returns its offset or -1. It releases the bad ones, and accepts the others.
func (f *failing) work(bad ...int64) int64 {
	f.t.Helper()
	if f.p.cfg.FollowsLog() {
		f.p.See(f.now, Reading{From: f.p.End(), To: int64(len(f.log)), Batches: f.log[f.p.End():]})
	}
	first, _, _ := f.p.Next(f.now)
	got := f.p.Acquire(f.now, "a", Reading{From: first, To: int64(len(f.log)), Batches: f.log[first:]}, Limits{MaxRecords: 1, Exact: true})
	if len(got) == 0 {
		return -1
	}
	ack := Acknowledgement{First: got[0].First, Last: got[0].Last, Verdicts: []Verdict{Ack}}
	if slices.Contains(bad, ack.First) {
		ack.Verdicts[0] = Release
	}
	if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{ack}, nil); err != nil {
		f.t.Fatal(err)
	}
	f.p.Flush()
	f.p.Written(f.now)
	return ack.First
}

// delivers checks the next deliveries, of which those of record 0 fail.
func (f *failing) delivers(want ...int64) {
	f.t.Helper()
	var got []int64
	for range want {
		got = append(got, f.work(0))
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("the deliveries are %v, want %v", got, want)
	}
}

func TestFailingRecordGoesBehindTheWaitingOnes(t *testing.T) {
	for name, cfg := range map[string]Config{"plain": {}, "delays": {Later: true}, "fair": {Fair: true}, "priorities": {Priorities: true}} {
		t.Run(name, func(t *testing.T) {
			f := newFailing(t, cfg, 4)
			f.delivers(0, 0, 0, 1)
			if ready := f.p.Ready() + 4 - f.p.End(); ready != 3 || f.p.Blocked() != 0 {
				t.Errorf("%d records are ready, and %d blocked", ready, f.p.Blocked())
			}
			f.publish(1, 0)
			f.delivers(2, 3, 0, 4, 0, 0)
		})
	}
}

func TestFailingRecordKeepsItsPlaceInItsKey(t *testing.T) {
	newFailing(t, Config{Ordered: true}, 2).delivers(0, 0, 0, 0, 0)

	f := newFailing(t, Config{}, 3)
	f.delivers(0, 0, 0, 1)
	cfg := f.p.cfg
	cfg.Ordered = true
	f.p.SetConfig(cfg)
	f.delivers(0, 0)
}

func TestUsedUpRecordIsGivenUpAtTheNextTake(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 3, LimitAtTake: true, DeadLetters: true}, 3)
	f.delivers(0, 0, 0, 1)
	if n := f.p.Count(Archiving); n != 1 {
		t.Errorf("there are %d dead letters", n)
	}
}

func TestFailingRecordDoesNotWaitForAHeldKey(t *testing.T) {
	f := newFailing(t, Config{KeyLimits: true}, 1)
	f.publish(2, 0)
	f.p.HoldKey(2)
	f.delivers(0, 0, 0, 0, 0)
}

// Record 1 never gets its turn, because urgent records keep coming.
func TestFailingRecordDoesNotStarveBehindALowPriority(t *testing.T) {
	f := newFailing(t, Config{Priorities: true}, 0)
	f.publish(1, 9)
	f.publish(1, 0)
	f.delivers(0, 0, 0)
	for range 2 * spareDeliveries {
		f.publish(1, 9)
		if f.work(0) == 0 {
			return
		}
	}
	t.Error("the failing record is not delivered again")
}

func TestManyFailingRecordsTakeTurns(t *testing.T) {
	tinyPages(t)
	const records = 200
	f := newFailing(t, Config{Fair: true}, records)
	var bad []int64
	for offset := int64(0); offset < records; offset += 2 {
		bad = append(bad, offset)
	}
	for range records/2 + 3*len(bad) {
		f.work(bad...)
	}
	for range 2 {
		for _, want := range bad {
			if got := f.work(bad...); got != want {
				t.Fatalf("offset %d is delivered, want %d", got, want)
			}
		}
	}
}

// crasher is a worker that holds up to ten records, works on them in the order in which it got them, and
// dies at a bad one.
type crasher struct {
	fetch   int           // how many records it asks for at a time
	fills   bool          // it asks again until it has ten
	step    time.Duration // how long a fetch takes
	timeOut bool          // its locks run out; otherwise it leaves
}

// live runs the worker until it dies or has no more records. It returns the records that it got.
func (c crasher) live(l *leader, bad ...int64) (got []int64) {
	for len(got) < 10 {
		l.now = l.now.Add(c.step)
		more := l.take("a", min(c.fetch, 10-len(got)))
		if got = append(got, more...); len(more) == 0 || !c.fills {
			break
		}
	}
	for _, offset := range got {
		if slices.Contains(bad, offset) {
			break
		}
		l.say("a", offset, Ack, Options{})
	}
	if c.timeOut {
		l.now = l.now.Add(l.cfg.LockDuration)
	} else {
		l.Leave(l.now, "a")
	}
	l.Next(l.now) // an idle worker asks before the release is stored, and during the backoff
	l.store()
	l.Next(l.now)
	if l.cfg.Backoff != nil {
		l.now = l.now.Add(l.cfg.Backoff(0))
	}
	return got
}

func TestBatchMatesOfBadRecordsAreDone(t *testing.T) {
	workers := map[string]crasher{
		"batch":                   {fetch: 10, step: time.Millisecond, timeOut: true},
		"prefetch":                {fetch: 10, fills: true, step: time.Millisecond},
		"one by one":              {fetch: 1, fills: true, step: time.Millisecond},
		"clock that stands still": {fetch: 1, fills: true},
	}
	configs := map[string]Config{
		"plain": {}, "delays": {Later: true}, "fair": {Fair: true}, "priorities": {Priorities: true},
		"backoff": {Backoff: func(int) time.Duration { return time.Minute }},
	}
	for worker, c := range workers {
		for config, cfg := range configs {
			t.Run(fmt.Sprint(worker, ", ", config), func(t *testing.T) {
				for pair := range int64(100) {
					if pair/10 <= pair%10 {
						batchMatesAreDone(t, c, cfg, slices.Compact([]int64{pair / 10, pair % 10}))
					}
				}
			})
		}
	}
}

func batchMatesAreDone(t *testing.T, c crasher, cfg Config, bad []int64) {
	cfg.BehindAfter = 3
	l := newLeader(t, cfg, 10)
	var deliveries [10]int
	for range 20 {
		for _, offset := range c.live(l, bad...) {
			deliveries[offset]++
		}
	}
	for offset, n := range deliveries {
		done := l.Job(l.now, int64(offset)).Status == Acknowledged
		if slices.Contains(bad, int64(offset)) {
			if done || n < 8 {
				t.Fatalf("of the bad records %v, %d is done (%v) or starves: the deliveries are %v", bad, offset, done, deliveries)
			}
		} else if !done || n > cfg.BehindAfter+len(bad) {
			t.Fatalf("with the bad records %v, %d is done late or never: the deliveries are %v", bad, offset, deliveries)
		}
	}
}

// Many batches are in one lap, and part of them is paged out.
func TestBatchMatesInALongLapAreDone(t *testing.T) {
	tinyPages(t)
	const records = 300
	var bad []int64
	for offset := int64(0); offset < records; offset += 13 {
		bad = append(bad, offset, offset+2)
	}
	bad = bad[:len(bad)-1] // it is beyond the log
	for _, c := range []crasher{{fetch: 10, step: 1}, {fetch: 1, fills: true, step: 1}} {
		l := newLeader(t, Config{BehindAfter: 3, Later: true}, records)
		l.FollowLogEnd(func() int64 { return records })
		for range 1000 {
			c.live(l, bad...)
		}
		if left := l.Count(Available); l.End() != records || left != int64(len(bad)) {
			t.Errorf("%+v leaves %d records below %d, want the %d bad ones", c, left, l.End(), len(bad))
		}
	}
}

func TestBatchIsNotRotatedWhereRecordsKeepTheirPlace(t *testing.T) {
	for _, cfg := range []Config{{}, {Ordered: true, BehindAfter: 3}} {
		l := newLeader(t, cfg, 3)
		for range 6 {
			if got := (crasher{fetch: 10}).live(l, 0); !slices.Equal(got, []int64{0, 1, 2}) {
				t.Fatalf("the worker gets %v", got)
			}
		}
	}
}

func TestSnoozedRecordsLetTheOthersPass(t *testing.T) {
	f := newFailing(t, Config{}, 3)
	var got []int64
	for range 4 {
		first, _, _ := f.p.Next(f.now)
		d := f.p.Acquire(f.now, "a", Reading{From: first, To: 3, Batches: f.log[first:]}, Limits{MaxRecords: 1, Exact: true})[0]
		got = append(got, d.First)
		ack := Acknowledgement{First: d.First, Last: d.Last, Verdicts: []Verdict{Snooze}, Options: Options{Delay: time.Second}}
		if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{ack}, nil); err != nil {
			t.Fatal(err)
		}
		f.p.Flush()
		f.p.Written(f.now)
		f.now = f.now.Add(2 * time.Second)
	}
	if !slices.Equal(got, []int64{0, 1, 2, 0}) {
		t.Errorf("the deliveries are %v", got)
	}
}
