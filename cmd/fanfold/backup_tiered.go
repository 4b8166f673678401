package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newBackupRepairStore(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "repair-store SOURCE --remote-storage-url URL",
		Short: "Put lost objects of tiered storage back from a backup",
		Long: `Reads all records that the running cluster has only in its tiered store, and
replaces missing or damaged objects with their copies in a backup. It deletes
nothing. Exit status 1 means that some records are in neither.

It needs the rights of a backup, and must reach the nodes and their store.`,
		Example: `  fanfold backup repair-store s3://backups/shop --remote-storage-url s3://logs/shop`,
	}
	var f sourceFlags
	f.add(cmd, "the cluster's remote.storage.url, as `URL`")
	topic := cmd.Flags().String("topic", "", "check only the topic with this `NAME`")
	return onStore(a, cmd, "checking", func(ctx context.Context, store objectstore.Store, progress *backup.Progress) (*backup.Repaired, error) {
		b, err := f.open(ctx, store, progress)
		if err != nil {
			return nil, err
		}
		if f.remoteURL == "" {
			return nil, usagef("name the cluster's tiered store with --remote-storage-url")
		}
		tiered, err := f.openTiered(progress)
		if err != nil {
			return nil, err
		}
		defer tiered.Close()
		c, err := a.connect(ctx, kgo.BrokerMaxReadBytes(1<<30))
		if err != nil {
			return nil, err
		}
		defer c.Close()
		r, err := b.RepairStore(ctx, c, tiered, *topic, progress)
		if err == nil && len(r.Missing) > 0 {
			err = errors.New("some records are still missing: try another backup with --backup, or `backup restore --topic` for records that were still on the disks then, or delete the records up to there")
		}
		return r, err
	}, func(r *backup.Repaired) error {
		_, err := fmt.Fprintf(a.stdout, "Checked %s, and put %d back.\n", units.Plural(int64(r.Checked), "object"), r.PutBack)
		a.writeLoss(r.Loss)
		return err
	})
}

func newClusterDeclareStoreLost(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "declare-store-lost",
		Short: "Go on with an empty tiered store, because the old one is gone",
		Long: `A cluster refuses a tiered store that lacks its mark, because that is most often a
missing mount or a misspelt address. If the old store is really gone, this makes
the one that the nodes have now the cluster's. Uploads then go on.

It deletes nothing. The records that were only in the old store cannot be read
until "fanfold backup repair-store" puts them back.`,
		Example:           `  fanfold cluster declare-store-lost --yes`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "confirm that the old store will not come back")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !*yes {
			return usagef("new records will be only in the store that the nodes have now; check their mount and remote.storage.url, and then add --yes")
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			if err := backup.DeclareStoreLost(ctx, c); err != nil {
				return err
			}
			_, err := fmt.Fprintln(a.stdout, "The cluster goes on with this store. To put the old records back, run: fanfold backup repair-store")
			return err
		})
	}
	return cmd
}
