package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newClusterDemote(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "demote NODE",
		Short: "Keep leaders and coordinators off a node",
		Long: `Moves a node's leaderships and coordinators to other nodes, and keeps them away
until you run the command with --undo, even if the node restarts.

The node keeps its replicas, and still votes and serves requests. It leads a
partition only if no other node can. Use this before maintenance, or for a node
that its clients cannot reach.

You need permission to alter the cluster's configs and to describe all topics.`,
		Example: `  fanfold cluster demote 3
  fanfold cluster demote 3 --undo`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeNodes,
	}
	undo := cmd.Flags().Bool("undo", false, "let the node lead again")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := parseNodes(args)
		if err != nil {
			return err
		}
		id := ids[0]
		progress := func(left int) {
			if left > 0 && !isJSON() {
				a.noteLine("Waiting for node %d to hand over %s.", id, units.Plural(int64(left), "partition"))
			}
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			d, err := admin.Demote(ctx, c, id, !*undo, progress)
			switch {
			case err != nil:
				return err
			case isJSON():
				return a.writeJSON(d)
			case *undo:
				return a.say("Node %d may lead again. To move its leaderships back now: fanfold cluster rebalance --leaders --execute", id)
			case d.KeptText() != "":
				return a.say("Node %d is demoted, but no other replica can take over %s. It hands them over as soon as one can.", id, d.KeptText())
			}
			return a.say("Node %d is demoted, and leads no partition.", id)
		})
	}
	return cmd
}
