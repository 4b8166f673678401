package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

// changeFlags are those of the verbs that add, empty and balance nodes.
type changeFlags struct{ execute, wait bool }

func (f *changeFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.execute, "execute", false, "do it")
	cmd.Flags().BoolVar(&f.wait, "wait", false, "wait until it is done, and show how far it is")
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
		Long: `Gives nodes that hold few replicas, or none, their share of those of the others,
and of the leaders, and moves nothing else. Start a new node first, with the
cluster's seeds: it joins by itself, and holds nothing until it is given
something. A node that was being decommissioned is kept after all.

It shows what it would do; --execute does it.`,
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
		Short: "Move everything off a node, and let it leave the cluster",
		Long: `Moves all replicas of a node to others, and takes the node out of the cluster
once it holds none. From the beginning it gets no new replicas. The node may be
down: its replicas are then filled from the others.

It is refused where the replicas do not find room, or where too few nodes are up
for a partition to be moved. It shows what it would do; --execute does it. With
--wait it is watched to the end; without, the same command once more lets the
node leave when everything has moved. What was interrupted goes on when it is
called again; fanfold cluster add keeps the node after all.

The process of a node that has left ends by itself, and is refused when it is
started again: empty its data directory before that machine joins once more.`,
		Example: `  fanfold cluster decommission 2                         # what would move where
  fanfold cluster decommission 2 --execute --wait
  fanfold cluster decommission 2 --execute               # begin, and leave it to the cluster
  fanfold cluster add 2 --execute                        # keep it after all`,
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
		Short: "Even out replicas and leaders over the nodes",
		Long: `Evens out how many replicas each node holds and of how many partitions it is the
preferred leader, and spreads partitions over racks that are on fewer than they
could be, with as few moves as can be. With --leaders no replica moves: each
partition that is led by another is led again by the first of its replicas,
where that is in sync.

It shows what it would do; --execute does it.`,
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
