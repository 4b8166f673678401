package steps

import (
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// RetryNow selects the retrying jobs whose backoff is to end. All conditions must hold.
type RetryNow struct {
	Queue queuewire.Queue
	// Reason selects the jobs whose last error contains this text, ignoring case.
	Reason string
	// Key selects the jobs with this key. If it is nil, any key matches.
	Key []byte
	// Filter holds search terms. See jobs.Filter.
	Filter string
	DryRun bool
	Steps
}

// Retried is the output of `queue retry-now`.
type Retried struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
	// Result is "retried" or "would be retried".
	Result string `json:"result"`
	Jobs   int64  `json:"jobs"`
	// Complete is false if more jobs may match.
	Complete bool   `json:"complete"`
	Note     string `json:"note,omitempty"`
	// Next is the value of Steps.From that continues the change, or nil.
	Next *queuewire.JobsCursor `json:"-"`
}

// Run passes through the queue once, so a job that fails again meanwhile keeps its new backoff. The result is nil if
// the first step has failed before it found any jobs.
func (r RetryNow) Run(ctx context.Context, step Stepper) (*Retried, error) {
	ask := queuewire.ChangeJobs{
		Queue: r.Queue, Action: queuewire.RetryNow, Reason: r.Reason, Key: r.Key, Filter: r.Filter, DryRun: r.DryRun,
		Limited: r.Most > 0 && !r.DryRun,
	}
	result := "retried"
	if r.DryRun {
		result = "would be retried"
		r.Rate = 0
	}
	total, err := r.runAt(ctx, step, ask)
	if total.In == "" {
		return nil, err
	}
	return &Retried{
		Topic: r.Queue.Topic, Group: r.Queue.Group, Result: result, Jobs: total.Done,
		Complete: total.Next == nil && err == nil, Note: total.Note, Next: total.Next,
	}, err
}
