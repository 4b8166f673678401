package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newJobFind(a *app) *cobra.Command {
	var find queuewire.FindJobs
	var key string
	most := 10
	cmd := &cobra.Command{
		Use:   "find QUEUE [TERM...]",
		Short: "Search a queue's jobs by id, key or content",
		Long: `Searches a queue's dead jobs, and then its other jobs from newest to oldest,
including finished jobs that are still in the topic. A job must match all terms
and flags.

  timeout            text in the key, value, headers or error (any case)
  '"no such user"'   text with spaces
  order.id=17        a JSON field or header with exactly this value
  /ord-[0-9]+/       a regular expression
  value:ada          search only one part: key, value, header, or error (the
                     last error of a retrying or dead job)
  task:send_email    jobs that call this task

The search scans records until it has found --count jobs or you press Ctrl-C,
and then prints how to continue. The exit status is 1 if no job matches.`,
		Example: `  fanfold job find orders order.id=17
  fanfold job find orders --id 5fea7756-0ea4-451a-a703-a558b933e274
  fanfold job find orders --key customer-7 --state ready,delayed -n 100
  fanfold job find orders error:timeout -o json | jq -r '.jobs[].job'`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().StringVar(&find.ID, "id", "", "match jobs with this `id`, from produce --id or an SQS or AMQP message id")
	cmd.Flags().StringVarP(&key, "key", "k", "", "match jobs with this `key`")
	cmd.Flags().StringSliceVar(&find.States, "state", nil, "match jobs in this `state`: "+strings.Join(queuewire.JobStates(), ", ")+" (repeatable)")
	cmd.Flags().StringVar(&find.After, "after", "", "continue from the `position` that an earlier search printed")
	cmd.Flags().IntVarP(&most, "count", "n", most, "maximum `number` of jobs to show")
	// The error is a flag that does not exist, and it was just added.
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(queuewire.JobStates(), cobra.ShellCompDirectiveNoFileComp))
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if find.States, err = canonical("--state", find.States, queuewire.JobStates()); err != nil {
			return err
		}
		if _, err := queuewire.ParseJobName(args[0]); err == nil {
			return usagef("%s is the name of a job, and not of a queue; to see it, use: fanfold job show %[1]s", args[0])
		}
		if most < 1 || most > 100_000 {
			return usagef("--count must be from 1 to 100000")
		}
		if cmd.Flags().Changed("id") && find.ID == "" {
			return usagef("--id is empty; leave it out to search jobs with any id")
		}
		if find.Queue, find.Filter = queue(args[0]), strings.Join(args[1:], " "); cmd.Flags().Changed("key") {
			find.Key = []byte(key)
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			found, err := a.findJobs(ctx, c, find, most)
			if found == nil {
				return err
			}
			return a.writeFound(admin.ShownJobsOf(found), isJSON(), err)
		})
	}
	return cmd
}

// findJobs joins the pages of a search. After an error it returns the earlier pages, if there are any.
func (a *app) findJobs(ctx context.Context, c *admin.Client, find queuewire.FindJobs, most int) (all *queuewire.FoundJobs, _ error) {
	var jobs []queuewire.Job
	var notes []string
	for {
		find.Most = min(most-len(jobs), queuewire.MaxFound)
		asking, cancel := context.WithTimeout(ctx, a.timeout)
		page, err := admin.FindJobs(asking, c, find)
		cancel()
		if all != nil && a.errTerminal {
			fmt.Fprint(a.stderr, eraseLine)
		}
		if err != nil {
			return all, err
		}
		for _, note := range page.Notes {
			if !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
		jobs = append(jobs, page.Jobs...)
		all, find.After = page, page.Next
		all.Jobs, all.Notes = jobs, notes
		if page.Next == "" || len(jobs) >= most {
			return all, nil
		}
		if a.errTerminal {
			fmt.Fprintf(a.stderr, "%s; found %d", searchedText(page.Searched, page.Left), len(jobs))
		}
	}
}

func searchedText(searched, left int64) string {
	return fmt.Sprintf("searched %s of %s", units.FormatCount(searched), units.Plural(searched+left, "record"))
}

// writeFound writes what a search has found, and returns why it has ended too early or failed.
func (a *app) writeFound(found *admin.ShownJobs, asJSON bool, failure error) error {
	if failure == nil && len(found.Jobs) == 0 {
		failure = errors.New("no job matches")
	}
	if asJSON {
		return cmp.Or(a.writeJSON(found), failure)
	}
	if len(found.Jobs) > 0 {
		columns := []table.Column{table.Left("JOB"), table.Left("STATE"), table.Right("DELIVERIES"), table.Right("AGE"), table.Left("KEY")}
		hasTasks := slices.ContainsFunc(found.Jobs, func(j *admin.ShownJob) bool { return j.Task != "" })
		if hasTasks {
			columns = append(columns, table.Left("TASK"))
		}
		t := a.newTable(append(columns, table.Left("VALUE"))...)
		for _, j := range found.Jobs {
			state, deliveries := jobStateText(&j.JobInGroup), any(j.Deliveries)
			if j.LastFailure != "" {
				state += ": " + shortText(&j.LastFailure, 80)
			}
			if j.State == queuewire.Finished.String() {
				deliveries = "-"
			}
			row := []any{j.Name.String(), state, deliveries, ageSince(&j.Record.Timestamp), shortText(j.Record.Key, 40)}
			if hasTasks {
				row = append(row, shortText(new(cmp.Or(j.Task, "-")), 60))
			}
			t.Row(append(row, shortText(j.Record.Value, 80))...)
			found.Notes = append(found.Notes, j.Notes...)
		}
		failure = cmp.Or(t.Write(a.stdout), failure)
	}
	for _, note := range slices.Compact(found.Notes) {
		a.note(note)
	}
	text := searchedText(found.Searched, found.Left)
	if found.Next != "" {
		text += "; to continue, add: --after " + found.Next
	}
	a.note(text)
	return failure
}
