package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
)

func newQueueDescribe(a *app) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "describe NAME",
		Short: "Show a queue's jobs, workers, settings and problems",
		Long: `Shows a queue's workers, settings and problems, and its job counts by state:

  ready    available to the next worker
  locked   being processed by a worker
  delayed  due at a later time: scheduled, snoozed, or retrying after a failure
  blocked  waiting for a job with the same key, or for an open transaction
  dead     rejected, or out of attempts

Workers of all protocols are listed with the number of jobs that they hold and
how long they have held the oldest. HTTP and SQS workers are listed if they hold
a job or made a request in the last minute.`,
		Example: `  fanfold queue describe emails
  fanfold queue describe orders --group billing
  fanfold queue describe emails -o json | jq .ready`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	cmd.Flags().BoolVar(&all, "all", false, "include settings that have their default value")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			s, err := admin.DescribeQueue(ctx, c, queue(args[0]), all)
			if err != nil {
				return err
			}
			if isJSON() {
				return a.writeJSON(s)
			}
			return a.writeQueue(s)
		})
	}
	return cmd
}

func (a *app) writeQueue(s *admin.QueueState) error {
	var out strings.Builder
	fmt.Fprintln(&out, a.outStyle.heading(s.Topic))
	dead := "no topic for them"
	if s.DeadTopic != "" {
		dead = orDash(s.Dead) + " in " + s.DeadTopic
	} else if to := s.DeadRouter(); to != "" {
		dead = "routed by AMQP to " + to
	}
	if s.Dying != nil && *s.Dying > 0 {
		dead += fmt.Sprintf(", and %d on the way", *s.Dying)
	}
	delayed := orDash(s.Delayed)
	var reasons []string
	if s.Retrying != nil && *s.Retrying > 0 {
		reasons = append(reasons, orDash(s.Retrying)+" retrying")
	}
	if s.Snoozed != nil {
		reasons = append(reasons, orDash(s.Snoozed)+" snoozed")
	}
	if len(reasons) > 0 {
		delayed += " (" + strings.Join(reasons, ", ") + ")"
	}
	locked := orDash(s.Locked)
	if s.CutOff != nil {
		locked += fmt.Sprintf(" (%s cut off)", orDash(s.CutOff))
	}
	fmt.Fprintf(&out, "  group    %s\n  ready    %s\n  locked   %s\n  delayed  %s\n  blocked  %s\n  dead     %s\n  oldest   %s\n  workers  %d\n",
		printable.Line(s.Group), orDash(s.Ready)+unreadText(s.Unread)+priorityText(s.Priority), locked, delayed, orDash(s.Blocked), dead, ageSince(s.Oldest), s.NumWorkers)
	writePush(&out, s.Push)
	if s.Removed != nil {
		fmt.Fprintf(&out, "  removed  %s\n", s.Removed)
	}
	for _, advice := range s.Advice {
		fmt.Fprintf(&out, "\n  %s %s\n", a.outStyle.alert("!"), advice)
	}
	if err := a.writeQueueParts(&out, s); err != nil {
		return err
	}
	_, err := a.stdout.Write([]byte(out.String()))
	return err
}

// unreadText is what to add to a number of ready jobs while the brokers are reading ahead.
func unreadText(unread *int64) string {
	if unread == nil || *unread == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d not read yet)", *unread)
}

// priorityText is what to add to a number of ready jobs if some of them are urgent.
func priorityText(highest uint8) string {
	if highest == 0 {
		return ""
	}
	return fmt.Sprintf(", first those with priority %d", highest)
}

func (a *app) writeWorkers(out io.Writer, s *admin.QueueState) error {
	if len(s.Workers) == 0 {
		return nil
	}
	t := a.newTable(table.Left("WORKER"), table.Left("PROTOCOL"), table.Left("USER"), table.Left("ADDRESS"),
		table.Right("PREFETCH"), table.Right("HOLDS"), table.Right("FOR"), table.Left(""))
	t.Indent = "  "
	for _, w := range admin.WorkerRows(s, time.Now()) {
		t.Row(w.Name, w.Protocol, w.User, w.Address, w.Prefetch, w.Held, w.For, w.Note)
	}
	fmt.Fprintln(out)
	if s.NumWorkers > len(s.Workers) {
		fmt.Fprintf(out, "  The first %d of %d workers:\n", len(s.Workers), s.NumWorkers)
	}
	return t.Write(out)
}

func (a *app) writeQueueParts(out io.Writer, s *admin.QueueState) error {
	if err := a.writeWorkers(out, s); err != nil {
		return err
	}
	t := a.newTable(table.Right("PARTITION"), table.Right("FIRST OPEN"), table.Right("READY"), table.Right("LOCKED"), table.Right("DELAYED"), table.Right("BLOCKED"), table.Right("OLDEST"), table.Left(""))
	t.Indent = "  "
	for _, p := range s.Partitions {
		t.Row(p.Partition, p.Start, orDash(p.Ready), orDash(p.Locked), orDash(p.Delayed), orDash(p.Blocked), ageSince(p.Oldest), p.Note)
	}
	fmt.Fprintln(out)
	if err := t.Write(out); err != nil {
		return err
	}
	return a.writeConfigs(out, s.Configs)
}
