package jobs

import (
	"testing"

	"github.com/fanfold/fanfold/internal/queue/advice"
)

// The overview has room for eight lines, and many queues have a dead job.
func TestGrowingBacklogComesBeforeDeadJobs(t *testing.T) {
	growing, _ := GroupFinding(&advice.Advice{State: advice.Growing, Consumers: 1, Needed: 2})
	stuck, _ := GroupFinding(&advice.Advice{State: advice.Stuck})
	order := []Finding{stuck, {Kind: NoWorkers}, growing, {Kind: DeadJobs, Grave: true}, {Kind: Paused}}
	for i := range order[1:] {
		if CompareFindings(order[i], order[i+1]) >= 0 {
			t.Errorf("%q does not come before %q", order[i].Kind, order[i+1].Kind)
		}
	}
}

func TestOnlyAGroupThatLosesGroundIsFallingBehind(t *testing.T) {
	for name, c := range map[string]struct {
		advice advice.Advice
		fix    string
	}{
		"too slow":          {advice.Advice{Consumers: 1, Needed: 3, Arriving: 20, Processed: 10}, "run 3 consumers instead of 1"},
		"at its limit":      {advice.Advice{Consumers: 2, Needed: 2, Arriving: 20, Processed: 10, Limit: "add partitions"}, "add partitions"},
		"catching up":       {advice.Advice{Consumers: 1, Needed: 3, Arriving: 5, Processed: 10}, ""},
		"already scaled up": {advice.Advice{Consumers: 1, Needed: 1, Arriving: 10, Processed: 10}, ""},
	} {
		c.advice.State = advice.Growing
		if f, found := GroupFinding(&c.advice); found != (c.fix != "") || f.GroupRemedy() != c.fix {
			t.Errorf("%s: the finding is %+v, %t", name, f, found)
		}
	}
}
