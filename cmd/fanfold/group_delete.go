package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

func newGroupDelete(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete NAME...",
		Aliases: []string{"rm"},
		Short:   "Delete groups and their committed offsets",
		Long: `Deletes groups that have no members, with their committed offsets, which cannot
be undone: a reader that comes again begins where its own settings say. On a
terminal it asks first; --yes answers. Without a terminal, as in a script, it does
not ask: it deletes at once. --dry-run deletes nothing and shows what would go.

To keep the offsets before: fanfold group reset-offsets NAME --export --all-topics`,
		Example: `  fanfold group delete billing
  fanfold group delete billing --dry-run
  fanfold group delete billing shipping --yes
  fanfold group delete scratch --if-exists --yes`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeGroups(0),
	}
	return deleteByName[admin.DeletedGroup]{
		noun: "group", contents: "what they have committed", delete: admin.DeleteGroups, preview: admin.PreviewDeleteGroups,
		result:  func(g admin.DeletedGroup) (name, result string) { return g.Name, g.Result },
		columns: []table.Column{table.Left("WOULD BE DELETED"), table.Right("COMMITTED OFFSETS")},
		row:     func(g admin.DeletedGroup) []any { return []any{g.Name, *g.Offsets} },
		affects: func(g *admin.DeletedGroup, q admin.Queue) string {
			if q.Group != g.Name {
				return ""
			}
			g.Queues = append(g.Queues, q)
			return "this deletes " + q.String() + ", with what it knows of each job"
		},
	}.addTo(a, cmd)
}

func newGroupDeleteOffsets(a *app) *cobra.Command {
	var topics []string
	cmd := &cobra.Command{
		Use:   "delete-offsets NAME --topic TOPIC[:PARTITIONS]...",
		Short: "Delete what a group has committed for topics that it no longer reads",
		Long: `Deletes the committed offsets of a group for whole topics, so that they no longer
count in its lag, or for some partitions, of which all records count then. The group
may have members if none of them subscribes to the topic. On a terminal it asks
first; --yes answers. Without a terminal, as in a script, it does not ask: it
deletes at once. --dry-run deletes nothing and shows what would go.

A reader that comes again begins where its own settings say (the earliest or the
latest record). To move offsets instead: fanfold group reset-offsets`,
		Example: `  fanfold group delete-offsets billing --topic old-orders
  fanfold group delete-offsets billing --topic orders:0,2-5 --topic clicks --yes
  fanfold group delete-offsets billing --topic orders -o json`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeGroups(1),
	}
	cmd.Flags().StringArrayVar(&topics, "topic", nil, "`TOPIC[:PARTITIONS]` to forget, such as orders or orders:0,2-5; repeat it for more")
	_ = cmd.RegisterFlagCompletionFunc("topic", a.completeTopics(0))
	f := addDeleteFlags(cmd, "")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		specs, err := parseTopicSpecs("--topic", topics)
		if err != nil {
			return err
		}
		if len(specs) == 0 {
			return usagef("say which offsets to delete: --topic TOPIC or --topic TOPIC:PARTITIONS")
		}
		question := "Delete what " + args[0] + " has committed for " + strings.Join(topics, ", ") + "?"
		return a.confirmDelete(cmd.Context(), f, question, func(ctx context.Context, c *admin.Client) error {
			return a.deleteOffsets(ctx, c, args[0], specs, f.dryRun, f.isJSON())
		})
	}
	return cmd
}

func (a *app) deleteOffsets(ctx context.Context, c *admin.Client, group string, specs []admin.TopicSpec, dryRun, asJSON bool) error {
	results, failures, err := admin.DeleteOffsets(ctx, c, group, specs, dryRun)
	if err != nil {
		return err
	}
	heading := "DELETED OF TOPIC"
	if dryRun {
		heading = "WOULD BE DELETED OF TOPIC"
	}
	if err := a.writeDeletedOffsets(heading, results, asJSON); err != nil {
		return err
	}
	return a.report(failures)
}

func (a *app) writeDeletedOffsets(heading string, results []admin.DeletedOffset, asJSON bool) error {
	if asJSON {
		return a.writeJSON(results)
	}
	if len(results) == 0 {
		return nil
	}
	t := a.newTable(table.Left(heading), table.Right("PARTITION"), table.Right("OFFSET"))
	for _, r := range results {
		t.Row(r.Topic, r.Partition, r.Offset)
	}
	return t.Write(a.stdout)
}
