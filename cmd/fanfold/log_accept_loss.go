package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
)

func newLogAcceptLoss(a *app) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "accept-loss DIR...",
		Short: "Go on without what a damaged write-ahead log has lost",
		Long: `If a file of the write-ahead log is damaged or missing after a crash, the
partitions that used it stay offline. This command replays all that can still be
read, and cuts each of these partitions before its first missing record. That
record and all later ones are lost, although they were acknowledged.

Stop the broker and copy its data directory first. DIR is the data directory, one
of its topics' directories, or a partition's own.

A cluster does not need this: it copies such a partition from its other replicas.
There, use it with --force, and only for partitions that stay without a leader
because most of their replicas are damaged. Try it on a copy of each damaged
node first, and begin with the node that keeps the most: the other damaged
replicas are then discarded. docs/operation/disks.md has the steps.`,
		Example: `  fanfold log accept-loss ./fanfold-data`,
		Args:    withUsage(cobra.MinimumNArgs(1)),
		RunE: func(cmd *cobra.Command, dirs []string) error {
			return a.logAcceptLoss(cmd.Context(), dirs, force)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "also on a node of a cluster, where other replicas may then lose the same records")
	return cmd
}

func (a *app) logAcceptLoss(ctx context.Context, dirs []string, force bool) (err error) {
	for i, dir := range dirs {
		if dirs[i], err = filepath.Abs(dir); err != nil {
			return err
		}
	}
	found, release, err := a.findLogs(ctx, dirs)
	if err != nil {
		return err
	}
	defer release()
	for _, l := range found {
		if !force && exists(filepath.Join(l.dir, "..", "..", ".."), "cluster.json") {
			return errors.New("this node is part of a cluster: start it, and it copies damaged partitions from their other replicas; " +
				"if most replicas of a partition are damaged, add --force (docs/operation/disks.md)")
		}
	}
	changed := false
	for _, l := range found {
		damaged, failure := node.AcceptWALLoss(ctx, vfs.OS, l.dir)
		if damaged && failure == nil {
			changed, failure = true, a.showEnd(ctx, l)
		}
		err = errors.Join(err, failure)
	}
	if changed {
		a.note("start the node. A cut can leave a transaction open, which blocks readers and queues; " +
			"after a minute, check with: fanfold transaction find-hanging --silent-for 1m")
	} else if err == nil {
		a.note("no partition there has a damaged write-ahead log")
	}
	return err
}

// showEnd recovers a partition as a start does, and says where it ends.
func (a *app) showEnd(ctx context.Context, l logDir) error {
	opened, err := log.Open(ctx, l.dir, log.Config{})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.stdout, "%s goes on at offset %d\n", l, opened.EndOffset())
	return errors.Join(err, opened.Close())
}
