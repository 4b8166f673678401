package main

import (
	"context"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newBackup(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "backup",
		Short: "Back up and restore a cluster, topic or queue",
		Long: `A backup is a consistent snapshot of the whole cluster: records, jobs, groups,
users and settings. It is stored in a local directory or in s3://BUCKET/PREFIX.

For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For other
S3-compatible stores, also set AWS_ENDPOINT_URL. Only this command needs these
variables; the brokers do not.`,
		Example: `  fanfold backup create /backup/shop
  fanfold backup list /backup/shop
  fanfold backup prune /backup/shop --keep 7
  fanfold backup restore /backup/shop --data-dir /restore
  fanfold backup restore /backup/shop --queue emails --as emails-again`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newBackupCreate(a), newBackupList(a), newBackupVerify(a), newBackupPrune(a), newBackupRestore(a), newBackupRepairStore(a), newBackupKeygen(a))
	return cmd
}

// onStore makes a verb whose argument is a store. work returns the result for -o json, and tell writes it for people.
// An error that comes with a result is returned after it.
func onStore[T any](a *app, cmd *cobra.Command, doing string, work func(context.Context, objectstore.Store, *backup.Progress) (*T, error), tell func(*T) error) *cobra.Command {
	isJSON := addOutput(cmd)
	cmd.Args = withUsage(cobra.ExactArgs(1))
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		store, err := objectstore.Open(args[0])
		if err != nil {
			return usagef("%v", err)
		}
		defer store.Close()
		defer debug.SetGCPercent(debug.SetGCPercent(40)) // the heap is a few large buffers, which are cheap to collect
		progress, stop := a.showBytes(doing)
		result, failure := work(cmd.Context(), patient(store, progress), progress)
		stop()
		switch {
		case failure != nil && cmd.Context().Err() != nil:
			return fmt.Errorf("%w: %w", admin.ErrInterrupted, failure)
		case result == nil:
		case isJSON():
			err = a.writeJSON(result)
		default:
			err = tell(result)
		}
		if err != nil {
			return err
		}
		return failure
	}
	return cmd
}

func patient(store objectstore.Store, progress *backup.Progress) objectstore.Store {
	return objectstore.Patient(store, func(err error) { progress.Note("%v; trying again for up to %v", err, objectstore.Patience) })
}

// writeLoss lists what a backup or a restore lacks.
func (a *app) writeLoss(l backup.Loss) {
	for _, m := range l.Missing {
		fmt.Fprintln(a.stdout, a.outStyle.alert("missing: "+printable.Line(m.String())))
		for _, group := range slices.Sorted(maps.Keys(m.Jobs)) {
			fmt.Fprintf(a.stdout, "  unfinished jobs of %s: %s\n", printable.Line(group), strings.Join(m.Jobs[group], ", "))
		}
	}
	for _, doubt := range l.Doubts {
		fmt.Fprintln(a.stdout, "in doubt:", printable.Line(doubt))
	}
}

// showBytes shows progress as one line on a terminal, and elsewhere with a new line every ten seconds.
func (a *app) showBytes(doing string) (p *backup.Progress, stop func()) {
	notes := &noter{a: a}
	p = &backup.Progress{Note: notes.note}
	began := time.Now()
	line := func() string {
		if p.Total.Load() == 0 {
			return fmt.Sprintf("%s: preparing, %s", doing, units.FormatElapsed(time.Since(began)))
		}
		return fmt.Sprintf("%s: %s of %s, %s", doing, units.FormatBytes(p.Done.Load()), units.FormatBytes(p.Total.Load()), units.FormatElapsed(time.Since(began)))
	}
	return p, notes.show(line)
}

func newBackupCreate(a *app) *cobra.Command {
	opts := backup.CreateOptions{AllowGaps: true}
	var rate sizeFlag
	cmd := &cobra.Command{
		Use:   "create TARGET",
		Short: "Write a backup of the whole cluster",
		Long: `Writes a snapshot of the running cluster to a directory or s3://BUCKET/PREFIX.
Writes pause while the snapshot is taken, by default for at most 250 ms. Backups
are incremental: records that are already in the target are not copied again. An
interrupted run does not affect earlier backups.

If some records are unavailable, the rest is saved as an incomplete backup, and
the exit status is 1.

You need the --backup role of "fanfold acl add" and a connection to every node.
A backup contains all records and secret keys, so encrypt it or protect it like
the nodes' disks.`,
		Example: `  fanfold backup create /backup/shop
  fanfold backup create s3://backups/shop --rate 50MiB
  fanfold backup create s3://backups/shop --encrypt-to backup.pub`,
	}
	cmd.Flags().BoolVar(&opts.Full, "full", false, "copy all records again, for example after verify has found damage")
	cmd.Flags().BoolVar(&opts.NewCluster, "new-cluster", false, "allow a target that contains another cluster's backups, for example after a restore")
	cmd.Flags().DurationVar(&opts.MaxPause, "max-pause", backupwire.DefaultPause, "maximum time to pause writes, up to 5s; allow for five round trips between nodes")
	cmd.Flags().Var(&rate, "rate", "copy at most this `SIZE` per second")
	keys := cmd.Flags().StringArray("encrypt-to", nil, "encrypt to this age public `KEY`, or to the keys in a file (repeatable)")
	cmd.Flags().BoolVar(&opts.Unencrypted, "no-encryption", false, "allow an unencrypted backup in a target that contains encrypted backups")
	cmd.MarkFlagsMutuallyExclusive("encrypt-to", "no-encryption")
	return onStore(a, cmd, "backing up", func(ctx context.Context, store objectstore.Store, progress *backup.Progress) (*backup.Created, error) {
		var err error
		if opts.Recipients, err = readRecipients(*keys); err != nil {
			return nil, err
		}
		c, err := a.connect(ctx, kgo.BrokerMaxReadBytes(1<<30))
		if err != nil {
			return nil, err
		}
		defer c.Close()
		opts.BytesPerSecond = int64(rate)
		made, err := backup.Create(ctx, c, store, opts, progress)
		if err != nil {
			return nil, fmt.Errorf("no backup was made: %w", err)
		}
		if made.Incomplete {
			return made, fmt.Errorf("backup %s is incomplete: fix the cause (see: fanfold cluster status), and take another backup", made.ID)
		}
		return made, nil
	}, func(b *backup.Created) error {
		_, err := fmt.Fprintf(a.stdout, "Backup %s has %s with %s, of which %s are new. Writers waited %d ms.\n",
			b.ID, units.Plural(int64(b.Partitions), "partition"), units.FormatBytes(b.Bytes), units.FormatBytes(b.AddedBytes), b.HeldMillis)
		a.writeLoss(b.Loss)
		return err
	})
}
