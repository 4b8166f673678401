package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/mirror"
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
records and definitions that the source lacks, deletes the topic with its
queues, pushes and schedules, and creates an empty mirror in its place. This
cannot be undone, so the cluster must be on hold and the queues must have no
workers. Do not use this command to end a rehearsal.

Other topics are kept. Afterwards, start "mirror run" to fill the mirrors.

The command shows its plan and asks for confirmation. Without a terminal, it
requires --yes. If it is interrupted, run it again.`,
		Example: `  fanfold mirror reverse --from second.example:9092 --dry-run
  fanfold mirror reverse --from second.example:9092 --save-to uncopied`,
	}
	shared := addMirrorFlags(cmd)
	var f reverseFlags
	cmd.Flags().StringVar(&f.saveTo, "save-to", "", "`DIR` for the records and definitions that the source lacks; required if there are any")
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
	inUse := plan.CheckUnused()
	if f.dryRun && inUse != nil {
		plan.Notes = append(plan.Notes, inUse.Error())
	}
	if f.dryRun || len(plan.Topics) == 0 {
		return a.answer(f.isJSON(), plan, func() error { return a.writeReversalPlan(plan) }, false)
	}
	if !f.isJSON() {
		if err := a.writeReversalPlan(plan); err != nil {
			return err
		}
	}
	if inUse != nil {
		return inUse
	}
	if err := a.confirmReversal(ctx, plan, f); err != nil {
		return err
	}
	failure := m.Reverse(ctx, plan, func(o *mirror.Original) error { return a.saveOriginal(ctx, o, f) })
	if f.isJSON() {
		return cmp.Or(failure, a.writeJSON(plan))
	}
	var lines []string
	for i := range plan.Topics {
		o := &plan.Topics[i]
		if o.Deleted && len(o.Uncopied) > 0 {
			lines = append(lines, fmt.Sprintf("The uncopied records of %s are in %s.", o.Topic, f.fileOf(o, ".jsonl")))
		}
		if o.Deleted && len(o.Missing) > 0 {
			lines = append(lines, fmt.Sprintf("The uncopied definitions of %s are in %s.", o.Topic, f.fileOf(o, ".yaml")))
		}
	}
	if failure == nil {
		lines = append(lines, "Replaced "+units.Plural(int64(len(plan.Topics)), "topic")+` with empty mirrors. Start "fanfold mirror run" to fill them.`,
			`Set the secrets of any push queues again, and run "fanfold cluster resume".`)
	}
	a.writeLines(lines)
	return failure
}

func (f *reverseFlags) fileOf(o *mirror.Original, extension string) string {
	return filepath.Join(f.saveTo, filepath.Base(o.Topic)+extension)
}

func (a *app) writeReversalPlan(plan *mirror.Reversal) error {
	address := strings.Join(plan.Brokers, ",")
	if len(plan.Topics) == 0 {
		return a.say("No topic at %s needs to be replaced. If you are ending a rehearsal, do not swap the addresses: delete the promoted topics in the standby instead.", address)
	}
	if err := a.say("These topics will be deleted in the cluster at %s:", address); err != nil {
		return err
	}
	var notes []string
	topics := a.newTable(table.Left("TOPIC TO REPLACE"), table.Right("UNFINISHED JOBS"), table.Right("UNCOPIED OFFSETS"))
	for i := range plan.Topics {
		o := &plan.Topics[i]
		topics.Row(o.Topic, units.FormatCount(o.Unfinished), units.FormatCount(o.UncopiedOffsets))
		for _, missing := range o.Missing {
			notes = append(notes, "the source lacks "+missing)
		}
	}
	if len(plan.Kept) > 0 {
		notes = append(notes, "these topics are kept with their pushes and schedules, because the source has no promoted copy of them: "+strings.Join(plan.Kept, ", "))
	}
	defer a.writeLines(append(notes, plan.Notes...))
	return topics.Write(a.stdout)
}

func (a *app) confirmReversal(ctx context.Context, plan *mirror.Reversal, f *reverseFlags) error {
	if f.saveTo == "" && slices.ContainsFunc(plan.Topics, func(o mirror.Original) bool { return o.NeedsSaving() }) {
		return usagef("the source lacks some records or definitions, so nothing was changed; choose a directory for them with --save-to")
	}
	if !f.yes && !a.inTerminal {
		return usagef("nothing was changed; to delete these topics and replace them with mirrors, add --yes")
	}
	question := fmt.Sprintf("Delete %s at %s, and create empty mirrors instead?", units.Plural(int64(len(plan.Topics)), "topic"), strings.Join(plan.Brokers, ","))
	return a.confirmed(ctx, f.yes, question, "nothing was changed")
}

// saveOriginal writes what the source lacks: definitions as an export, and records in the format of `consume -o json`.
func (a *app) saveOriginal(ctx context.Context, o *mirror.Original, f *reverseFlags) error {
	if len(o.Missing) > 0 {
		export := func(out *bufio.Writer) error { return o.Definitions.File.WriteYAML(out, o.Definitions.Comments...) }
		if err := saveOnlyCopy(f.fileOf(o, ".yaml"), export); err != nil {
			return err
		}
	}
	if len(o.Uncopied) == 0 {
		return nil
	}
	return saveOnlyCopy(f.fileOf(o, ".jsonl"), func(out *bufio.Writer) error {
		return a.readUncopied(ctx, o, &jsonSink{out, json.NewEncoder(out)})
	})
}

// saveOnlyCopy writes a file atomically and durably. It replaces an existing file only if that loses no line, as when
// an interrupted reversal is repeated.
func saveOnlyCopy(path string, write func(*bufio.Writer) error) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(dir, ".partial-")
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(file, outputBufferBytes)
	if err := cmp.Or(write(out), out.Flush(), file.Sync(), checkHasLinesOf(file, path), file.Close()); err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return cmp.Or(os.Rename(file.Name(), path), vfs.OS.SyncDir(dir), vfs.OS.SyncDir(filepath.Dir(dir)))
}

// checkHasLinesOf returns an error unless file has all lines of the file at path, if any, in the same order.
func checkHasLinesOf(file io.ReaderAt, path string) error {
	existing, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer existing.Close()
	oldLines := bufio.NewScanner(existing)
	oldLines.Buffer(nil, math.MaxInt)
	newLines := bufio.NewScanner(io.NewSectionReader(file, 0, math.MaxInt64))
	newLines.Buffer(nil, math.MaxInt)
	unmatched := oldLines.Scan()
	for unmatched && newLines.Scan() {
		if bytes.Equal(oldLines.Bytes(), newLines.Bytes()) {
			unmatched = oldLines.Scan()
		}
	}
	if err := cmp.Or(oldLines.Err(), newLines.Err()); err != nil || !unmatched {
		return err
	}
	return fmt.Errorf("%s already exists with other contents; choose another directory with --save-to", path)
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
