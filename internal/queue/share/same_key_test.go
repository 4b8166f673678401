package share

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// A change of the configs has the records read again, while their release is not stored yet.
func TestReleasedRecordsOfAKeyKeepTheirOrder(t *testing.T) {
	l := newLeader(t, Config{Ordered: true}, 2)
	l.keyed(func(int64) uint64 { return 1 })
	l.seeAll()
	if got := l.Acquire(l.now, "a", Reading{0, 2, []Read{{First: 0, Last: 1}}}, Limits{MaxRecords: 2, SameKey: true}); len(got) != 1 || got[0].Last != 1 {
		t.Fatalf("the member gets %v", got)
	}
	l.Leave(l.now, "a")
	cfg := l.cfg
	cfg.Expiry.TTL = time.Hour
	l.SetConfig(cfg)
	l.seeAll()
	l.store()
	l.want("b", 0)
}

// nextBatch returns what a member must get of one key: its unfinished records up to the first locked one.
// While one is locked, the batch must begin with a retry.
func nextBatch(records []modelRecord, most int) (batch []int64) {
	for offset, r := range records {
		switch {
		case r.status == Acquired && len(batch) > 0 && records[batch[0]].deliveries == 0:
			return nil
		case r.status == Acquired:
			return batch
		case r.status == Available && len(batch) < most:
			batch = append(batch, int64(offset))
		}
	}
	return batch
}

func TestBatchesOfAKeyAtRandom(t *testing.T) {
	const size = 6
	longtest.Check(t, func(rt *rapid.T) {
		l := newLeader(t, Config{Ordered: true, LimitAtTake: rapid.Bool().Draw(rt, "ofSQS"), Fair: rapid.Bool().Draw(rt, "fair")}, size)
		l.cfg.DeliveryLimit = 0
		l.SetConfig(l.cfg)
		l.keyed(func(int64) uint64 { return 1 })
		records := make([]modelRecord, size)
		for range 60 {
			l.seeAll()
			l.store()
			offset, step := rapid.Int64Range(0, size-1).Draw(rt, "offset"), rapid.IntRange(0, 6).Draw(rt, "step")
			switch r := &records[offset]; {
			case step < 2:
				most := size - int(offset)
				want, got := nextBatch(records, most), []int64(nil)
				for _, d := range l.Acquire(l.now, "a", Reading{0, size, []Read{{Last: size - 1}}}, Limits{MaxRecords: most, Exact: true, SameKey: true}) {
					for o := d.First; o <= d.Last; o++ {
						got, records[o] = append(got, o), modelRecord{status: Acquired, deliveries: int(d.Deliveries)}
					}
				}
				if !slices.Equal(got, want) {
					rt.Fatalf("the member gets %v, want %v", got, want)
				}
				l.StoreLocks(l.now, "a", nil)
			case step == 2:
				l.failOver()
			case r.status == Acquired && step == 3:
				l.say("a", offset, Ack, Options{})
				r.status = Acknowledged
			case r.status == Acquired:
				l.say("a", offset, Release, Options{})
				r.status = Available
			case r.status == Acknowledged:
				l.BringBack(l.now, offset, offset, 0, nil)
				*r = modelRecord{}
			}
		}
	})
}
