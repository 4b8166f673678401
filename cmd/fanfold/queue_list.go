package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newQueueList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list [PATTERN]",
		Aliases: []string{"ls"},
		Short:   "List queues with their job counts",
		Long: `Lists queues with their numbers of ready, locked, delayed and blocked jobs, and
the age of the oldest unfinished job. "fanfold queue describe --help" explains
these states. RETRYING is the part of DELAYED that waits for a retry. If a
partition cannot be counted, the queue's numbers are "-", or null in JSON.

DEAD is the number of the queue's dead letters, or an upper bound such as "<=7"
if they share their queue with other jobs. If the status is not "ok",
"queue describe" gives the details. These statuses need attention:

  failing     at least a tenth of the jobs fail
  retrying    5 or more jobs are waiting for a retry
  jobs dying  a job has died in the last 10 minutes
  dead jobs   the queue has older dead letters
  stuck       no job has finished for an unusually long time
  stalled     jobs are ready and workers are idle, but few are delivered

PATTERN filters by name: * matches any text, ? matches one character, and [a-c]
matches one character in a range.`,
		Example: `  fanfold queue list
  fanfold queue list 'mail-*'
  fanfold queue list -o json | jq '.[] | select(.ready > 1000) | .topic'`,
		Args:              withUsage(cobra.MaximumNArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		pattern, err := namePattern(args)
		if err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			queues, err := admin.ListQueues(ctx, c)
			if err != nil {
				return err
			}
			jobs.CountDead(ctx, c.Cluster(), queues)
			queues = slices.DeleteFunc(queues, func(s admin.QueueState) bool {
				name, ok := catalog.ParseName(s.Topic)
				return !admin.Matches(pattern, s.Topic) && (!ok || !admin.Matches(pattern, name.Name))
			})
			if isJSON() {
				return a.writeJSON(queues)
			}
			return a.writeQueues(queues)
		})
	}
	return cmd
}

func (a *app) writeQueues(queues []admin.QueueState) error {
	columns := []table.Column{table.Left("QUEUE"), table.Left("GROUP"), table.Right("READY"), table.Right("LOCKED"), table.Right("DELAYED"), table.Right("BLOCKED"), table.Right("OLDEST"), table.Right("RETRYING"), table.Right("DEAD"), table.Left("STATUS")}
	if slices.ContainsFunc(queues, func(s admin.QueueState) bool { return amqpName(s.Topic) != "-" }) {
		columns = append(columns, table.Left("NAME IN AMQP"))
	}
	t := a.newTable(columns...)
	for i := range queues {
		s := &queues[i]
		dead := orDash(s.Dead)
		if s.DeadShared && *s.Dead > 0 {
			dead = "<=" + dead
		}
		row := []any{s.Topic, s.Group, orDash(s.Ready), orDash(s.Locked), orDash(s.Delayed), orDash(s.Blocked), ageSince(s.Oldest), orDash(s.Retrying), dead, s.Status(), amqpName(s.Topic)}
		t.Row(row[:len(columns)]...)
	}
	return t.Write(a.stdout)
}

// amqpName is what programs call the queue of a topic, or "-" if that is the topic's name.
func amqpName(topic string) string {
	switch name, ok := catalog.ParseName(topic); {
	case !ok || name.Name == topic:
		return "-"
	case name.VirtualHost != "":
		return fmt.Sprintf("%q in %q", name.Name, name.VirtualHost)
	default:
		return fmt.Sprintf("%q", name.Name)
	}
}

// ageSince is the age of a timestamp, or "-".
func ageSince(ms *int64) string {
	if ms == nil {
		return "-"
	}
	return units.FormatAge(max(0, time.Now().UnixMilli()-*ms))
}
