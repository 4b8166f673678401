package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newQueueRetryNow(a *app) *cobra.Command {
	var r steps.RetryNow
	var key string
	var yes bool
	cmd := &cobra.Command{
		Use:   "retry-now NAME [TERM...]",
		Short: "Run the jobs that are waiting for a retry now",
		Long: `Ends the backoff of a queue's retrying jobs, for example after an outage.
Scheduled and snoozed jobs are not changed. For dead letters, use
"fanfold queue redrive".

A job must match all terms and flags. "fanfold job find --help" explains the
terms.

Fix the cause first, because each retry counts as an attempt: a job that fails
again gets its next backoff, or becomes a dead letter. Use --count to try a few
jobs before the others; it picks the oldest jobs each time.`,
		Example: `  fanfold queue peek emails --state retrying
  fanfold queue retry-now emails --count 5
  fanfold queue retry-now emails --reason timeout --rate 100
  fanfold queue retry-now emails customer.id=17 --dry-run`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().StringVar(&r.Reason, "reason", "", "retry only jobs whose last error contains this `text`")
	cmd.Flags().StringVar(&key, "key", "", "retry only jobs with this `key`")
	checkSteps := addStepFlags(cmd, &r.Steps)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only show how many jobs would be retried")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r.Queue = queue(args[0])
		r.Filter = strings.Join(args[1:], " ")
		if cmd.Flags().Changed("key") {
			r.Key = append([]byte{}, key...)
		}
		if err := checkSteps(); err != nil {
			return err
		}
		if err := a.confirmed(cmd.Context(), yes || r.DryRun, fmt.Sprintf("Run the retrying jobs of %s now?", r.Queue), "nothing was retried"); err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.retryNow(ctx, c, &r, isJSON())
		})
	}
	return cmd
}

func (a *app) retryNow(ctx context.Context, c *admin.Client, r *steps.RetryNow, asJSON bool) error {
	if a.errTerminal {
		r.Progress = func(total queuewire.ChangedJobs) {
			fmt.Fprint(a.stderr, eraseLine, units.Plural(total.Done, "job"), " so far")
		}
	}
	result, err := r.Run(ctx, c.ChangeJobs)
	if a.errTerminal {
		fmt.Fprint(a.stderr, eraseLine)
	}
	if queuewire.CauseOf(err) == queuewire.Unsupported {
		return errors.New("this broker cannot retry jobs in bulk (Fanfold 0.7 or later is required)")
	}
	if result == nil {
		return err
	}
	if asJSON {
		return cmp.Or(a.writeJSON(result), err)
	}
	if result.Note != "" {
		a.note(result.Note)
	}
	if result.Jobs == 0 && err == nil {
		a.note(`no retrying job matches; for dead letters use "queue redrive", and for a push queue whose endpoint was down use "queue resume"`)
	}
	return cmp.Or(a.say("%s: %s", result.Result, units.Plural(result.Jobs, "job")), err)
}
