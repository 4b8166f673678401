package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newGroupDescribe(a *app) *cobra.Command {
	var noTimeLag bool
	cmd := &cobra.Command{
		Use:     "describe NAME...",
		Aliases: []string{"show"},
		Short:   "Show a group's members, offsets and lag",
		Long: `Shows a group's state, and its members with their hosts and partitions. For each
partition, it shows the committed offset (the next offset to read), the start
and end of the log, and two kinds of lag.

LAG is the end offset minus the committed offset, as in Kafka's tools. It
therefore includes records that were removed by compaction or by retention; NOTE
reports the latter. Without a committed offset, all records count as lag if the
group is empty. If it has members, the lag is unknown, because each consumer
chooses where to start. While the lag of a partition is unknown, the group's lag
is only a lower bound, and the JSON output has "incomplete": true.

TIME LAG is the age of the oldest unread record, not counting transaction
markers and aborted records. Computing it reads one record per partition, which
you can skip with --no-time-lag.

In a share group, several members can read the same partition. COMMITTED is then
the first unfinished record, and LAG is the number of unfinished records.`,
		Example: `  fanfold group describe billing
  fanfold group describe billing shipping --no-time-lag
  fanfold group describe billing -o json | jq '.[0].lag'
  watch -n 2 fanfold group describe billing`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeGroups(0),
	}
	cmd.Flags().BoolVar(&noTimeLag, "no-time-lag", false, "skip TIME LAG, so that no records are read")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.describeGroups(ctx, c, names, !noTimeLag, isJSON())
		})
	}
	return cmd
}

func (a *app) describeGroups(ctx context.Context, c *admin.Client, names []string, timeLag, asJSON bool) error {
	groups, failures, err := admin.DescribeGroups(ctx, c, names, timeLag)
	if err != nil {
		return err
	}
	admin.AddFindings(ctx, c, groups...)
	if asJSON {
		err = a.writeJSON(groups)
	} else {
		err = a.writeDescribedGroups(groups)
	}
	if err != nil {
		return err
	}
	return a.report(failures)
}

func (a *app) writeDescribedGroups(groups []*admin.Group) error {
	var out strings.Builder
	for i, g := range groups {
		if i > 0 {
			out.WriteByte('\n')
		}
		if err := a.writeGroup(&out, g); err != nil {
			return err
		}
	}
	_, err := a.stdout.Write([]byte(out.String()))
	return err
}

func (a *app) writeGroup(out io.Writer, g *admin.Group) error {
	fmt.Fprintln(out, a.outStyle.heading(g.Name))
	fmt.Fprintf(out, "  state        %s\n  type         %s\n", cmp.Or(g.State, "-"), groupTypeText(g))
	fmt.Fprintf(out, "  assignor     %s\n", cmp.Or(g.Assignor, "-"))
	if g.Epoch != nil {
		fmt.Fprintf(out, "  epoch        %d, of the assignment %d\n", *g.Epoch, *g.AssignmentEpoch)
	}
	fmt.Fprintf(out, "  coordinator  %d (%s)\n  members      %d\n", g.Coordinator.ID, g.Coordinator.Address, len(g.Members))
	fmt.Fprintf(out, "  lag          %s\n", lagText(g))
	if f := g.Finding; f != nil {
		fmt.Fprintf(out, "  finding      %s: %s; %s\n", f.Kind, printable.Line(f.What), f.Fix)
	}
	if j := g.Jobs; j != nil {
		fmt.Fprintf(out, "  jobs         %d ready%s, %d locked, %d delayed, %d blocked\n", j.Ready, unreadText(&j.Unread), j.Locked, j.Delayed, j.Blocked)
		for _, warning := range j.Warnings {
			fmt.Fprintf(out, "  warning      %s\n", warning)
		}
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(out)
		if err := a.writeMembers(out, g); err != nil {
			return err
		}
	}
	if len(g.Partitions) > 0 {
		fmt.Fprintln(out)
		return a.writeGroupPartitions(out, g)
	}
	return nil
}

// groupTypeText returns a group's type, and also its protocol type if that says more.
func groupTypeText(g *admin.Group) string {
	switch {
	case g.Type == "consumer":
		return "consumer (KIP-848)"
	case g.Type == admin.TypeShare:
		return "share (KIP-932)"
	case g.ProtocolType == "":
		return g.Type
	}
	return g.Type + ", protocol type " + g.ProtocolType
}

// lagText is the lag of the whole group in words.
func lagText(g *admin.Group) string {
	behind, unknown := int64(0), int64(0)
	for i := range g.Partitions {
		switch lag := g.Partitions[i].Lag; {
		case lag == nil:
			unknown++
		case *lag > 0:
			behind++
		}
	}
	text := "none"
	switch {
	case len(g.Partitions) == 0:
		text = "-"
	case behind > 0:
		text = fmt.Sprintf("%s on %s", units.Plural(g.Lag, "record"), units.Plural(behind, "partition"))
		if g.LagMillis != nil && *g.LagMillis > 0 {
			text += ", the oldest " + units.FormatAge(*g.LagMillis) + " old"
		}
	}
	switch {
	case unknown == 0:
		return text
	case behind == 0:
		return "unknown in " + units.Plural(unknown, "partition")
	}
	return text + "; unknown in " + units.Plural(unknown, "partition")
}

func (a *app) writeMembers(out io.Writer, g *admin.Group) error {
	columns := []table.Column{table.Left("MEMBER"), table.Left("INSTANCE"), table.Left("CLIENT"), table.Left("HOST")}
	if g.Type == "consumer" {
		columns = append(columns, table.Left("PROTOCOL"), table.Right("EPOCH"))
	}
	t := a.newTable(append(columns, table.Left("PARTITIONS"))...)
	t.Indent = "  "
	for i := range g.Members {
		m := &g.Members[i]
		row := []any{m.ID, "-", cmp.Or(m.ClientID, "-"), m.Host}
		if m.InstanceID != nil {
			row[1] = *m.InstanceID
		}
		if g.Type == "consumer" {
			row = append(row, m.Protocol, *m.Epoch)
		}
		text := admin.PartitionsText(m.Assigned)
		if len(m.Pending) > 0 {
			text += ", waits for " + admin.PartitionsText(m.Pending)
		}
		t.Row(append(row, text)...)
	}
	return t.Write(out)
}

func (a *app) writeGroupPartitions(out io.Writer, g *admin.Group) error {
	t := a.newTable(table.Left("TOPIC"), table.Right("PARTITION"), table.Right("COMMITTED"), table.Right("START"), table.Right("END"),
		table.Right("LAG"), table.Right("TIME LAG"), table.Left("MEMBER"), table.Left("NOTE"))
	t.Indent = "  "
	for i := range g.Partitions {
		p := &g.Partitions[i]
		age := "-"
		if p.LagMillis != nil {
			age = units.FormatAge(*p.LagMillis)
		}
		t.Row(p.Topic, p.Partition, orDash(p.Committed), orDash(p.Start), orDash(p.End), orDash(p.Lag), age, cmp.Or(p.Member, "-"), p.Note)
	}
	return t.Write(out)
}
