package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
)

// resumeResult is what `cluster resume` writes with -o json.
type resumeResult struct {
	Resumed bool `json:"resumed"` // false: the cluster was not on hold
}

func newClusterResume(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Let a restored cluster post, expire and delete again",
		Long: `A restored cluster serves clients, but calls no endpoint. If it was made of a
backup, it also lets nothing expire and applies no retention. This ends that.

Run it when the restored cluster takes the original's place, and never in a drill.
Jobs and records that are too old by now are then removed. It cannot be undone.`,
		Example:           `  fanfold cluster resume`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			ended, err := backup.Resume(ctx, c)
			switch {
			case err != nil:
				return fmt.Errorf("resume the cluster: %w", err)
			case isJSON():
				return a.writeJSON(resumeResult{Resumed: ended != cluster.NoHold})
			case ended == cluster.NoHold:
				fmt.Fprintln(a.stdout, "The cluster holds nothing back.")
			default:
				fmt.Fprintln(a.stdout, "The cluster is resumed.")
			}
			return nil
		})
	}
	return cmd
}
