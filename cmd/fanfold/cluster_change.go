package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

// changeFlags are those of the verbs that add, empty and balance nodes.
type changeFlags struct{ execute, wait bool }

func (f *changeFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.execute, "execute", false, "carry out the plan")
	cmd.Flags().BoolVar(&f.wait, "wait", false, "wait for completion and show progress")
}

func (f *changeFlags) check() error {
	if f.wait && !f.execute {
		return usagef("--wait needs --execute: without it nothing is done")
	}
	return nil
}

// changeNodes returns a RunE for verbs whose arguments are nodes. It checks arguments and flags
// before it connects.
func (a *app) changeNodes(f *changeFlags, do func(ctx context.Context, c *admin.Client, ids []int32) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ids, err := parseNodes(args)
		if err == nil {
			err = f.check()
		}
		if err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error { return do(ctx, c, ids) })
	}
}

func newClusterAdd(a *app) *cobra.Command {
	var f changeFlags
	cmd := &cobra.Command{
		Use:   "add NODE...",
		Short: "Give new nodes their share of replicas",
		Long: `Moves a fair share of replicas, bytes and leaders to nodes that have few or
none. Start the new node first, with the cluster's seeds: it joins
automatically, but existing replicas do not move to it until you run this
command. For a node that is being decommissioned, the command cancels the
decommissioning.

The command only prints a plan, unless you add --execute.`,
		Example: `  fanfold serve --node-id 4 --peer-listen 0.0.0.0:9093 --seeds a:9093,b:9093 …   # on the new machine
  fanfold cluster add 4                                  # what would move
  fanfold cluster add 4 --execute --wait
  fanfold cluster add 4 5 --execute -o json`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeNodes,
	}
	f.add(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = a.changeNodes(&f, func(ctx context.Context, c *admin.Client, ids []int32) error {
		p, err := admin.PlanAdd(ctx, c, ids)
		if err != nil {
			return err
		}
		return a.carryOut(ctx, c, p, f, isJSON())
	})
	return cmd
}

func newClusterDecommission(a *app) *cobra.Command {
	var f changeFlags
	cmd := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move all replicas off a node and remove it from the cluster",
		Long: `Moves all of a node's replicas to other nodes, and then removes the node from
the cluster. The node gets no new replicas in the meantime. If the node is down,
the data is copied from the other replicas. The command fails if the other nodes
lack the capacity, or if too few nodes are up to move a partition.

The command only prints a plan, unless you add --execute. With --wait, it runs
until the node has been removed. Without --wait, or after an interruption, run
it again to finish. To cancel, use "fanfold cluster add".

A removed node shuts down and cannot rejoin with its old data. Empty its data
directory before you add that machine again.`,
		Example: `  fanfold cluster decommission 2                         # what would move where
  fanfold cluster decommission 2 --execute --wait
  fanfold cluster decommission 2 --execute               # begin, and leave it to the cluster
  fanfold cluster add 2 --execute                        # cancel the decommissioning`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeNodes,
	}
	f.add(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = a.changeNodes(&f, func(ctx context.Context, c *admin.Client, ids []int32) error {
		p, err := admin.PlanDecommission(ctx, c, ids[0])
		if err != nil {
			return err
		}
		return a.carryOut(ctx, c, p, f, isJSON())
	})
	return cmd
}

func newClusterRebalance(a *app) *cobra.Command {
	var f changeFlags
	var leaders bool
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Balance replicas and leaders across the nodes",
		Long: `Spreads each partition over as many racks as possible, moves replicas off full
disks, and balances replicas, bytes and preferred leaders across the nodes.
Nodes whose bytes differ by less than 10% count as balanced.

With --leaders, no replicas move. Leadership of each partition returns to its
first replica, if that replica is in sync.

The command only prints a plan, unless you add --execute.`,
		Example: `  fanfold cluster rebalance                    # what would move
  fanfold cluster rebalance --execute --wait
  fanfold cluster rebalance --leaders --execute`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&leaders, "leaders", false, "only give leadership back to the first replica of each partition")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.check(); err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			if leaders {
				return a.leadByPreferred(ctx, c, f.execute, isJSON())
			}
			p, err := admin.PlanRebalance(ctx, c)
			if err != nil {
				return err
			}
			return a.carryOut(ctx, c, p, f, isJSON())
		})
	}
	return cmd
}
