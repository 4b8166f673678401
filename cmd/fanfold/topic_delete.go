package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

func newTopicDelete(a *app) *cobra.Command {
	var ifExists, yes, dryRun bool
	cmd := &cobra.Command{
		Use:     "delete NAME...",
		Aliases: []string{"rm"},
		Short:   "Delete topics and their records",
		Long: `Deletes topics with all their records, which cannot be undone. On a terminal it
asks first; --yes answers. Without a terminal, as in a script, it does not ask:
it deletes at once. --dry-run deletes nothing and shows what would go.`,
		Example: `  fanfold topic delete orders
  fanfold topic delete orders --dry-run
  fanfold topic delete orders clicks --yes
  fanfold topic delete scratch --if-exists --yes`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeTopics(0),
	}
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "a topic that does not exist is no failure")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "delete nothing, and show what would go")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		slices.Sort(names)
		names = slices.Compact(names)
		if dryRun {
			return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
				return a.showDoomedTopics(ctx, c, names, ifExists, isJSON())
			})
		}
		if err := a.confirmed(cmd.Context(), yes, "Delete "+strings.Join(names, ", ")+" and all records in it?", "nothing was deleted"); err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.deleteTopics(ctx, c, names, ifExists, isJSON())
		})
	}
	return cmd
}

func (a *app) deleteTopics(ctx context.Context, c *admin.Client, names []string, ifExists, asJSON bool) error {
	results, failures, err := admin.DeleteTopics(ctx, c, names, ifExists)
	if err != nil {
		return err
	}
	if asJSON {
		err = a.writeJSON(results)
	} else {
		err = writeDeleted(a, results, func(t *admin.DeletedTopic) (name, result string) { return t.Name, t.Result })
	}
	if err != nil {
		return err
	}
	return a.report(failures)
}

func (a *app) showDoomedTopics(ctx context.Context, c *admin.Client, names []string, ifExists, asJSON bool) error {
	doomed, failures, err := admin.DoomedTopics(ctx, c, names, ifExists)
	if err != nil {
		return err
	}
	if asJSON {
		err = a.writeJSON(append([]admin.DeletedTopic{}, doomed...))
	} else if len(doomed) > 0 {
		t := a.newTable(table.Left("WOULD BE DELETED"), table.Right("PARTITIONS"), table.Right("RECORDS"), table.Right("SIZE"))
		for _, d := range doomed {
			t.Row(d.Name, d.Partitions, orDash(d.Records), sizeText(d.Bytes))
		}
		err = t.Write(a.stdout)
	}
	if err != nil {
		return err
	}
	return a.report(failures)
}
