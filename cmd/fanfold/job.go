package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newJob(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "job",
		Short: "Find, inspect, cancel and retry individual jobs",
		Long: `Manages individual jobs. A job's name consists of its topic, partition and
offset, such as emails:0:17, and is the same in every state. "queue peek" and
"job find" print job names, as does "produce" for a single record.

The available actions depend on the job's state:
  waiting   cancel, run, reschedule
  locked    cancel --running
  dead      retry, delete

Add --group if the queue's group and topic have different names.`,
		Example: `  fanfold job find orders order.id=17    # what happened to order 17?
  fanfold job show orders:0:41
  fanfold job run orders:0:41            # do not wait for its delay or its retry
  fanfold job retry orders:0:41          # a dead job`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newJobFind(a), newJobShow(a), newJobWait(a), newJobCancel(a), newJobRun(a), newJobReschedule(a), newJobRetry(a), newJobDelete(a))
	return cmd
}

// jobVerb completes a command whose first argument names a job. fill, if not nil, adds what its flags and other
// arguments say. done is the first word of the result.
func (a *app) jobVerb(cmd *cobra.Command, action queuewire.JobAction, done string, fill func(*queuewire.JobCall, []string) error) *cobra.Command {
	if cmd.Args == nil {
		cmd.Args = withUsage(cobra.ExactArgs(1))
	}
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	queue, isJSON := addQueueGroup(a, cmd), addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		text, identity := args[0], ""
		if action == queuewire.ShowJob {
			text, identity = queuewire.CutIdentity(text)
		}
		name, err := queuewire.ParseJobName(text)
		if err != nil {
			return usagef("%v; to search by id, key or content, use: fanfold job find", err)
		}
		call := queuewire.JobCall{Name: name, Group: queue(name.Topic).Group, Action: action, Identity: identity}
		if fill != nil {
			if err := fill(&call, args[1:]); err != nil {
				return err
			}
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			job, err := admin.CallJob(ctx, c, call)
			if err != nil {
				return err
			}
			shown := admin.ShownJobOf(job)
			if isJSON() {
				return a.writeJSON(shown)
			} else if action == queuewire.ShowJob {
				full, _ := cmd.Flags().GetBool("full") // newJobShow has added it
				return a.writeJob(shown, full)
			}
			return a.writeChangedJob(done, name, shown)
		})
	}
	return cmd
}

func newJobShow(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show JOB",
		Short: "Show a job's state, contents and attempts",
		Long: `Shows a job's state, delivery count, due time, worker and last error, its state
in the topic's other queues, and its key, headers and value.

A table then lists the job's recent attempts, the oldest first: when each started,
how long it ran, its worker, its outcome, whether it counted towards the delivery
limit, and its error. The newest stack trace follows. --full and -o json show the
complete error and the stack trace of every attempt.

If the queue has --keep-results, a successful job is shown with its result. Any
other finished job may have succeeded, or may have been cancelled, purged,
dropped or skipped as a duplicate. The state is "unknown" while the node is still
loading a very large number of dead letters; in that case, try again.`,
		Example: `  fanfold job show emails:0:17
  fanfold job show emails:0:17 --full
  fanfold job show orders:2:41 --group billing
  fanfold job show emails:0:17 -o json | jq -j .record.value`,
	}
	cmd.Flags().Bool("full", false, "show the complete error and the stack trace of every attempt")
	return a.jobVerb(cmd, queuewire.ShowJob, "", nil)
}

func newJobCancel(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel JOB",
		Short: "Cancel a job so that it is not delivered",
		Long: `Cancels a ready, delayed or blocked job. The job is not delivered and does not
become a dead letter. Other groups on the topic still receive it. If the job is
running or finished, nothing changes and the exit status is 1.

--running also cancels a running job. The worker finds out when it next extends
its lock; AMQP workers cannot be notified. The job holds its key and its
concurrency slot until the worker responds or the lock expires.`,
		Example: `  fanfold job cancel emails:0:17
  fanfold job cancel reports:0:3 --running`,
	}
	running := cmd.Flags().Bool("running", false, "cancel the job even if it is running")
	return a.jobVerb(cmd, queuewire.CancelJob, "cancelled", func(call *queuewire.JobCall, _ []string) error {
		if *running {
			call.Action = queuewire.CancelRunningJob
		}
		return nil
	})
}

func newJobRun(a *app) *cobra.Command {
	return a.jobVerb(&cobra.Command{
		Use:   "run JOB",
		Short: "Make a delayed job ready now",
		Long: `Skips the rest of a job's delay or retry backoff. The job is then delivered like
any other ready job, so key order and the queue's limits still apply. The job no
longer expires.`,
		Example: `  fanfold job run reminders:0:17`,
	}, queuewire.RunJob, "due now", nil)
}

func newJobReschedule(a *app) *cobra.Command {
	return a.jobVerb(&cobra.Command{
		Use:   "reschedule JOB TIME",
		Short: "Change when a waiting job is due",
		Long: `Sets the due time of a ready, delayed or blocked job, up to 365 days ahead. TIME
is absolute, such as 2027-01-31T08:00:00Z or '2027-01-31 08:00', or relative,
such as +2h.

If the queue is ordered by key, later jobs with the same key wait for this job.
The job no longer expires.`,
		Example: `  fanfold job reschedule reminders:0:17 +2h
  fanfold job reschedule reminders:0:17 '2027-01-31 08:00'`,
		Args: withUsage(cobra.ExactArgs(2)),
	}, queuewire.RescheduleJob, "rescheduled", func(call *queuewire.JobCall, args []string) error {
		if err := call.SetTime(args[0], time.Now()); err != nil {
			return usagef("%v", err)
		}
		return nil
	})
}

func newJobDelete(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete JOB",
		Short: "Delete a dead job",
		Long: `Permanently deletes a dead job, so that it cannot be redriven. For a waiting
job, use "fanfold job cancel".`,
		Example: `  fanfold job delete emails:0:17`,
	}
	from := fromFlag(cmd)
	return a.jobVerb(cmd, queuewire.DeleteJob, "deleted", func(call *queuewire.JobCall, _ []string) error {
		call.From = *from
		return nil
	})
}

func fromFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("from", "", "`queue` with the dead letter, if AMQP has routed it to several")
}

func newJobRetry(a *app) *cobra.Command {
	var value, file string
	var headers, without []string
	var republish bool
	cmd := &cobra.Command{
		Use:   "retry JOB",
		Short: "Retry a dead job, optionally with changes",
		Long: `Redelivers a dead job as if it were new, and removes its dead letter.

With --value, --value-file, --header or --remove-header, a modified copy is
published instead. A copy is also published if the topic no longer has the
original record. The copy has the same key but a new name, and requires write
permission on the topic. If other groups would also receive the copy, or the
topic is compacted, you must add --republish.`,
		Example: `  fanfold job retry emails:0:17
  fanfold job retry emails:0:17 --value 'to: ada@example.com'
  fanfold job show orders:0:41 -o json | jq -j .record.value | jq -cj '.count = 1' |
    fanfold job retry orders:0:41 --value-file -`,
	}
	cmd.Flags().StringVar(&value, "value", "", "new `value` of the job")
	cmd.Flags().StringVar(&file, "value-file", "", "`file` whose bytes are the new value; - is standard input")
	cmd.Flags().StringArrayVarP(&headers, "header", "H", nil, "`name=value` of a header to set (repeatable)")
	cmd.Flags().StringArrayVar(&without, "remove-header", nil, "`name` of a header to remove (repeatable)")
	cmd.Flags().BoolVar(&republish, "republish", false, "publish a copy even though every group on the topic receives it")
	from := fromFlag(cmd)
	return a.jobVerb(cmd, queuewire.RetryJob, "retried", func(call *queuewire.JobCall, _ []string) (err error) {
		var edit queuewire.JobEdit
		switch hasValue, hasFile := cmd.Flags().Changed("value"), cmd.Flags().Changed("value-file"); {
		case hasValue && hasFile:
			return usagef("--value and --value-file cannot be used together")
		case hasValue:
			edit.Value = []byte(value)
		case hasFile:
			if edit.Value, err = a.readValue(cmd.Context(), file); err != nil {
				return err
			}
		}
		for _, text := range headers {
			h, err := records.ParseHeader(text)
			if err != nil {
				return usagef("%v", err)
			}
			edit.Headers = append(edit.Headers, queuewire.JobHeader{Key: h.Key, Value: append([]byte{}, h.Value...)})
		}
		for _, name := range without {
			edit.Headers = append(edit.Headers, queuewire.JobHeader{Key: name})
		}
		if edit.Value != nil || edit.Headers != nil {
			call.Edit = &edit
		}
		call.From, call.Republish = *from, republish
		return nil
	})
}

// readValue returns the bytes of a file, or with "-" of standard input. It refuses none, because that is what a failed
// command in a pipe gives.
func (a *app) readValue(ctx context.Context, path string) ([]byte, error) {
	var in io.Reader = newInput(ctx, a.stdin)
	if path != "-" {
		f, err := os.Open(path) //nolint:gosec // the user names the file
		if err != nil {
			return nil, fmt.Errorf("read the value: %w", err)
		}
		defer func() { _ = f.Close() }() // it is only read
		in = f
	}
	value, err := io.ReadAll(io.LimitReader(in, queuewire.MaxEditedBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the value: %w", err)
	case len(value) == 0:
		return nil, usagef("--value-file %s is empty; for an empty value, use --value ''", path)
	case len(value) > queuewire.MaxEditedBytes:
		return nil, usagef("--value-file %s has more than %s", path, units.FormatBytes(queuewire.MaxEditedBytes))
	}
	return value, nil
}

func (a *app) writeChangedJob(done string, asked queuewire.JobName, job *admin.ShownJob) error {
	text := fmt.Sprintf("%s: %s", done, asked)
	if job.Name != asked {
		text += fmt.Sprintf(", as %s", job.Name)
	}
	if job.State != queuewire.Finished.String() {
		text += "; it is " + jobStateText(&job.JobInGroup)
	} else if job.WaitsFor != "" {
		a.note("its worker stops it at its next extension; an AMQP worker cannot be notified, and may still start or finish it")
	}
	for _, note := range job.Notes {
		a.note(note)
	}
	return a.say("%s", text)
}

// jobStateText is a job's state with what there is to say of it, but not why it has failed.
func jobStateText(j *admin.JobInGroup) string {
	text := j.State
	if j.Worker != "" {
		text += " by " + j.Worker
	}
	if j.Until != 0 {
		text += fmt.Sprintf(" until %s (%s)", time.UnixMilli(j.Until).Format(time.DateTime), units.FormatAge(max(0, j.Until-time.Now().UnixMilli())))
	}
	if j.WaitsFor != "" {
		text += ": " + j.WaitsFor
	}
	return text
}

// factLines returns a function that writes a text with its label, unless the text is empty.
func factLines(out *strings.Builder) func(label, text string) {
	return func(label, text string) {
		if text != "" {
			fmt.Fprintf(out, "  %-13s %s\n", label, strings.ReplaceAll(printable.Lines(text), "\n", "\n"+strings.Repeat(" ", 16)))
		}
	}
}

func jobInGroupText(j *admin.JobInGroup) string {
	text := j.Group + ": " + jobStateText(j)
	if j.LastFailure != "" {
		text += "; last failure: " + shortText(&j.LastFailure, 80)
	}
	return text
}

func (a *app) writeJob(j *admin.ShownJob, fullErrors bool) error {
	var out strings.Builder
	line := factLines(&out)
	fmt.Fprintln(&out, a.outStyle.heading(j.Name.String()))
	line("group", j.Group)
	line("task", j.Task)
	line("state", jobStateText(&j.JobInGroup))
	if j.State != queuewire.Finished.String() && j.State != queuewire.Unknown.String() {
		line("deliveries", fmt.Sprint(j.Deliveries))
	}
	line("last failure", j.LastFailure)
	if r := j.Result; r != nil {
		line("succeeded", fmt.Sprintf("%s (%s ago), in attempt %d", time.UnixMilli(r.FinishedMillis).Format(time.DateTime), ageSince(&r.FinishedMillis), r.Attempt))
		line("duration", units.Millis(r.DurationMillis).String())
		line("worker", r.Worker)
		if len(r.Value) > 0 {
			line("result", encodedText(new(r.ValueText()), ""))
		}
		line("result error", r.ValueError)
	}
	if j.DeadLetter != nil {
		line("dead letter", "in "+j.DeadLetter.Topic)
	}
	for i := range j.Others {
		line("other group", jobInGroupText(&j.Others[i]))
	}
	if r := j.Record; r != nil {
		line("published", fmt.Sprintf("%s (%s ago)", time.UnixMilli(r.Timestamp).Format(time.DateTime), ageSince(&r.Timestamp)))
		line("key", encodedText(r.Key, r.KeyEncoding))
		for _, h := range r.Headers {
			line("header", h.Key+"="+encodedText(h.Value, h.ValueEncoding))
		}
		line("value", encodedText(r.Value, r.ValueEncoding))
	}
	for _, note := range j.Notes {
		line("note", note)
	}
	a.writeHistory(&out, &j.JobInGroup, fullErrors)
	_, err := io.WriteString(a.stdout, out.String())
	return err
}

// shownBytes is how much of a key, header or value is shown. JSON has all.
const shownBytes = 4000

// encodedText returns the beginning of a text of an admin.Record. It is empty for null.
func encodedText(text *string, encoding string) string {
	if text == nil {
		return ""
	}
	shown := cmp.Or(*text, "''")
	if len(shown) > shownBytes {
		shown = strings.ToValidUTF8(shown[:shownBytes], "") + "…"
	}
	if encoding != "" {
		shown = "(" + encoding + ") " + shown
	}
	return shown
}
