package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

// watchInterval is how often --watch shows the advice: the brokers renew it every 10 seconds.
const watchInterval = 5 * time.Second

const adviseLong = `The brokers measure the arrival rate, the processing time and the backlog. From
these they recommend enough consumers to clear the backlog within 5 minutes,
without leaving consumers idle.

The state is the first of these that applies:
  mirrored  the group still consumes from the source cluster of a mirror
  nobody    records are waiting, but there is no consumer
  stuck     there are consumers, but none of them finishes a record
  stalled   records are ready and consumers are idle, but few are delivered
  poison    records fail repeatedly
  growing   there are too few consumers
  old       a record has been waiting for a very long time
  idle      there are too many consumers
  ok        the number of consumers is right`

func newQueueAdvise(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "advise [NAME]",
		Short: "Recommend a number of workers, and diagnose problems",
		Long:  "Recommends a number of workers for one queue, or for all queues.\n\n" + adviseLong,
		Example: `  fanfold queue advise emails
  fanfold queue advise                                # all queues
  fanfold queue advise emails --watch
  fanfold queue advise emails -o json | jq '.[0].consumers_needed'`,
		Args:              withUsage(cobra.MaximumNArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	a.adviseVerb(cmd, func(ctx context.Context, c *admin.Client, args []string) ([]advice.Advice, admin.Failures, error) {
		var queues []admin.Queue
		if len(args) == 1 {
			queues = append(queues, queue(args[0]))
		} else {
			all, err := admin.FindQueues(ctx, c, queuewire.List{})
			if err != nil {
				return nil, nil, err
			}
			for i := range all {
				queues = append(queues, admin.Queue{Topic: all[i].Topic, Group: all[i].Group})
			}
		}
		return admin.AdviseQueues(ctx, c, queues)
	})
	return cmd
}

func newGroupAdvise(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "advise [GROUP...]",
		Short: "Recommend a number of consumers, and diagnose problems",
		Long:  "Recommends a number of consumers for the given groups, or for all active groups.\n\n" + adviseLong,
		Example: `  fanfold group advise billing
  fanfold group advise                                # all groups with members
  fanfold group advise billing shipping --watch
  fanfold group advise billing -o json | jq '.[0].consumers_needed'`,
		ValidArgsFunction: a.completeGroups(0),
	}
	a.adviseVerb(cmd, func(ctx context.Context, c *admin.Client, names []string) ([]advice.Advice, admin.Failures, error) {
		if len(names) == 0 {
			groups, failures := admin.DescribableGroups(ctx, c)
			if len(failures) > 0 {
				return nil, nil, failures
			}
			for _, g := range groups {
				if g.State != "Empty" && g.State != "Dead" {
					names = append(names, g.Name)
				}
			}
		}
		return admin.AdviseGroups(ctx, c, names)
	})
	return cmd
}

type adviseFunc func(ctx context.Context, c *admin.Client, args []string) ([]advice.Advice, admin.Failures, error)

// adviseVerb makes a command write advice, once or with --watch again and again.
func (a *app) adviseVerb(cmd *cobra.Command, ask adviseFunc) {
	var watch bool
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh every 5 seconds; with JSON output, print one line per refresh")
	isJSON := addOutput(cmd)
	once := func(ctx context.Context, c *admin.Client, args []string) ([]advice.Advice, admin.Failures, error) {
		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		return ask(ctx, c, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			if watch {
				return a.watchAdvice(ctx, isJSON(), func() ([]advice.Advice, admin.Failures, error) { return once(ctx, c, args) })
			}
			all, failures, err := once(ctx, c, args)
			if err != nil {
				return err
			}
			if isJSON() {
				err = a.writeJSON(all)
			} else if len(all) > 0 || len(failures) == 0 {
				err = a.writeAdvice(a.stdout, all)
			}
			if err != nil {
				return err
			}
			return a.report(failures)
		})
	}
}

// watchAdvice shows the advice until the command is interrupted. On a terminal it replaces
// what it has shown before.
func (a *app) watchAdvice(ctx context.Context, asJSON bool, ask func() ([]advice.Advice, admin.Failures, error)) error {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		all, failures, err := ask()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case len(failures) > 0:
			return a.report(failures)
		case asJSON:
			err = writeJSONLine(a.stream, all)
		default:
			var out strings.Builder
			if a.outTerminal {
				out.WriteString(eraseScreen)
			}
			fmt.Fprintf(&out, "%s\n\n", time.Now().Format(time.TimeOnly))
			if err = a.writeAdvice(&out, all); err == nil {
				_, err = io.WriteString(a.stream, out.String()+"\n")
			}
		}
		if err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// writeAdvice writes a sentence for each group, and the numbers behind it.
func (a *app) writeAdvice(to io.Writer, all []advice.Advice) error {
	var out strings.Builder
	if len(all) == 1 {
		one := &all[0]
		fmt.Fprintf(&out, "%s\n\n", a.alertUnless(one.State == advice.OK, one.Text))
		writeNumbers(&out, one)
		_, err := io.WriteString(to, out.String())
		return err
	}
	t := a.newTable(table.Left("GROUP"), table.Right("CONSUMERS"), table.Right("NEEDED"), table.Left("STATE"), table.Right("FOR"),
		table.Right("COMING/S"), table.Right("WAITING"), table.Right("OLDEST"), table.Left("WHY"))
	for i := range all {
		g := &all[i]
		figures := []any{perSecond(g.Arriving), g.Waiting, adviceAge(g.Oldest), g.Reason}
		if g.Incomplete {
			figures = []any{"-", "-", "-", g.Reason}
		}
		t.Row(append([]any{g.Group, g.Consumers, g.Needed, g.State, adviceAge(time.Since(g.Since).Seconds())}, figures...)...)
	}
	return t.Write(to)
}

func (a *app) alertUnless(fine bool, text string) string {
	if fine {
		return a.outStyle.heading(text)
	}
	return a.outStyle.alert(text)
}

func writeNumbers(out io.Writer, g *advice.Advice) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(out, "  %-11s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("group", "%s (%s)", g.Group, g.Type)
	if len(g.Topics) > 0 {
		line("topics", "%s", strings.Join(g.Topics, ", "))
	}
	line("state", "%s for %s", g.State, adviceAge(time.Since(g.Since).Seconds()))
	line("consumers", "%d, needed: %d", g.Consumers, g.Needed)
	if g.Partitions > 0 {
		line("partitions", "%d", g.Partitions)
	}
	if g.Incomplete {
		line("waiting", "unknown")
		return
	}
	line("coming", "%s a second", perSecond(g.Arriving))
	line("processed", "%s a second", perSecond(g.Processed))
	line("waiting", "%s", units.FormatCount(g.Waiting))
	if g.Prefetched > 0 {
		line("prefetched", "%s of these", units.FormatCount(g.Prefetched))
	}
	line("in flight", "%s", units.FormatCount(g.InFlight))
	if g.Delayed > 0 {
		line("delayed", "%s", units.FormatCount(g.Delayed))
	}
	if g.Retrying > 0 {
		line("retrying", "%s", units.FormatCount(g.Retrying))
	}
	if g.Blocked > 0 {
		line("blocked", "%s", units.FormatCount(g.Blocked))
	}
	if g.Limited > 0 {
		line("limited", "%s", units.FormatCount(g.Limited))
	}
	line("oldest", "%s", adviceAge(g.Oldest))
	if g.Processing == nil {
		line("takes", "not known yet")
		return
	}
	line("takes", "%s on average, 95%% up to %s", adviceAge(*g.Processing), adviceAge(*g.Processing95))
	if *g.AtOnce > 1 {
		line("at once", "%.3g records for each consumer", *g.AtOnce)
	}
	line("so each", "can process %s a second, including its pauses", perSecond(*g.Each))
}

func adviceAge(seconds float64) string { return units.FormatAge(int64(max(0, seconds) * 1000)) }

// perSecond writes a rate with at most two digits behind the point.
func perSecond(rate float64) string {
	if rate >= 100 {
		return units.FormatCount(int64(rate + 0.5))
	}
	return strconv.FormatFloat(float64(int64(rate*100+0.5))/100, 'f', -1, 64)
}
