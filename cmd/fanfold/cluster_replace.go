package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newClusterReplace(a *app) *cobra.Command {
	var f changeFlags
	cmd := &cobra.Command{
		Use:   "replace NODE",
		Short: "Let a node rejoin with an empty disk",
		Long: `Retires the data directory of a node that is down. The node can then start on
any machine with the same id and an empty directory, and copies its replicas
from the other nodes. No spare node is needed, and replica assignments do not
change.

The old directory can never rejoin, so the command fails if a partition has no
majority without the node. In that case, see "fanfold cluster recover".

The command only prints a plan, unless you add --execute. --wait only shows
progress: copying continues if you interrupt the command.`,
		Example: `  fanfold cluster replace 2                     # what node 2 would copy
  fanfold cluster replace 2 --execute --wait    # now start node 2 again`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeNodes,
	}
	f.add(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = a.changeNodes(&f, func(ctx context.Context, c *admin.Client, ids []int32) error {
		r, err := a.replaceNode(ctx, c, ids[0], f)
		if err != nil {
			return err
		}
		replicas := fmt.Sprintf("%s (%s)", units.Plural(int64(r.Replicas), "replica"), units.FormatBytes(r.Bytes))
		switch {
		case isJSON():
			return a.writeJSON(r)
		case f.wait:
			return a.say("Node %d is replaced, and has %s in sync.", r.Node, replicas)
		case f.execute:
			return a.say("Start node %d with an empty data directory and the cluster's seeds. It will copy %s.", r.Node, replicas)
		}
		return a.say("Node %d would lose its data directory for good, and copy %s.\n\nNothing was changed: --execute does it.", r.Node, replicas)
	})
	return cmd
}

func (a *app) replaceNode(ctx context.Context, c *admin.Client, id int32, f changeFlags) (*admin.Replacement, error) {
	r, err := admin.PlanReplacement(ctx, c, id)
	if err != nil || !f.execute {
		return r, err
	}
	if err := r.Execute(ctx, c); err != nil || !f.wait {
		return r, err
	}
	copied := 0 // a leader that is slow to respond must not make the progress fall
	return r, a.awaitCluster(ctx, func(ctx context.Context, c *admin.Client) (string, error) {
		switch err := r.Refresh(ctx, c); {
		case err != nil:
			return "", err
		case !r.Up:
			return fmt.Sprintf("start node %d with an empty data directory and the cluster's seeds", id), nil
		case r.InSync < r.Replicas:
			copied = max(copied, r.InSync)
			return fmt.Sprintf("%d of %d replicas are in sync", copied, r.Replicas), nil
		}
		return "", nil
	})
}
