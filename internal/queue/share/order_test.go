package share

import (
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
	if _, err := p.Acknowledge(now, "a", []Acknowledgement{{Types: []Type{Accept}}}, nil); err != nil {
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
