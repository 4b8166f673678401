package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
)

// resumeResult is what `cluster resume` writes with -o json.
type resumeResult struct {
	Resumed bool                `json:"resumed"` // false: the cluster was not on hold, or this is a dry run
	OnHold  bool                `json:"on_hold"` // before the command
	DryRun  bool                `json:"dry_run,omitempty"`
	Removes *queuewire.Removals `json:"removes,omitempty"`
}

func newClusterResume(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Resume push, expiry and retention in a cluster on hold",
		Long: `A restored cluster serves clients, but does not push to endpoints. If it was
restored from a backup, expiry and retention are also suspended. This command
resumes all three. It also ends the hold of "serve --hold" or "cluster hold".

Run it once no other cluster runs the same jobs, and so never in a restore
drill. Jobs and records that have expired in the meantime are removed, which
cannot be undone. Use --dry-run to see how many.`,
		Example: `  fanfold cluster resume --dry-run
  fanfold cluster resume`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "only show what would be removed")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			r, err := a.resume(ctx, c, *dryRun)
			switch {
			case err != nil:
				return fmt.Errorf("resume the cluster: %w", err)
			case isJSON():
				return a.writeJSON(r)
			case !r.OnHold:
				fmt.Fprintln(a.stdout, "The cluster is not on hold.")
			case r.DryRun:
				fmt.Fprint(a.stdout, "The cluster would be resumed.\n", cmp.Or(removalLines(r.Removes, true), "would remove nothing\n"))
			default:
				fmt.Fprint(a.stdout, "The cluster is resumed.\n", removalLines(r.Removes, false))
			}
			return nil
		})
	}
	return cmd
}

func (a *app) resume(ctx context.Context, c *admin.Client, dryRun bool) (resumeResult, error) {
	removes, uncounted := admin.WouldRemove(ctx, c, queuewire.Preview{Resume: true})
	if dryRun && uncounted != nil {
		return resumeResult{}, uncounted
	}
	act := backup.Resume
	if dryRun {
		act = admin.HoldOf
	}
	hold, err := act(ctx, c)
	if err == nil && uncounted != nil && hold == cluster.HoldAll {
		fmt.Fprintf(a.stderr, "note: what is too old is removed now, and was not counted: %v\n", uncounted)
	}
	held := hold != cluster.NoHold
	if err == nil && held {
		a.warnOfStartHolds(ctx, c)
	}
	return resumeResult{Resumed: held && !dryRun, OnHold: held, DryRun: dryRun, Removes: removes}, err
}

// warnOfStartHolds reports the nodes whose next start may put the cluster on hold again. The warning is only a
// reminder, so nodes that do not respond, or whose settings the user may not describe, are skipped.
func (a *app) warnOfStartHolds(ctx context.Context, c *admin.Client) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if may, _ := admin.MayOnCluster(ctx, c, kmsg.ACLOperationDescribeConfigs); !may {
		return
	}
	brokers, err := c.Admin.ListBrokers(ctx)
	if err != nil {
		return
	}
	described, _ := c.Admin.DescribeBrokerConfigs(ctx, brokers.NodeIDs()...)
	for _, broker := range described {
		for _, config := range broker.Configs {
			if config.Key == node.StartHoldSetting && config.MaybeValue() == "true" {
				fmt.Fprintf(a.stderr, "note: node %s was started with --hold (start.hold); make sure that its next start is without it, or the cluster is put on hold again\n", broker.Name)
			}
		}
	}
}
