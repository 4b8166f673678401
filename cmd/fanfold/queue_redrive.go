package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newQueueRedrive(a *app) *cobra.Command {
	var r jobs.Redrive
	var key string
	var yes bool
	cmd := &cobra.Command{
		Use:   "redrive NAME",
		Short: "Retry a queue's dead letters",
		Long: `Redelivers dead letters as if they were new jobs, only to the group in which
they failed. Fix the cause first; "fanfold queue peek NAME --state dead" shows
the errors. Only dead letters that exist when the command starts are redriven,
so a job that fails again waits for the next redrive.

If the topic no longer has a job's record, the copy in the dead letter is
published as a new job. This requires --republish if other groups would also
receive the copy, or if the topic is compacted or was recreated. Without the
flag, such dead letters are skipped. Dead letters that do not fit in a full
drop-oldest queue are also skipped, and the exit status is then 1.

If a redrive is interrupted, run it again to continue. No job is lost, but up to
100 jobs are held back for 10 minutes, and may run twice unless you continue
within that time. If the redrive was publishing copies, the last copies may be
published twice.`,
		Example: `  fanfold queue peek emails --state dead
  fanfold queue redrive emails --dry-run
  fanfold queue redrive emails --reason 'exit status 3' --rate 10
  fanfold queue redrive emails --key customer-17`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().StringVar(&r.Reason, "reason", "", "redrive only dead letters whose reason contains this `text`")
	cmd.Flags().StringVar(&key, "key", "", "redrive only dead letters with this `key`")
	cmd.Flags().StringVar(&r.From, "from", "", "`queue` to read dead letters from: a former or restored dead-letter topic, or one of several AMQP targets")
	checkSteps := addStepFlags(cmd, &r.Steps)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only show how many jobs would be redriven")
	cmd.Flags().BoolVar(&r.Republish, "republish", false, "publish a copy if the original record is gone, even though every group on the topic receives it")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if r.Queue = queue(args[0]); cmd.Flags().Changed("key") {
			r.Key = append([]byte{}, key...)
		}
		if err := checkSteps(); err != nil {
			return err
		}
		if err := a.confirmed(cmd.Context(), yes || r.DryRun, fmt.Sprintf("Deliver the dead letters of %s again?", r.Queue), "nothing was redriven"); err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.redrive(ctx, c, &r, isJSON())
		})
	}
	return cmd
}

// addStepFlags adds --count and --rate to a command that changes many jobs, and returns the check of their values.
func addStepFlags(cmd *cobra.Command, s *jobs.Steps) (check func() error) {
	cmd.Flags().IntVarP(&s.Most, "count", "n", 0, "maximum `number` of jobs (default: all)")
	cmd.Flags().Float64Var(&s.Rate, "rate", 0, "`number` of jobs per second (default: unlimited)")
	return func() error {
		if cmd.Flags().Changed("count") && s.Most < 1 {
			return usagef("--count must be at least 1")
		}
		if cmd.Flags().Changed("rate") && !(s.Rate >= 0.001 && s.Rate <= 1e6) {
			return usagef("--rate must be from 0.001 to 1000000 jobs a second")
		}
		return nil
	}
}

func (a *app) redrive(ctx context.Context, c *admin.Client, r *jobs.Redrive, asJSON bool) error {
	r.Progress = func(total queuewire.ChangedJobs) {
		if a.errTerminal {
			fmt.Fprint(a.stderr, eraseLine, "redriven: ", units.Plural(total.Done, "job"))
		}
	}
	result, err := r.Run(ctx, c.ChangeJobs)
	if a.errTerminal && !r.DryRun {
		fmt.Fprint(a.stderr, eraseLine)
	}
	if result == nil {
		return err
	}
	if asJSON {
		return cmp.Or(a.writeJSON(result), err)
	}
	text := fmt.Sprintf("%s: %s", result.Result, units.Plural(int64(result.Jobs), "job"))
	if r.DryRun && !result.Complete && err == nil && result.Jobs != r.Most {
		text += " and more"
	}
	if result.Gone > 0 {
		text += fmt.Sprintf("; of %s the topic does not have the record any more: the dead letters stay in %s. To publish their copies as new jobs, for all groups of the topic, add --republish", units.FormatCount(int64(result.Gone)), result.DeadTopic)
	}
	if result.Locked > 0 {
		text += fmt.Sprintf("; left out, because a worker has them: %s", units.Plural(int64(result.Locked), "dead letter"))
	}
	if result.Note != "" {
		a.note(result.Note)
	}
	return cmp.Or(a.say("%s", text), err)
}
