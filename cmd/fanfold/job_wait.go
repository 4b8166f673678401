package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/wait"
)

// The exit statuses of job wait, besides those of all commands.
const (
	exitJobDead = 3 + iota
	exitNoResult
	exitJobOpen
	exitNoValue
)

func newJobWait(a *app) *cobra.Command {
	var limit time.Duration
	cmd := &cobra.Command{
		Use:   "wait JOB",
		Short: "Wait for a job to end, and print its result",
		Long: `Waits until a job has ended, also through its retries and through restarts of the
brokers. If the job has succeeded in a queue with --keep-results, its value is
printed: a string as plain text, and anything else as JSON.

The exit status tells how the job has ended:
  0   it has succeeded
  3   it is a dead letter
  4   it has ended without a result: it was removed, it failed and has no dead
      letter, no result was recorded, or the result has expired
  5   it has not ended within --for
  6   it has succeeded, but its value could not be stored`,
		Example: `  fanfold job wait exports:0:17
  fanfold job wait exports:0:17 --for 30s -o json | jq .result`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().Var((*durationFlag)(&limit), "for", "give up after this long (default: --timeout if it is given, and otherwise never)")
	queue := addQueueGroup(a, cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		text, identity := queuewire.CutIdentity(args[0])
		name, err := queuewire.ParseJobName(text)
		if err != nil {
			return usagef("%v", err)
		}
		switch {
		case cmd.Flags().Changed("for"):
		case cmd.Flags().Changed("timeout"):
			limit = a.timeout
		default:
			limit = math.MaxInt64
		}
		call := queuewire.JobCall{Name: name, Group: queue(name.Topic).Group, Identity: identity}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			job, err := a.awaitJob(ctx, c, call, limit)
			switch {
			case err != nil:
				return err
			case isJSON():
				err = a.writeJSON(job)
			case job.Result != nil && len(job.Result.Value) > 0:
				_, err = fmt.Fprintln(closableOutput{a.data}, job.Result.ValueText())
			}
			return cmp.Or(err, endingError(job))
		})
	}
	return cmd
}

// awaitJob returns the job when it has ended, or when the limit has passed. Between its waits it reports what the job is doing.
func (a *app) awaitJob(ctx context.Context, c *admin.Client, call queuewire.JobCall, limit time.Duration) (*admin.ShownJob, error) {
	ask := func(call queuewire.JobCall) (*queuewire.Job, error) {
		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		return admin.CallJob(ctx, c, call)
	}
	waiting := call
	waiting.Action = queuewire.WaitForJob
	reported := ""
	for began := time.Now(); ; {
		waiting.WaitMillis = max(1, min(limit-time.Since(began), a.timeout/2, 5*time.Second).Milliseconds())
		job, err := ask(waiting)
		if err == nil && job.Ending == "" {
			job, err = ask(call)
		}
		isOver := time.Since(began) >= limit || ctx.Err() != nil
		var progress string
		switch {
		case err == nil && (job.Ending != "" || isOver):
			return admin.ShownJobOf(job), nil
		case err == nil:
			progress = strings.Join(append([]string{"the job is " + job.State.String()}, job.Notes...), "; ")
		case isOver || admin.CodeOf(err) == nil || !queuewire.IsOutage(admin.CodeOf(err)):
			return nil, err
		default:
			progress = err.Error()
			wait.For(ctx, 250*time.Millisecond)
		}
		if progress != reported {
			reported = progress
			a.note("still waiting: " + progress)
		}
	}
}

// endingError returns nil only for a job that has succeeded, and whose value was not lost.
func endingError(j *admin.ShownJob) error {
	fail := func(status int, what, detail string) error {
		return &statusError{fmt.Errorf("job %s %s: %s", j.Name, what, printable.Line(detail)), status}
	}
	switch {
	case j.Ending == "":
		return fail(exitJobOpen, "has not ended", "it is "+jobStateText(&j.JobInGroup))
	case j.Ending == queuewire.EndedDead:
		return fail(exitJobDead, "is dead", j.LastFailure)
	case j.Result == nil:
		return fail(exitNoResult, "has ended without a result", strings.Join(j.Notes, " "))
	case j.Result.ValueError != "":
		return fail(exitNoValue, "has succeeded, but its value was not stored", j.Result.ValueError)
	}
	return nil
}
