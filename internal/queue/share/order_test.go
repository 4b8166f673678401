package share

import (
	"slices"
	"testing"
	"time"
)

// A record is brought back while the write that finishes it is under way, so the stored start
// passes it. It must still leave the line of its key when it is finished again.
func TestRecordBelowTheStoredStartLeavesItsLine(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, DeliveryLimit: 5, MaxAcquired: 10, Ordered: true}, State{})
	log := func(last int64) Reading {
		return Reading{To: last + 1, Batches: []Read{{Last: last, Keys: []Keyed{{0, 7}, {2, 7}}}}}
	}
	p.Acquire(now, "a", log(0), Limits{MaxRecords: 1})
	if _, err := p.Acknowledge(now, "a", []Acknowledgement{{Verdicts: []Verdict{Ack}}}, nil); err != nil {
		t.Fatal(err)
	}
	p.Flush()
	p.BringBack(now, 0, 0, 0, nil)
	p.Written(now)
	p.See(now, log(2))
	p.LogStarts(2)
	p.Flush()
	p.Written(now)
	if d := p.Acquire(now, "a", log(2), Limits{MaxRecords: 1}); len(d) != 1 || d[0].First != 2 {
		t.Errorf("the next record of the key is not delivered: %+v", d)
	}
}

// The start moves back over a finished record while the write that finishes it is under way, so the
// record is written again. Whichever write is the last before a crash, the record stays finished.
func TestRecordStaysFinishedWhenTheStartMovesBackOverIt(t *testing.T) {
	now, stored := time.Unix(1_700_000_000, 0), &Stored{}
	cfg := Config{LockDuration: time.Minute, MaxAcquired: 10, Ordered: true}
	p := New(now, cfg, State{})
	log := Reading{To: 3, Batches: []Read{{Last: 2, Keys: []Keyed{{1, 7}, {2, 7}}}}}
	p.Acquire(now, "a", log, Limits{MaxRecords: 2})
	if _, err := p.Acknowledge(now, "a", []Acknowledgement{{Last: 1, Verdicts: []Verdict{Ack}}}, nil); err != nil {
		t.Fatal(err)
	}
	for write, want := range [][]Delivery{{{First: 2, Last: 2, Deliveries: 1}}, {{First: 0, Last: 0, Deliveries: 1}, {First: 2, Last: 2, Deliveries: 1}}} {
		changes, _ := p.Flush()
		stored.Apply(changes)
		if write == 0 {
			p.BringBack(now, 0, 0, 0, nil)
		}
		p.Written(now)
		next := Restore(now, 0, cfg, stored.Snapshot())
		if d := next.Acquire(now, "b", log, Limits{MaxRecords: 3}); !slices.Equal(d, want) {
			t.Errorf("a crash after write %d delivers %+v, want %+v", write, d, want)
		}
	}
}

// A record is accepted while its lock is being stored, so the start passes it before the stored start
// does. The next record of its key waits for the write after that.
func TestNextOfAKeyWaitsForTheStoredStart(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10, Ordered: true}, State{})
	log := Reading{To: 2, Batches: []Read{{Last: 1, Keys: []Keyed{{0, 7}, {1, 7}}}}}
	p.Acquire(now, "a", log, Limits{MaxRecords: 1})
	p.KeepLocks(now, nil)
	p.Flush()
	if _, err := p.Acknowledge(now, "a", []Acknowledgement{{Verdicts: []Verdict{Ack}}}, nil); err != nil {
		t.Fatal(err)
	}
	p.Written(now)
	if d := p.Acquire(now, "b", log, Limits{MaxRecords: 1}); len(d) != 0 {
		t.Fatalf("delivered before the acknowledgement is stored: %+v", d)
	}
	store(p, now)
	if d := p.Acquire(now, "b", log, Limits{MaxRecords: 1}); len(d) != 1 || d[0].First != 1 {
		t.Errorf("the next record of the key is not delivered: %+v", d)
	}
}
