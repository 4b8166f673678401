package declare

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// CheckFile returns the first mistake of a file that shows without a cluster, for a node with these settings.
func CheckFile(ctx context.Context, w *declared.Wanted, node *configs.Settings) error {
	var check apply.Declarer = func(ctx context.Context, e declared.Entry, _ declared.Mode) (o declared.Outcome, _ error) {
		if err := checkThing(ctx, e.Thing, node); err != nil {
			o = declared.Outcome{Result: declared.Failed, Detail: admin.PlainText(err)}
		}
		return o, nil
	}
	plan, err := check.Plan(ctx, w)
	return cmp.Or(err, plan.Err())
}

func checkThing(ctx context.Context, thing declared.Thing, node *configs.Settings) error {
	if s, ok := thing.(*declared.Schedule); ok && !s.Absent {
		call, err := scheduleCall(s)
		now := time.UnixMilli(time.Now().UnixMilli()) // there is no node yet, and nothing is stored
		return cmp.Or(err, queueapi.CheckSchedule(&call, now))
	}
	return apply.CheckThing(ctx, thing, node)
}
