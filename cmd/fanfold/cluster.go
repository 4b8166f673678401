package main

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

func newCluster(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "cluster",
		Short: "Check cluster health, add and remove nodes, and move replicas",
		Long: `Manages a cluster's nodes and the placement of replicas. The commands use the
Kafka protocol, so they work from any machine that can reach the cluster. A move
that has started continues after the command exits.

Commands that move data only print a plan, unless you add --execute.`,
		Example: `  fanfold cluster status                         # check health
  fanfold cluster nodes
  fanfold cluster add 4 --execute                # node 4 gets its share of replicas
  fanfold cluster decommission 2 --execute       # drain and remove node 2
  fanfold cluster replace 2 --execute            # node 2 has lost its disk
  fanfold cluster protect --execute              # three replicas, in three racks, for all topics
  fanfold cluster rebalance --execute            # balance replicas and leaders
  fanfold cluster reassign orders:0-3 --to 1,3,4 --execute`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newClusterStatus(a), newClusterNodes(a), newClusterAdd(a), newClusterDecommission(a), newClusterReplace(a), newClusterCanStop(a), newClusterDemote(a), newClusterProtect(a), newClusterRebalance(a), newClusterReassign(a), newClusterRecover(a), newClusterRestore(a), newClusterHold(a), newClusterResume(a), newClusterFinalize(a), newClusterDeclareStoreLost(a), newClusterInitTLS(a))
	return cmd
}

// parseNodes reads node ids.
func parseNodes(texts []string) ([]int32, error) {
	var ids []int32
	for _, text := range texts {
		id, err := strconv.ParseInt(text, 10, 32)
		if err != nil || id < 0 {
			return nil, usagef("%q is not the id of a node; all ids: fanfold cluster nodes", text)
		}
		if slices.Contains(ids, int32(id)) {
			return nil, usagef("node %d is named twice", id)
		}
		ids = append(ids, int32(id))
	}
	return ids, nil
}

// completeNodes offers the ids of nodes, if a broker answers within a second.
func (a *app) completeNodes(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	quick, cancel := context.WithTimeout(cmd.Context(), time.Second)
	defer cancel()
	a.timeout = time.Second
	var ids []string
	// Completion that fails offers nothing.
	_ = a.withClient(quick, func(ctx context.Context, c *admin.Client) error {
		nodes, err := admin.ListNodes(ctx, c)
		if err != nil {
			return err
		}
		for _, node := range nodes {
			if id := strconv.Itoa(int(node)); !slices.Contains(args, id) {
				ids = append(ids, id)
			}
		}
		return nil
	})
	return ids, cobra.ShellCompDirectiveNoFileComp
}
