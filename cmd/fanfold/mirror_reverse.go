package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/vfs"
)

// reverseFlags are the flags that only `mirror reverse` has.
type reverseFlags struct {
	saveTo      string
	dryRun, yes bool
	isJSON      func() bool
}

func newMirrorReverse(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reverse [TOPIC|PATTERN...]",
		Short: "Replace topics with mirrors of their promoted copies",
		Long: `Turns the cluster that you have left into a standby of the cluster that is now
in use. --from selects the cluster in use, and --brokers the one that you left.

For each topic whose copy was promoted in the source, the command saves the
records that were never copied, deletes the topic with its queues, pushes and
schedules, and creates an empty mirror in its place. This cannot be undone.
Other topics are kept. Afterwards, start "mirror run" to fill the mirrors.

The command shows its plan and asks for confirmation. Without a terminal, it
requires --yes. If it is interrupted, run it again.`,
		Example: `  fanfold mirror reverse --from second.example:9092 --dry-run
  fanfold mirror reverse --from second.example:9092 --save-to uncopied`,
	}
	shared := addMirrorFlags(cmd)
	var f reverseFlags
	cmd.Flags().StringVar(&f.saveTo, "save-to", "", "`DIR` for the records that were never copied, with one file per topic; required if there are any")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "only show what would be replaced")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	f.isJSON = addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, topics []string) error {
		return a.withMirror(cmd.Context(), shared, topics, a.noteLine, func(m *mirror.Mirror) error {
			return a.reverse(cmd.Context(), m, &f)
		})
	}
	return cmd
}

func (a *app) reverse(ctx context.Context, m *mirror.Mirror, f *reverseFlags) error {
	plan, err := m.PlanReversal(ctx)
	if err != nil {
		return err
	}
	if f.dryRun || len(plan.Topics) == 0 {
		return a.answer(f.isJSON(), plan, func() error { return a.writeReversalPlan(plan) }, false)
	}
	if !f.isJSON() {
		if err := a.writeReversalPlan(plan); err != nil {
			return err
		}
	}
	if err := a.confirmReversal(ctx, plan, f); err != nil {
		return err
	}
	failure := m.Reverse(ctx, plan, func(o *mirror.Original) error { return a.saveUncopied(ctx, o, f.fileOf(o)) })
	if f.isJSON() {
		return cmp.Or(failure, a.writeJSON(plan))
	}
	var lines []string
	for i := range plan.Topics {
		if o := &plan.Topics[i]; o.Deleted && len(o.Uncopied) > 0 {
			lines = append(lines, fmt.Sprintf("The uncopied records of %s are in %s.", o.Topic, f.fileOf(o)))
		}
	}
	if failure == nil {
		lines = append(lines, "Replaced "+units.Plural(int64(len(plan.Topics)), "topic")+` with empty mirrors. Start "fanfold mirror run" to fill them.`,
			`Set the secrets of any push queues again. If this cluster is on hold, run "fanfold cluster resume".`)
	}
	a.writeLines(lines)
	return failure
}

func (f *reverseFlags) fileOf(o *mirror.Original) string {
	return filepath.Join(f.saveTo, filepath.Base(o.Topic)+".jsonl")
}

func (a *app) writeReversalPlan(plan *mirror.Reversal) error {
	defer a.writeLines(plan.Notes)
	if len(plan.Topics) == 0 {
		return a.say("No topic needs to be replaced.")
	}
	topics := a.newTable(table.Left("TOPIC TO REPLACE"), table.Right("UNCOPIED OFFSETS"))
	for i := range plan.Topics {
		topics.Row(plan.Topics[i].Topic, units.FormatCount(plan.Topics[i].UncopiedOffsets()))
	}
	return topics.Write(a.stdout)
}

func (a *app) confirmReversal(ctx context.Context, plan *mirror.Reversal, f *reverseFlags) error {
	if f.saveTo == "" && slices.ContainsFunc(plan.Topics, func(o mirror.Original) bool { return len(o.Uncopied) > 0 }) {
		return usagef("some records were never copied, so nothing was changed; choose a directory for them with --save-to")
	}
	if !f.yes && !a.inTerminal {
		return usagef("nothing was changed; to delete these topics and replace them with mirrors, add --yes")
	}
	question := fmt.Sprintf("Delete %s in this cluster, and create empty mirrors instead?", units.Plural(int64(len(plan.Topics)), "topic"))
	return a.confirmed(ctx, f.yes, question, "nothing was changed")
}

// saveUncopied writes a topic's uncopied records in the format of `consume -o json`. The file is about to be their
// only copy, so it is synced, and an existing file is never overwritten.
func (a *app) saveUncopied(ctx context.Context, o *mirror.Original, path string) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists; choose another directory with --save-to", path)
	}
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(file, outputBufferBytes)
	err = a.readUncopied(ctx, o, &jsonSink{out, json.NewEncoder(out)})
	if err := cmp.Or(err, out.Flush(), file.Sync(), file.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return cmp.Or(vfs.OS.SyncDir(dir), vfs.OS.SyncDir(filepath.Dir(dir)))
}

func (a *app) readUncopied(ctx context.Context, o *mirror.Original, into records.Sink) error {
	// A warning may mean that records were skipped, so it ends the reading.
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for _, r := range o.Uncopied {
		reading := records.Reading{
			Topics: []string{o.Topic}, Partitions: []int32{r.Partition},
			From:      admin.Position{Kind: queuewire.AtOffset, N: r.From},
			To:        &admin.Position{Kind: queuewire.AtOffset, N: r.To},
			Committed: true, FetchMaxBytes: 4 << 20, Warn: fail,
		}
		err := reading.Run(ctx, a.connect, into)
		if err := cmp.Or(context.Cause(ctx), err); err != nil {
			return err
		}
	}
	return nil
}
