package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

func newClusterCanStop(a *app) *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "can-stop NODE",
		Short: "Tell whether the cluster goes on working without a node",
		Long: `Tells whether a node can be stopped now. It cannot while other nodes are down or
behind, and a partition or the metadata needs it for its majority or for
min.insync.replicas, if you may read that. Nor can it while it relays a broken
link between two others. Exit status 0 means yes, 1 no.

Partitions for which waiting would not help do not count: those whose majority
is down already, and those that always need all replicas, as with one or two.
The answer reserves nothing, so stop one node at a time.`,
		Example: `  fanfold cluster can-stop 2
  fanfold cluster can-stop 2 --wait && systemctl restart fanfold`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node can stop")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := parseNodes(args)
		if err != nil {
			return err
		}
		var check *admin.StopCheck
		ask := func(ctx context.Context, c *admin.Client) (err error) {
			check, err = admin.CheckStop(ctx, c, ids[0])
			return err
		}
		err = a.withClient(cmd.Context(), ask)
		if err == nil && wait && !check.CanStop {
			check.CanStop, check.Reasons = true, []string{}
			err = a.awaitStop(cmd.Context(), ids[0], func() bool { return false })
		}
		switch {
		case err != nil:
			return err
		case isJSON():
			err = a.writeJSON(check)
		case check.CanStop:
			err = a.say("Node %d can stop.", check.Node)
		}
		if !check.CanStop {
			return fmt.Errorf("node %d is needed: %s; see: fanfold cluster status", check.Node, strings.Join(check.Reasons, "; "))
		}
		return err
	}
	return cmd
}

// awaitStop waits until a node can stop, or until forced says that it must.
func (a *app) awaitStop(ctx context.Context, id int32, forced func() bool) error {
	return a.awaitCluster(ctx, func(ctx context.Context, c *admin.Client) (string, error) {
		if forced() {
			return "", nil
		}
		check, err := admin.CheckStop(ctx, c, id)
		if err != nil {
			return "", err
		}
		return strings.Join(check.Reasons, "; "), nil
	})
}
