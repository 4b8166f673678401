package jobs

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// See package steps.
type (
	Steps    = steps.Steps
	Stepper  = steps.Stepper
	Redrive  = steps.Redrive
	Redriven = steps.Redriven
)

// StepsOf returns the Stepper that changes a cluster. For patience, see Action.
func StepsOf(c Cluster, patience time.Duration) Stepper {
	return func(ctx context.Context, ask queuewire.ChangeJobs) (none queuewire.ChangedJobs, _ error) {
		if ask.Most < 0 {
			return none, invalid("a step cannot be for %d jobs", ask.Most)
		}
		filter, err := ParseFilter(ask.Filter)
		if err != nil {
			return none, invalid("%v", err)
		}
		s := Selection{Queue: ask.Queue, Dead: true, In: ask.From, Key: ask.Key, Reason: ask.Reason, Filter: filter}
		a := Action{Republish: ask.Republish, DryRun: ask.DryRun, Patience: patience}
		switch ask.Action {
		case queuewire.RetryJob:
			a.Redrive = true
		case queuewire.DeleteJob:
			a.Everywhere = ask.From == ""
		case queuewire.RetryNow:
			a.RetryNow = true
			s.Dead = false
			s.States = []string{queuewire.Retrying}
		default:
			return none, invalid("dead jobs can be retried or deleted, and there is no action %.50q for them", ask.Action)
		}
		return Change(ctx, c, s, a, ask.At, ask.Most)
	}
}
