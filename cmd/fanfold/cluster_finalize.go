package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

func newClusterFinalize(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade whose feature level is held",
		Long: `Raises the cluster's feature level to that of the release which all nodes run.

You need this only after an upgrade with the upgrade.hold setting. That setting
holds the feature level, so that the nodes can still go back to the previous
release. Finalizing enables the new release's features and cannot be undone.

All nodes must be upgraded and running. You need permission to alter the cluster.`,
		Example: `  fanfold cluster finalize --dry-run    # check that it would succeed
  fanfold cluster finalize`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "check that the upgrade can be finalized, and change nothing")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			f, err := admin.Finalize(ctx, c, *dryRun)
			switch {
			case err != nil:
				return err
			case isJSON():
				return a.writeJSON(f)
			case f.From == f.To:
				return a.say("There is nothing to finalize: the cluster is at feature level %d, the highest that its nodes support.", f.From)
			case f.DryRun:
				return a.say("The feature level would rise from %d to %d. Nothing was changed.", f.From, f.To)
			}
			return a.say("The upgrade is finalized: the feature level rose from %d to %d.", f.From, f.To)
		})
	}
	return cmd
}
