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
	"github.com/fanfold/fanfold/internal/backup/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newBackup(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "backup",
		Short: "Back up a running cluster, and restore it or one queue",
		Long: `A backup is one moment of the whole cluster: records, jobs, groups, users and
settings. It is kept in a folder of this machine, or in s3://BUCKET/PREFIX.

For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For a store
other than Amazon's, also set AWS_ENDPOINT_URL. The brokers need none of these.`,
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
		Long: `Writes one moment of the running cluster to a folder or to s3://BUCKET/PREFIX.
Writers wait for that moment, at most a quarter of a second. Records that the
target has already are not copied again. An interrupted run leaves the earlier
backups as they are.

If some records cannot be had, the rest is saved as an incomplete backup, and the
exit status is 1.

It needs the role --backup of "fanfold acl add", and must reach every node. A backup
has all records and secret keys: encrypt it, or protect it like the nodes' disks.`,
		Example: `  fanfold backup create /backup/shop
  fanfold backup create s3://backups/shop --rate 50MiB
  fanfold backup create s3://backups/shop --encrypt-to backup.pub`,
	}
	cmd.Flags().BoolVar(&opts.Full, "full", false, "copy all records again, for example after verify has found damage")
	cmd.Flags().BoolVar(&opts.NewCluster, "new-cluster", false, "go on in a target that has the backups of another cluster, as after a restore")
	cmd.Flags().DurationVar(&opts.MaxPause, "max-pause", backupwire.DefaultPause, "how long writers may wait, up to 5s; the nodes need five round trips")
	cmd.Flags().Var(&rate, "rate", "copy at most this `SIZE` a second")
	keys := cmd.Flags().StringArray("encrypt-to", nil, "encrypt to this public `KEY` of age, or to those in a file; it can be repeated")
	cmd.Flags().BoolVar(&opts.Unencrypted, "no-encryption", false, "go on without encryption in a target that has encrypted backups")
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
			return made, fmt.Errorf("backup %s is incomplete: mend the cause (see: fanfold cluster status), and make another one", made.ID)
		}
		return made, nil
	}, func(b *backup.Created) error {
		_, err := fmt.Fprintf(a.stdout, "Backup %s has %s with %s, of which %s are new. Writers waited %d ms.\n",
			b.ID, units.Plural(int64(b.Partitions), "partition"), units.FormatBytes(b.Bytes), units.FormatBytes(b.AddedBytes), b.HeldMillis)
		a.writeLoss(b.Loss)
		return err
	})
}
