package sharehub

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// pacedFetch is a fetch of a client that asks for 500 records.
func (r *rig) pacedFetch(member string, pace *Pace) []int64 {
	allowance, _ := pace.Allowance(r.hub, false)
	taken, err := r.Take(&Fetch{Member: member, Pace: pace, Allowance: allowance, Limits: share.Limits{MaxRecords: 500}, MaxBytes: 1 << 20})
	if err != nil {
		r.t.Error(err)
	}
	taken.Release()
	var offsets []int64
	for _, d := range taken.Deliveries {
		for offset := d.First; offset <= d.Last; offset++ {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// Three workers take what they get, work on one job after the other, and acknowledge all of them at
// the end. A burst in one batch runs once, and each has about a third of it.
func TestBurstOfSlowJobs(t *testing.T) {
	for _, c := range []struct {
		jobs int
		each time.Duration
	}{{30, 2 * time.Second}, {300, 2 * time.Second}, {9, 25 * time.Second}} {
		t.Run(fmt.Sprint(c.jobs, " of ", c.each), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				jobs := newTestLog(t)
				r := newRig(t, &testStore{}, jobs, share.Config{Paced: true})
				var wg sync.WaitGroup
				var ran [3]int
				end := time.Now().Add(time.Duration(c.jobs) * c.each)
				for i := range ran {
					wg.Go(func() {
						for member, pace := fmt.Sprint(i), new(Pace); time.Now().Before(end); {
							got := r.pacedFetch(member, pace)
							<-time.After(max(time.Duration(len(got))*c.each, 500*time.Millisecond))
							if ran[i] += len(got); got != nil && r.accept(member, got...) != nil {
								t.Errorf("worker %d has lost %v", i, got)
							}
						}
					})
				}
				synctest.Wait()
				jobs.publish(record.None, slices.Repeat([]string{"job"}, c.jobs)...)
				wg.Wait()
				if ran[0]+ran[1]+ran[2] != c.jobs || slices.Max(ran[:])-slices.Min(ran[:]) > max(2, c.jobs/20) {
					t.Errorf("the workers ran %v of %d jobs", ran, c.jobs)
				}
			})
		})
	}
}

func TestPaceGrowsWithFastJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, pace := newTestLog(t), new(Pace)
		for range 30 {
			jobs.publish(record.None, slices.Repeat([]string{"job"}, 100)...)
		}
		r := newRig(t, &testStore{}, jobs, share.Config{Paced: true})
		var sizes []int
		poll := func() {
			got := r.pacedFetch("a", pace)
			if more := r.pacedFetch("a", pace); len(got) < 500 && more != nil {
				t.Fatalf("with %d records, a client that fetches ahead gets %d more", len(got), len(more))
			} else if got = append(got, more...); got != nil {
				r.mustAccept("a", got...)
			}
			sizes = append(sizes, len(got))
		}
		for range 4 {
			poll()
		}
		<-time.After(time.Minute) // the next jobs may be of another kind
		if poll(); !slices.Equal(sizes, []int{1, 4, 20, 100, 1}) {
			t.Errorf("the polls have %v records", sizes)
		}
		if got := r.fetch(Fetch{Member: "paces itself"}); len(got) < 500 {
			t.Errorf("a member that paces itself gets %d records", len(got))
		}
	})
}

// Jobs that wait in a client would hold up urgent ones, start after their expiry or outside of the
// rate, and take the places of idle workers.
func TestPaceOfGroupsThatChooseTheNextJob(t *testing.T) {
	rate, concurrency := limiter.Limit{Rate: 100, Per: time.Minute}, limiter.Limit{Concurrency: 5}
	for name, c := range map[string]struct {
		group share.Config
		want  int64 // jobs of 30 ms
	}{
		"plain":           {share.Config{}, 400},
		"priorities":      {share.Config{Priorities: true}, 3},
		"fair":            {share.Config{Fair: true}, 3},
		"concurrency":     {share.Config{Limits: limiter.Limits{Queue: concurrency}}, 3},
		"key concurrency": {share.Config{Limits: limiter.Limits{Key: concurrency}}, 3},
		"rate":            {share.Config{Limits: limiter.Limits{Queue: rate}}, 1},
		"key rate":        {share.Config{Limits: limiter.Limits{Key: rate}}, 1},
		"ttl of a job":    {share.Config{Expiry: share.Expiry{Headers: true}}, 3},
		"short ttl":       {share.Config{Expiry: share.Expiry{TTL: 100 * time.Second}}, 33},
		"long ttl":        {share.Config{Expiry: share.Expiry{TTL: time.Hour}}, 400},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, pace := newRig(t, &testStore{}, newTestLog(t), share.Config{Paced: true}), new(Pace)
				c.group.LockDuration = r.LockDuration()
				pace.note(r.hub.now(), &c.group, holding{in: r.Partition}, 0)
				<-time.After(3 * time.Second)
				pace.note(r.hub.now(), &c.group, holding{in: r.Partition}, 100)
				if got, _ := pace.Allowance(r.hub, false); got != c.want {
					t.Errorf("a member may hold %d jobs, want %d", got, c.want)
				}
				if got, _ := pace.Allowance(r.hub, true); got != 400 {
					t.Errorf("a member that asks for an exact number may hold %d jobs", got)
				}
			})
		})
	}
}

// A client that fetches from three nodes at once may work on the jobs of the other two first.
func TestLockCoversTheJobsOfOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, pace := newTestLog(t), new(Pace)
		jobs.publish(record.None, "job")
		r := newRig(t, &testStore{}, jobs, share.Config{Paced: true})
		if got := r.fetch(Fetch{Member: "a", Pace: pace, Allowance: 1, Nodes: 3}); len(got) != 1 {
			t.Fatalf("the first fetch gets %v", got)
		}
		<-time.After(3*r.LockDuration() - time.Second)
		if more, _ := pace.Allowance(r.hub, false); more != 0 {
			t.Errorf("the member may have %d more while its job is not finished", more)
		}
		if got := r.fetch(Fetch{Member: "paces itself", Nodes: 3}); len(got) != 0 {
			t.Fatalf("another member gets %v before the third lock time is over", got)
		}
		<-time.After(2 * time.Second)
		if got := r.fetch(Fetch{Member: "paces itself", Nodes: 3}); len(got) != 1 {
			t.Fatalf("after three lock times another member gets %v", got)
		}
		<-time.After(r.LockDuration() + time.Second)
		if got := r.fetch(Fetch{Member: "b"}); len(got) != 1 {
			t.Errorf("a member that paces itself has one lock time, but then another gets %v", got)
		}
	})
}
