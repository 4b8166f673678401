package share

import (
	"testing"
	"time"
)

// The state has so many runs that most are in pages.
func TestTrialOfAPagedPartition(t *testing.T) {
	const jobs = 30_000
	now := time.Unix(1e9, 0)
	var state State
	for i := range int64(jobs) {
		state.Batches = append(state.Batches, Batch{First: i, Last: i, Status: Available, Deliveries: int16(1 + i%3)})
	}
	p := New(now, Config{}, state)
	if _, ok := p.Copy(jobs / 2); ok {
		t.Error("the copy has no limit")
	}
	copied, ok := p.Copy(jobs)
	o := NewTrial(now, 0, RemovalRules{LimitAtTake: 3, DeadLetters: true}, copied).Outcome(now)
	if !ok || p.paged == 0 || o.Removed != jobs/3 || o.Lost != 0 || p.Count(Available) != jobs {
		t.Errorf("copied: %t, with %d pages; the outcome is %+v, and the original has %d jobs", ok, p.paged, o, p.Count(Available))
	}
}
