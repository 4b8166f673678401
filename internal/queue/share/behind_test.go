package share

import (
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
	ack := Acknowledgement{First: got[0].First, Last: got[0].Last, Types: []Type{Accept}}
	if slices.Contains(bad, ack.First) {
		ack.Types[0] = Release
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
