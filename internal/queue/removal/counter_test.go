package removal

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Two partitions have one job each, with the same id, and one of the jobs expires. The other may be dropped as its
// duplicate, so both count, whichever partition responds first.
func TestDuplicateOfAnExpiringJobCounts(t *testing.T) {
	q := question{Queue: &sharehub.Change{After: share.RemovalRules{Dedup: limiter.Dedup{Window: time.Hour}}}}
	for first := range 2 {
		var sum total
		for i := range 2 {
			f := sharehub.Forecast{Jobs: 1, Firsts: []limiter.Claim{{Place: limiter.Place{Partition: int32(i)}}}}
			if i == first {
				f.Removal = queuewire.Removal{Count: 1, Causes: []string{share.ByExpiry}}
			}
			sum.add(q, &f)
		}
		if got := sum.result(); got.Count != 2 || !got.UpTo {
			t.Errorf("with the expiring job in partition %d, the result is %+v", first, got)
		}
	}
}

func TestUncountedEarlyJobsAreNotZero(t *testing.T) {
	var sum total
	sum.addEarly(&sharehub.Forecast{Jobs: 5, Early: new(int64(2))}, true)
	sum.addEarly(&sharehub.Forecast{Jobs: 4}, true) // from release 0.5
	if got := sum.early; got.Count != 6 || !got.UpTo || got.Unknown {
		t.Errorf("the count is %+v, want up to 6", got)
	}
	sum.addEarly(&sharehub.Forecast{}, false)
	if !sum.early.Unknown {
		t.Error("a leader that does not respond counts as 0")
	}
}
