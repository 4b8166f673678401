package sharehub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// watch starts a watch. The channel gets the number of records that it reports.
func (r *rig) watch(early bool) <-chan int64 {
	reported := make(chan int64, 1)
	r.Watch(time.Minute, early, func(ready int64, _ error) { reported <- ready })
	return reported
}

// announced proposes records up to end, and reports whether that has ended the watch.
func (r *rig) announced(watch <-chan int64, end int64) bool {
	r.Proposed(end)
	synctest.Wait()
	return len(watch) > 0 && <-watch > 0
}

// wantLease checks how long a take needs, and whether it gets a job.
func (r *rig) wantLease(f Fetch, after time.Duration, jobs int) {
	r.t.Helper()
	began := time.Now()
	f.Member = "m"
	f.MaxBytes = 1 << 20
	f.Limits.MaxRecords = 1
	taken, err := r.Lease(r.t.Context(), f)
	taken.Release()
	if took := time.Since(began); err != nil || took != after || len(taken.Deliveries) != jobs {
		r.t.Fatalf("the take got %v after %v, want %d jobs after %v; %v", taken.Deliveries, took, jobs, after, err)
	}
}

func TestATakeWaitsForAnAnnouncedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		r := newRig(t, &testStore{known: true}, jobs, share.Config{})
		for end := int64(1); end <= 2; end++ {
			if !r.announced(r.watch(true), end) {
				t.Fatalf("record %d is not announced", end)
			}
			time.AfterFunc(3*time.Millisecond, func() {
				jobs.publish(record.None, "job")
				r.Advanced(1)
			})
			r.wantLease(Fetch{Holder: true}, 0, 0) // its settlements must not wait
			r.wantLease(Fetch{}, 3*time.Millisecond, 1)
		}
	})
}

func TestARecordThatIsNeverCommittedDelaysTakesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &testStore{known: true}, newTestLog(t), share.Config{})
		if !r.announced(r.watch(true), 1) {
			t.Fatal("the record is not announced")
		}
		r.wantLease(Fetch{}, maxAnnouncedWait, 0)
		if r.announced(r.watch(true), 2) {
			t.Error("another record is announced, although no job was delivered")
		}
		r.wantLease(Fetch{}, 0, 0)
	})
}

func TestNoAnnouncementWhereItWouldNotHelp(t *testing.T) {
	for name, c := range map[string]struct {
		rules         share.Config
		ordinaryWatch bool
	}{
		"the queue is paused":         {rules: share.Config{Paused: true}},
		"an ordinary watch waits too": {ordinaryWatch: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, &testStore{known: true}, newTestLog(t), c.rules)
			early := r.watch(true)
			if c.ordinaryWatch {
				r.watch(false)
			}
			if r.announced(early, 1) {
				t.Errorf("%s, and the record is announced", name)
			}
		})
	}
}
