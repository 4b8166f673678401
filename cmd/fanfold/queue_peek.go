package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

var peekStates = jobs.States()

func newQueuePeek(a *app) *cobra.Command {
	var states []string
	most := 10
	cmd := &cobra.Command{
		Use:   "peek NAME",
		Short: "Show a queue's jobs without consuming them",
		Long: `Shows a queue's oldest jobs with their state and delivery count. It also shows
when a lock or delay ends, and why a job is blocked or dead. Peeking does not
lock a job or count as a delivery.`,
		Example: `  fanfold queue peek emails
  fanfold queue peek emails --state dead              # what failed, and why
  fanfold queue peek emails --state locked,delayed -n 100
  fanfold queue peek emails -o json | jq -r '.[].value'`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	// The delayed state includes the retrying jobs, and brokers of 0.6 would refuse that name.
	all := slices.DeleteFunc(jobs.States(), func(state string) bool { return state == queuewire.Retrying })
	cmd.Flags().StringSliceVar(&states, "state", all, "show only jobs in this `state`: ready, locked, delayed, retrying, blocked or dead (repeatable)")
	cmd.Flags().IntVarP(&most, "count", "n", most, "maximum `number` of jobs to show")
	// The error is a flag that does not exist, and it was just added.
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(peekStates, cobra.ShellCompDirectiveNoFileComp))
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		states, err := canonical("--state", states, peekStates)
		if err != nil {
			return err
		}
		if most < 1 || most > 100_000 {
			return usagef("--count must be from 1 to 100000")
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			records, notes, err := admin.PeekRecords(ctx, c, queue(args[0]), states, most)
			if err != nil {
				return err
			}
			for _, note := range notes {
				a.note("warning: " + printable.Line(note))
			}
			if isJSON() {
				return a.writeJSON(records)
			}
			return a.writePeeked(records)
		})
	}
	return cmd
}

func (a *app) writePeeked(records []admin.QueuedRecord) error {
	t := a.newTable(table.Left("JOB"), table.Left("STATE"), table.Right("DELIVERIES"), table.Right("AGE"), table.Left("KEY"), table.Left("VALUE"))
	for i := range records {
		r := &records[i]
		t.Row(r.Name.String(), recordState(r), r.Deliveries, ageSince(&r.Timestamp), shortText(r.Key, 40), shortText(r.Value, 80))
	}
	return t.Write(a.stdout)
}

// recordState is a record's state with what there is to say of it.
func recordState(r *admin.QueuedRecord) string {
	text := r.State
	if r.Until != nil {
		text += " for " + units.FormatAge(max(0, *r.Until-time.Now().UnixMilli()))
	}
	if r.Member != "" {
		text += " by " + cmp.Or(r.Worker, r.Member)
	}
	if r.Reason != "" {
		text += ": " + shortText(&r.Reason, 80)
	}
	return text
}

// shortText is the first line of a key or value, at most so many characters.
func shortText(text *string, most int) string {
	if text == nil {
		return "-"
	}
	line, _, more := strings.Cut(*text, "\n")
	if runes := []rune(line); len(runes) > most {
		line, more = string(runes[:most]), true
	}
	if more {
		line += "…"
	}
	return cmp.Or(line, "''")
}
