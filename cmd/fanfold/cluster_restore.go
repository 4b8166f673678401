package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
)

func newClusterRestore(a *app) *cobra.Command {
	var cfg node.CopyConfig
	cmd := &cobra.Command{
		Use:   "restore --data-dir DIR --seeds HOST:PORT,...",
		Short: "Make copies of a cluster's nodes a cluster of their own",
		Long: `Prepares the copy of a node's data directory to be started. For a backup of
"fanfold backup create", use "fanfold backup restore" instead.

Run it once for the copy of each node, where that copy is, with the same --seeds:
the addresses for other nodes (--peer-listen) that the copies are going to have.
Then start all copies with these seeds. They are a cluster of their own, with the
topics, records and committed offsets of the backup.

The cluster that was copied may run meanwhile, and on the same machines: the copies
have another cluster id, and know none of its addresses. So a restore can be tried
at any time.

Never use it on the directory that a node itself runs with, only on a copy: the node
would not be of its cluster any more.

Nothing is asked of any node. After an interruption run it again; once it is done,
running it again changes nothing.`,
		Example: `  fanfold cluster restore --data-dir /restore/1 --seeds a:19093,b:19093,c:19093
  fanfold serve --node-id 1 --data-dir /restore/1 --listen a:19092 --peer-listen a:19093 \
    --http-listen a:19094 --seeds a:19093,b:19093,c:19093`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.DataDir, "data-dir", "", "`DIR` of the copy")
	flags.StringSliceVar(&cfg.Seeds, "seeds", nil, "addresses for other nodes of all copies, as `HOST:PORT,...`; the same for each")
	flags.StringVar(&cfg.Name, "name", "", "tells this cluster from another one that was made of the same nodes with the same seeds; the same for each copy")
	_ = cmd.MarkFlagDirname("data-dir")
	isJSON := addOutput(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if cfg.DataDir == "" || len(cfg.Seeds) == 0 {
			return usagef("--data-dir DIR and --seeds HOST:PORT,... are needed")
		}
		c, err := node.MakeCopy(cfg)
		if err != nil {
			return err
		}
		if isJSON() {
			return a.writeJSON(c)
		}
		a.tellCopy(cfg.DataDir, c)
		return nil
	}
	return cmd
}

// tellCopy says of which cluster a copy is, and what to do next.
func (a *app) tellCopy(dir string, c node.Copy) {
	when := "now of the cluster"
	if c.Before {
		when = "already of the cluster"
	}
	fmt.Fprintf(a.stdout, "The copy of node %d in %s is %s %s, a copy of %s.\n\n", c.NodeID, dir, when, c.ClusterID, c.Of)
	if len(c.Others) > 0 {
		fmt.Fprintf(a.stdout, "Run the same for the copies of the other nodes, %s. Then start all of them, each at its\nown of these seeds:\n\n", admin.JoinIDs(c.Others))
	} else {
		fmt.Fprint(a.stdout, "Start it:\n\n")
	}
	fmt.Fprintf(a.stdout, "  fanfold serve --node-id %d --data-dir %s --listen HOST:PORT --http-listen HOST:PORT \\\n    --peer-listen HOST:PORT --seeds %s\n", c.NodeID, dir, strings.Join(c.Seeds, ","))
	fmt.Fprint(a.stdout, "\nThe restored cluster posts to no endpoint until you run: fanfold cluster resume\n")
}
