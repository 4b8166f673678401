package push

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// unlessReported returns nil for a missing right that was the error of the last take too. That may last for months.
func (w *Worker) unlessReported(err error) error {
	before := w.denial
	w.denial = ""
	if is(err, queueapi.Denied) {
		w.denial = err.Error()
	}
	if w.denial != "" && w.denial == before {
		return nil
	}
	return err
}

// takeForOwner is take within the rights and the quota of the user who owns the work. Only taking depends on them:
// a request that is open when a right ends is still settled, so that its job does not run twice.
func (w *Worker) takeForOwner(ctx context.Context, take queueapi.Take) ([]heldJob, error) {
	w.refused = false // without a take, Run must pause
	for {
		pause, err := w.Queues.AdmitWork(w.Definition)
		if err != nil {
			return nil, err
		}
		if pause == 0 {
			break
		}
		if !wait.For(ctx, min(pause, time.Second)) { // the quota or the owner may change
			return nil, nil
		}
	}
	if d, _ := w.Queues.Definitions().Get(w.Definition); d.RunAs != nil {
		w.owner.User = d.RunAs.Principal
	}
	jobs, err := w.take(ctx, take)
	if len(jobs) == 0 {
		return nil, err
	}
	if err := w.Queues.Stopped(w.Queues.Definitions(), w.Definition); err != nil { // the right has ended during the wait
		w.giveBack(ctx, jobs)
		return nil, err
	}
	w.denial = ""
	return jobs, err
}
