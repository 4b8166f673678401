package simtest

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/history"
)

// changeJobs searches for jobs that wait, run or are dead, and changes them one by one while workers go on.
func (o *operator) changeJobs() error {
	q := o.pick(func(q *operatedQueue) bool { return q.redrivable })
	find := queuewire.FindJobs{Queue: q.queue(), Most: 4, States: []string{"ready", "delayed", "blocked", "locked"}}
	if o.rng.IntN(2) == 0 {
		find.States = []string{"dead"}
	}
	var jobs []queuewire.Job
	_ = o.command(func(ctx context.Context, c *admin.Client) error { // after an error there is nothing to change
		found, err := admin.FindJobs(ctx, c, find)
		if err == nil {
			jobs = found.Jobs
		}
		return err
	})
	for i := range jobs {
		o.changeJob(q, &jobs[i])
	}
	return nil
}

func (o *operator) changeJob(q *operatedQueue, j *queuewire.Job) {
	calls := []queuewire.JobCall{
		{Action: queuewire.CancelJob},
		{Action: queuewire.RunJob},
		{Action: queuewire.RescheduleJob, AtMillis: new(time.Now().Add(time.Second).UnixMilli())},
	}
	if j.State == queuewire.Locked {
		calls[0].Action = queuewire.CancelRunningJob
	}
	if j.State == queuewire.Dead {
		edit := &queuewire.JobEdit{Headers: []queuewire.JobHeader{{Key: "edited", Value: []byte("true")}}}
		calls = []queuewire.JobCall{{Action: queuewire.DeleteJob}, {Action: queuewire.RetryJob}, {Action: queuewire.RetryJob, Edit: edit}}
	}
	call := calls[o.rng.IntN(len(calls))]
	call.Name, call.Group = j.Name, q.group()
	start := o.w.history.Now()
	err := o.command(func(ctx context.Context, c *admin.Client) error {
		_, err := admin.CallJob(ctx, c, call)
		return err
	})
	// Even a refusal may follow an attempt whose answer was lost.
	e := history.Event{Job: history.ParsePayload(j.Record.Value), Start: start, Outcome: outcomeOf(err == nil)}
	switch call.Action {
	case queuewire.CancelJob, queuewire.CancelRunningJob, queuewire.DeleteJob:
		e.Kind = history.Purged
	case queuewire.RetryJob:
		e.Kind, o.held = history.Redriven, o.held || err != nil
	default:
		return
	}
	o.note(q, e)
}
