package sharehub

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// The log's start passes records in every state, while nobody reads. Who looks is not told of
// records that are gone. A worker keeps what it has, and what it releases is not delivered again.
func TestLogStartPassesRecords(t *testing.T) {
	jobs := newTestLog(t)
	for range 4 {
		jobs.publish(record.None, "x", "y")
	}
	hub := deadLetterHub(t, &testStore{}, nil)
	defer hub.Close()
	p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	<-p.loaded
	take := func(records int) []share.Delivery {
		t.Helper()
		taken, err := p.Take(&Fetch{Member: "a", Limits: share.Limits{MaxRecords: records, Exact: true}, MaxBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		taken.Release()
		return taken.Deliveries
	}
	say := func(offset int64, what share.Verdict, delay time.Duration) {
		t.Helper()
		done := make(chan error, 1)
		acks := []share.Acknowledgement{{First: offset, Last: offset, Verdicts: []share.Verdict{what}, Options: share.Options{Delay: delay}}}
		p.Acknowledge("a", acks, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Errorf("offset %d: %v", offset, err)
		}
	}
	counts := func(what string, want queuewire.Counts) {
		t.Helper()
		stats, _ := hub.Stats(true)
		all := stats[Queue{Group: "workers"}].Counts
		v, err := p.View(t.Context(), 0, 100)
		if err != nil {
			t.Fatal(err)
		}
		want.Oldest = v.Oldest
		if v.Counts != want || all != want {
			t.Errorf("%s: who looks sees %+v, the metrics %+v; want %+v", what, v.Counts, all, want)
		}
		for _, r := range v.Runs {
			if r.First < jobs.LogStartOffset() && r.State != queuewire.Locked {
				t.Errorf("%s: who looks sees %+v, which is gone", what, r)
			}
		}
	}
	take(3)
	say(2, share.Release, time.Hour)
	counts("before", queuewire.Counts{Ready: 5, Locked: 2, Delayed: 1, Retrying: 1})
	jobs.mu.Lock()
	jobs.start = 4
	jobs.mu.Unlock()
	counts("after the log's start has moved", queuewire.Counts{Ready: 4, Locked: 2})
	say(0, share.Ack, 0)
	say(1, share.Release, 0)
	counts("when the worker is done", queuewire.Counts{Ready: 4})
	if d := take(1); len(d) != 1 || d[0] != (share.Delivery{First: 4, Last: 4, Deliveries: 1}) {
		t.Errorf("the next delivery is %+v", d)
	}
}
