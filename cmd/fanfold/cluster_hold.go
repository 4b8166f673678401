package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
)

func newClusterHold(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "hold",
		Short: "Suspend all pushes, schedules, expiry and retention",
		Long: `Puts a running cluster on hold until "fanfold cluster resume". The cluster still
serves producers, consumers and workers, and open push requests can finish.
Delayed exchanges keep their messages until the hold ends.

Use it before a planned switch to a standby. Unlike the pause of a queue or a
schedule, a hold is not mirrored, so the standby starts its pushes and schedules
at the promotion. To start a stopped cluster on hold, use "fanfold serve --hold".`,
		Example:           `  fanfold cluster hold`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
				if err := backup.Hold(ctx, c); err != nil {
					return fmt.Errorf("put the cluster on hold: %w", err)
				}
				return a.say("The cluster is on hold. To end the hold, run: fanfold cluster resume")
			})
		},
	}
}

// noteHold reminds the operator of a hold that would keep promoted queues from working.
func (a *app) noteHold(ctx context.Context, c *admin.Client) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	if hold, err := admin.HoldOf(ctx, c); err == nil && hold != cluster.NoHold {
		a.noteLine("this cluster is on hold, so its pushes and schedules wait until you run: fanfold cluster resume")
	}
}
