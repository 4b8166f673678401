// Package steps runs a bulk change of jobs step by step, enforcing its rate and limit and summing its counts. It is
// separate from package jobs, which performs each step, so that programs using the client library do not link the queue
// logic.
package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// ErrInterrupted says that the caller has ended the work before it was done.
var ErrInterrupted = errors.New("interrupted")

// Ended returns the error for a context that has ended.
func Ended(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), context.Canceled) {
		return ErrInterrupted
	}
	return queuewire.Fail(kerr.RequestTimedOut, "", "the time for this call is over; what was done stays done, so try again")
}

// Steps is the loop of a change. The zero value goes through all jobs, as fast as it can.
type Steps struct {
	// Most stops the loop after this many jobs. Zero means no limit.
	Most int
	// Rate limits the jobs per second. Zero means no limit.
	Rate float64
	// From is the cursor at which to continue an earlier loop.
	From queuewire.JobsCursor
	// Until, unless it is zero, is the time after which no further step starts.
	Until time.Time
	// Progress gets the totals after each step. It may be nil.
	Progress func(queuewire.ChangedJobs)
}

// Run calls step repeatedly and sums its counts. step runs jobs.Change, either locally or on a broker. The result has
// no cursor if all jobs were processed.
func (s Steps) Run(ctx context.Context, step func(at queuewire.JobsCursor, most int) (queuewire.ChangedJobs, error)) (queuewire.ChangedJobs, error) {
	total := queuewire.ChangedJobs{Next: &s.From}
	for total.Next != nil && (s.Most == 0 || total.Done < int64(s.Most)) {
		if ctx.Err() != nil {
			return total, Ended(ctx)
		}
		began := time.Now()
		changed, err := step(*total.Next, s.next(int(total.Done)))
		total.In = cmp.Or(changed.In, total.In)
		total.Note = cmp.Or(changed.Note, total.Note)
		total.Done += changed.Done
		total.Locked += changed.Locked
		total.Gone += changed.Gone
		total.Full += changed.Full
		if err != nil {
			return total, err
		}
		total.Next = changed.Next
		if s.Progress != nil {
			s.Progress(total)
		}
		if !s.Until.IsZero() && time.Now().After(s.Until) {
			break
		}
		if s.Rate > 0 {
			wait.For(ctx, time.Duration(float64(changed.Done+changed.Gone)/s.Rate*float64(time.Second))-time.Since(began))
		}
	}
	if total.Full > 0 {
		return total, NoRoom(fmt.Sprintf("%d of the dead letters stay", total.Full))
	}
	return total, nil
}

// NoRoom returns the error of a redrive that stops at the limit of its queue.
func NoRoom(what string) error {
	return queuewire.Fail(kerr.PolicyViolation, queuewire.Full, "%s for each further one, so %s; each partition has an equal part of its maximum length. "+
		"Continue when its workers have caught up, or raise that limit", queuewire.NoRoomText, what)
}

// next returns how many jobs the next step may change, or 0 for any number.
func (s Steps) next(done int) (most int) {
	if s.Most > 0 {
		most = s.Most - done
	}
	if s.Rate > 0 {
		fifth := max(int(s.Rate/5), 1) // so that a second has several steps
		most = min(cmp.Or(most, fifth), fifth)
	}
	return most
}

// A Stepper performs one step of a change to a queue's jobs. It runs jobs.StepsOf, either locally or on a
// broker.
type Stepper func(context.Context, queuewire.ChangeJobs) (queuewire.ChangedJobs, error)

// runAt is Run for the steps of a call.
func (s Steps) runAt(ctx context.Context, step Stepper, ask queuewire.ChangeJobs) (queuewire.ChangedJobs, error) {
	return s.Run(ctx, func(at queuewire.JobsCursor, most int) (queuewire.ChangedJobs, error) {
		ask.At, ask.Most = at, most
		return step(ctx, ask)
	})
}

// PurgeDead discards one queue's dead letters. It keeps those that are being processed, and those of other queues that
// share the topic.
func PurgeDead(ctx context.Context, step Stepper, q queuewire.Queue, dryRun bool) (queuewire.Purged, error) {
	total, err := Steps{}.runAt(ctx, step, queuewire.ChangeJobs{Queue: q, Action: queuewire.DeleteJob, DryRun: dryRun})
	return queuewire.Purged{Jobs: total.Done, Locked: total.Locked, Note: total.Note}, err
}

// Redrive says which dead letters go back to their queue, and how fast.
type Redrive struct {
	Queue queuewire.Queue
	// Reason selects the dead letters whose reason contains this text, ignoring case.
	Reason string
	// Key selects the dead letters with this key. If it is nil, any key matches.
	Key []byte
	// From is the dead-letter topic. It may be empty if the queue has only one.
	From string
	// See jobs.Action.
	Republish, DryRun bool
	Steps
}

// Redriven is the output of `queue redrive`.
type Redriven struct {
	Topic     string `json:"topic"`
	Group     string `json:"group"`
	DeadTopic string `json:"dead_letter_topic"`
	// Result is "redriven" or "would be redriven".
	Result string `json:"result"`
	// Jobs counts the jobs that were redriven, or would be in a dry run.
	Jobs int `json:"jobs"`
	// Gone counts the dead letters that stay because their records are no longer in the topic.
	Gone int `json:"gone"`
	// Complete is false if more dead letters may match.
	Complete bool `json:"complete"`
	// Note explains why no dead letters were found or, outside the command line, what to do about Gone.
	Note string `json:"note,omitempty"`
	// Locked counts the dead letters that stay because a worker holds them.
	Locked int `json:"locked,omitempty"`
}

// DryRunJobs is how many jobs a dry run counts at most.
const DryRunJobs = 1000

// Run redrives the dead letters that are there when it begins. The result is nil if it has failed before it found any.
// The comment of requeue in package jobs says what is left after a crash.
func (r Redrive) Run(ctx context.Context, step Stepper) (*Redriven, error) {
	ask := queuewire.ChangeJobs{
		Queue: r.Queue, Action: queuewire.RetryJob, Reason: r.Reason, Key: r.Key, From: r.From, Republish: r.Republish, DryRun: r.DryRun,
		Limited: r.Most > 0 && !r.DryRun,
	}
	result := "redriven"
	if r.DryRun {
		result = "would be redriven"
		r.Steps = Steps{Most: min(cmp.Or(r.Most, DryRunJobs), DryRunJobs)}
	}
	total, err := r.runAt(ctx, step, ask)
	if total.In == "" {
		return nil, err
	}
	return &Redriven{
		Topic: r.Queue.Topic, Group: r.Queue.Group, DeadTopic: total.In, Result: result,
		Jobs: int(total.Done), Gone: int(total.Gone), Locked: int(total.Locked), Complete: total.Next == nil && err == nil, Note: total.Note,
	}, err
}
