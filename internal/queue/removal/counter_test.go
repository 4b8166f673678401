package removal

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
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
