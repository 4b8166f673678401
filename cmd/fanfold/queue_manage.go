package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newQueuePause(a *app) *cobra.Command {
	return newQueueSwitch(a, true, &cobra.Command{
		Use:   "pause NAME",
		Short: "Stop delivering a queue's jobs",
		Long: `Stops delivery to all current and future workers until the queue is resumed.
Running jobs can finish, and new jobs can still be published.`,
		Example: `  fanfold queue pause emails
  fanfold queue resume emails`,
	})
}

func newQueueResume(a *app) *cobra.Command {
	return newQueueSwitch(a, false, &cobra.Command{
		Use:   "resume NAME",
		Short: "Resume a paused queue",
		Long: `Resumes delivery in a paused queue. For a push queue, this also ends the waits
after failures and snoozes, even if the queue was not paused.

If the queue was not paused, this also ends the wait of jobs whose requests were
cut off, as by a broker crash. Make sure first that their handlers have ended.`,
		Example: "  fanfold queue resume emails",
	})
}

func newQueueSwitch(a *app, pause bool, cmd *cobra.Command) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = withUsage(cobra.ExactArgs(1)), a.completeQueues
	queue := addQueueGroup(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q := queue(args[0])
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			changed, notes, err := admin.PauseQueue(ctx, c, q, pause)
			more := strings.Join(append([]string{""}, notes...), "; ")
			switch {
			case err != nil:
				return err
			case pause && changed:
				return a.say("paused %s; resume it with: fanfold queue resume %s", q, q.Args())
			case pause:
				return a.say("%s is already paused", q)
			case changed:
				return a.say("resumed %s%s", q, more)
			}
			return a.say("%s is not paused%s", q, more)
		})
	}
	return cmd
}

// parseOffsets reads one offset, or a range that includes both ends.
func parseOffsets(text string) (first, last int64, ok bool) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseInt(from, 0, 64)
	last, lastErr := strconv.ParseInt(to, 0, 64)
	return first, last, firstErr == nil && lastErr == nil && first <= last
}

func newQueuePurge(a *app) *cobra.Command {
	var yes, dryRun, dead bool
	var offsets string
	only := jobs.Span{}
	cmd := &cobra.Command{
		Use:   "purge NAME",
		Short: "Discard all waiting jobs",
		Long: `Discards all ready, delayed and blocked jobs, without making them dead letters.
Running jobs are not affected. The records stay in the topic, so other groups
still receive them, and "fanfold queue rewind" can deliver them again.

With --dead-letters, the command discards this queue's dead letters instead.
Other groups' dead letters in the same topic are kept.

To discard one job, use "fanfold job cancel", or "fanfold job delete" if the job
is dead. --partition and --offset discard records without reading them, which
lets a queue continue after a damaged batch.

In a terminal, the command asks for confirmation unless you pass --yes. Without
a terminal, as in a script, it does not ask. Use --dry-run to see what would be
removed.`,
		Example: `  fanfold queue purge emails --dry-run
  fanfold queue purge emails --yes
  fanfold queue purge emails --dead-letters
  fanfold queue purge dlq.emails                     # the dead letters of all groups`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().Int32VarP(&only.Partition, "partition", "p", 0, "`number` of the partition for --offset")
	cmd.Flags().BoolVar(&dead, "dead-letters", false, "discard the queue's dead letters instead of its waiting jobs")
	cmd.Flags().StringVar(&offsets, "offset", "", "`offset` of a single record in this queue's own topic, or a range such as 17-20")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show how many jobs would be discarded")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q, job := queue(args[0]), (*jobs.Span)(nil)
		if one := cmd.Flags().Changed("offset"); one != cmd.Flags().Changed("partition") {
			return usagef("a single job needs both --partition and --offset")
		} else if one {
			job = &only
			var ok bool
			if only.First, only.Last, ok = parseOffsets(offsets); !ok || only.Partition < 0 {
				return usagef("--partition and --offset must be 0 or more, and a range must be written as FIRST-LAST")
			}
		}
		question := fmt.Sprintf("Discard the jobs of %s that no worker has?", q)
		purge := func(ctx context.Context, c *admin.Client) (*admin.PurgedQueue, error) {
			return admin.PurgeQueue(ctx, c, q, job, dryRun)
		}
		connected := a.withClient
		if dead {
			connected = a.withOpenClient // the time-out is for each step
			if job != nil {
				return usagef("--dead-letters cannot be used with --partition and --offset")
			}
			question = fmt.Sprintf("Discard the dead letters of %s?", q)
			purge = func(ctx context.Context, c *admin.Client) (*admin.PurgedQueue, error) {
				purged, err := steps.PurgeDead(ctx, c.ChangeJobs, q, dryRun)
				return admin.PurgedQueueOf(queuewire.Purge{Queue: q, DryRun: dryRun}, purged), err
			}
		}
		if err := a.confirmed(cmd.Context(), yes || dryRun, question, "nothing was purged"); err != nil {
			return err
		}
		return connected(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			purged, err := purge(ctx, c)
			if err != nil {
				return err
			}
			if purged.Note != "" {
				a.note("warning: " + printable.Line(purged.Note))
			}
			if isJSON() {
				return a.writeJSON(purged)
			}
			text := ""
			if purged.Locked > 0 {
				text = fmt.Sprintf("; %s stay with their workers", units.FormatCount(purged.Locked))
			}
			return a.say("%s: %s%s", purged.Result, units.Plural(purged.Jobs, "job"), text)
		})
	}
	return cmd
}

func newQueueRewind(a *app) *cobra.Command {
	var r admin.Rewind
	var to string
	var yes bool
	cmd := &cobra.Command{
		Use:   "rewind NAME --to POSITION",
		Short: "Restart a queue from an offset or a time",
		Long: `Moves a queue to a new position. All records from that position on are
delivered, even if they were already finished. Other groups are not affected.
A rewind is refused while any worker holds a job, or while a Kafka-protocol
worker such as "fanfold queue work" is connected.

Rewinding to a time keeps older unfinished jobs, such as delayed jobs, unless
you add --skip-older. Any other kind of position discards the unfinished jobs
before it. The command reports how many jobs are discarded, expire, or overflow
a drop-oldest queue. Use --dry-run to see these numbers first.

Positions:
  beginning, end     the oldest retained record, or the end of the log
  1234               an offset, in each partition
  -100               100 records before the end of each partition
  2026-01-31T12:00Z  the first record at or after this time; also 2026-01-31 or
                     '2026-01-31 12:00' (local time), @MILLISECONDS since 1970,
                     or -1h for an hour ago`,
		Example: `  fanfold queue rewind emails --to -1h --dry-run
  fanfold queue rewind emails --to beginning --yes`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().StringVar(&to, "to", "", "`position` to begin at")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&r.SkipOlder, "skip-older", false, "with a time: discard the older jobs that are not finished")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only show where it would begin")
	// The error is a flag that does not exist, and it was just added.
	_ = cmd.RegisterFlagCompletionFunc("to", cobra.FixedCompletions([]string{"beginning", "end"}, cobra.ShellCompDirectiveNoFileComp))
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q := queue(args[0])
		if to == "" {
			return usagef("specify where to begin: --to POSITION, such as beginning, -1h or 1234")
		}
		at, err := queuewire.ParsePosition(to, time.Now())
		if err != nil {
			return usagef("--to: %s", err)
		}
		r.Queue, r.To = q, at
		question := fmt.Sprintf("Have %s begin anew at %s? It forgets what is finished.", q, to)
		if jobs.Rewind(r).Skips() && at.Kind != queuewire.AtBeginning {
			question += " It discards the unfinished jobs before that."
		}
		if err := a.confirmed(cmd.Context(), yes || r.DryRun, question, "nothing was changed"); err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.rewind(ctx, c, r, isJSON())
		})
	}
	return cmd
}

func (a *app) rewind(ctx context.Context, c *admin.Client, r admin.Rewind, asJSON bool) error {
	plan, err := r.Plan(ctx, c)
	if err != nil {
		return err
	}
	removes, uncounted := r.WouldRemove(ctx, c, plan)
	moved, err := r.Apply(ctx, c, plan)
	if err != nil {
		return err
	}
	if uncounted != nil && !errors.Is(uncounted, admin.ErrNoPreview) {
		fmt.Fprintf(a.stderr, "note: it is not known whether jobs expire or overflow: %v\n", uncounted)
	}
	if asJSON { // the released form is a list of partitions, and has no place for it
		fmt.Fprint(a.stderr, removalLines(removes, r.DryRun))
		return a.writeJSON(moved)
	}
	err = a.printRewind(moved, r.DryRun)
	fmt.Fprint(a.stdout, removalLines(removes, r.DryRun))
	return err
}

func (a *app) printRewind(moved []jobs.RewoundPartition, dryRun bool) error {
	heading, would := "BEGINS AT", ""
	if dryRun {
		heading, would = "WOULD BEGIN AT", "would be "
	}
	t := a.newTable(table.Right("PARTITION"), table.Right("WAS AT"), table.Right(heading))
	var kept, skipped int64
	for _, m := range moved {
		t.Row(m.Partition, m.Before, m.After)
		kept, skipped = kept+m.Kept, skipped+m.Skipped
	}
	switch err := t.Write(a.stdout); {
	case err != nil:
		return err
	case kept > 0:
		return a.say("%skept: %s", would, units.Plural(kept, "older unfinished job"))
	case skipped > 0:
		return a.say("%sskipped: %s", would, units.Plural(skipped, "unfinished job"))
	}
	return nil
}
