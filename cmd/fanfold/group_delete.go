package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

func newGroupDelete(a *app) *cobra.Command {
	var ifExists, yes, dryRun bool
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
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "a group that does not exist is no failure")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "delete nothing, and show what would go")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		slices.Sort(names)
		names = slices.Compact(names)
		if dryRun {
			return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
				return a.showDoomedGroups(ctx, c, names, ifExists, isJSON())
			})
		}
		if err := a.confirmed(cmd.Context(), yes, "Delete "+strings.Join(names, ", ")+" and what they have committed?", "nothing was deleted"); err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.deleteGroups(ctx, c, names, ifExists, isJSON())
		})
	}
	return cmd
}

func (a *app) deleteGroups(ctx context.Context, c *admin.Client, names []string, ifExists, asJSON bool) error {
	results, failures, err := admin.DeleteGroups(ctx, c, names, ifExists)
	if err != nil {
		return err
	}
	if asJSON {
		err = a.writeJSON(results)
	} else {
		err = writeDeleted(a, results, func(g *admin.DeletedGroup) (name, result string) { return g.Name, g.Result })
	}
	if err != nil {
		return err
	}
	return a.report(failures)
}

func (a *app) showDoomedGroups(ctx context.Context, c *admin.Client, names []string, ifExists, asJSON bool) error {
	doomed, failures, err := admin.DoomedGroups(ctx, c, names, ifExists)
	if err != nil {
		return err
	}
	if asJSON {
		err = a.writeJSON(append([]admin.DeletedGroup{}, doomed...))
	} else if len(doomed) > 0 {
		t := a.newTable(table.Left("WOULD BE DELETED"), table.Right("COMMITTED OFFSETS"))
		for _, d := range doomed {
			t.Row(d.Name, *d.Offsets)
		}
		err = t.Write(a.stdout)
	}
	if err != nil {
		return err
	}
	return a.report(failures)
}

func newGroupDeleteOffsets(a *app) *cobra.Command {
	var topics []string
	var yes, dryRun bool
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
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "delete nothing, and show what would go")
	_ = cmd.RegisterFlagCompletionFunc("topic", a.completeTopics(0))
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		specs, err := parseTopicSpecs("--topic", topics)
		if err != nil {
			return err
		}
		if len(specs) == 0 {
			return usagef("say which offsets to delete: --topic TOPIC or --topic TOPIC:PARTITIONS")
		}
		if err := a.confirmed(cmd.Context(), yes || dryRun, "Delete what "+args[0]+" has committed for "+strings.Join(topics, ", ")+"?", "nothing was deleted"); err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.deleteOffsets(ctx, c, args[0], specs, dryRun, isJSON())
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
