package sharehub

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// slowLimiter takes some time for each request.
type slowLimiter struct {
	claimLog
	takes time.Duration
}

func (l *slowLimiter) Claim(ctx context.Context, r *limiter.Claims) ([]limiter.Place, error) {
	wait.For(ctx, l.takes)
	return l.claimLog.Claim(ctx, r)
}

// The first request to the limiter has one record, and the second has the others. If the second
// answer is too late, the take gets that one record.
func TestATakeThatWaitsForClaimsGetsAWholeBatch(t *testing.T) {
	for takes, want := range map[time.Duration]int64{undecidedWait / 10: 3, undecidedWait * 3 / 4: 1} {
		synctest.Test(t, func(t *testing.T) {
			jobs, hub := newTestLog(t), deadLetterHub(t, &testStore{}, nil)
			defer hub.Close()
			hub.cfg.Limiter = &slowLimiter{takes: takes}
			hub.cfg.Rules = func(share.Key) share.Config {
				return share.Config{LockDuration: time.Minute, MaxAcquired: 10, Dedup: limiter.Dedup{Window: time.Hour}}
			}
			jobs.publishNow("a", queuewire.HeaderID, "a")
			p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			jobs.publishNow("b", queuewire.HeaderID, "b")
			jobs.publishNow("c", queuewire.HeaderID, "c")

			taken, err := p.Lease(t.Context(), Fetch{Member: "m", MaxBytes: 1 << 20, Limits: share.Limits{MaxRecords: 10, SameKey: true}})
			defer taken.Release()
			var got int64
			for _, d := range taken.Deliveries {
				got += d.Last - d.First + 1
			}
			if err != nil || got != want {
				t.Errorf("the limiter takes %v: got %d records and %v, want %d", takes, got, err, want)
			}
		})
	}
}

// The ordinary job has claimed its id when the take arrives, and the urgent one has not.
func TestATakeWaitsForTheClaimOfAnUrgentJob(t *testing.T) {
	for takes, want := range map[time.Duration]int64{undecidedWait / 10: 1, 2 * undecidedWait: 0} {
		synctest.Test(t, func(t *testing.T) {
			jobs, hub := newTestLog(t), deadLetterHub(t, &testStore{}, nil)
			defer hub.Close()
			hub.cfg.Limiter = &slowLimiter{takes: takes}
			hub.cfg.Rules = func(share.Key) share.Config {
				return share.Config{LockDuration: time.Minute, MaxAcquired: 10, Priorities: true, Dedup: limiter.Dedup{Window: time.Hour}}
			}
			jobs.publishNow("ordinary", queuewire.HeaderID, "a")
			p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
			if err != nil {
				t.Fatal(err)
			}
			if err := p.ClaimAll(t.Context()); err != nil {
				t.Fatal(err)
			}
			jobs.publishNow("urgent", queuewire.HeaderID, "b", queuewire.HeaderPriority, "9")

			taken, err := p.Lease(t.Context(), Fetch{Member: "m", MaxBytes: 1 << 20, Limits: share.Limits{MaxRecords: 1, Exact: true}})
			defer taken.Release()
			if err != nil || len(taken.Deliveries) != 1 || taken.Deliveries[0].First != want {
				t.Errorf("the limiter takes %v: got %+v and %v, want offset %d", takes, taken.Deliveries, err, want)
			}
		})
	}
}
