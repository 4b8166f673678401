package main

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/recordtext"
)

// consumeFlags are the flags of consume, as given.
type consumeFlags struct {
	from, to     string
	count        int64
	partitions   []int32
	exit         bool
	layout       string
	delimiter    string
	keyDelimiter string
	null         bool
	rebuild      string

	output        *choiceFlag
	isolation     *choiceFlag
	fetchMaxBytes sizeFlag
	maxWait       time.Duration
	quiet         bool

	group      string
	shareGroup string
	protocol   *choiceFlag
	assignor   *choiceFlag
}

func newConsume(a *app) *cobra.Command {
	f := consumeFlags{
		output:        choice("text", "json"),
		isolation:     choice("read_committed", "read_uncommitted"),
		fetchMaxBytes: 4 << 20,
		maxWait:       500 * time.Millisecond,
		protocol:      choice("classic", "consumer"),
		assignor:      choice(assignorAuto, "cooperative-sticky", "sticky", "range", "roundrobin", "uniform"),
	}
	cmd := markClient(&cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Read records to standard output or into files",
		Long: `Reads topics from the beginning, and waits for new records until interrupted.
With -e, it exits at the current end. Records are in order within a partition,
but partitions are interleaved. To read a few records, prefer -n to a pipe into
head, because a closed pipe is detected only at the next record.

Positions for --from (inclusive) and --to (exclusive):
  beginning, end     the oldest retained record, or the end of the log
  1234               an offset, in each partition
  -100               100 records before the end of each partition
  2026-01-31T12:00Z  the first record at or after this time; also 2026-01-31 or
                     '2026-01-31 12:00' (local time), @MILLISECONDS since 1970,
                     or -1h for an hour ago

--format uses kcat's tokens: %t topic, %p partition, %o offset, %T timestamp in
ms, %k key, %s value, %h headers as a=b,c=d, %K and %S key and value length (-1
for null), %R value length as 4 bytes, and %% a percent sign. The escapes are
\n, \t, \0 and \xNN.

-o json prints one object per line. Keys and values that are not UTF-8 are
base64-encoded, and marked by "key_encoding" or "value_encoding".

--group joins a consumer group, whose members share the partitions. The command
starts at the committed offsets, commits what it has printed, and leaves the
group on exit. --from then applies only to partitions without a committed
offset, and -e exits when the group reaches the current end.

--share-group consumes as a queue worker, and acknowledges each job after
printing it. -e then exits when no job is ready. To run a command for each job,
use "fanfold queue work".

--rebuild recreates the files that were sent by "produce --tree" or "--files",
and verifies the order, size and CRC of each. The directory must be empty, and
paths that lead outside it are refused.`,
		Example: `  fanfold consume orders                              # existing and new records
  fanfold consume orders -e -f '%p:%o %k = %s\n'
  fanfold consume orders --from -10 -e                # the last 10 of each partition
  fanfold consume orders --from -1h --to -30m -o json | jq .value
  fanfold consume orders --group billing -o json      # as a member of a group
  fanfold consume emails --share-group emails -n 1    # take one job of a queue
  fanfold consume src --rebuild /tmp/src`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeTopics(0),
	})
	f.add(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, topics []string) error {
		plan, err := f.check(cmd, topics)
		if err != nil {
			return err
		}
		return a.consume(cmd.Context(), plan, f.quiet)
	}
	return cmd
}

func (f *consumeFlags) add(a *app, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.from, "from", "beginning", "`position` to start at")
	flags.StringVar(&f.to, "to", "", "`position` to stop before (default: keep reading)")
	flags.Int64VarP(&f.count, "count", "n", 0, "exit after this `number` of records")
	flags.Int32SliceVarP(&f.partitions, "partition", "p", nil, "partition `number` to read (repeatable; default: all)")
	flags.BoolVarP(&f.exit, "exit", "e", false, "exit at the current end of the partitions")
	flags.StringVarP(&f.layout, "format", "f", "", "`format` of the output (default: '%s\\n')")
	flags.StringVarP(&f.delimiter, "delimiter", "D", `\n`, "`text` to print after each record")
	flags.StringVarP(&f.keyDelimiter, "key-delimiter", "K", "", "write the key, this `text`, and the value")
	flags.BoolVarP(&f.null, "null", "Z", false, "write NULL for null keys and values")
	flags.StringVar(&f.rebuild, "rebuild", "", "write the files that were sent into this new `directory`; implies --exit")
	flags.StringVarP(&f.group, "group", "g", "", "join this consumer `group` and commit offsets")
	flags.StringVar(&f.shareGroup, "share-group", "", "consume and acknowledge jobs as a worker in this `group`")
	addChoice(cmd, f.protocol, "group-protocol", "", "the group's protocol: consumer is KIP-848's")
	addChoice(cmd, f.assignor, "assignor", "", "partition assignment strategy of the group")
	addChoice(cmd, f.output, "output", "o", "output format")
	addChoice(cmd, f.isolation, "isolation", "", "read_committed hides open and aborted transactions")
	flags.Var(&f.fetchMaxBytes, "fetch-max-bytes", "maximum size of a fetch response")
	flags.Var((*durationFlag)(&f.maxWait), "max-wait", "maximum time that a broker waits for new records before responding")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "do not print progress or a summary")
	// The error is a flag that does not exist; these were just added.
	_ = cmd.RegisterFlagCompletionFunc("from", cobra.FixedCompletions([]string{"beginning", "end"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("to", cobra.FixedCompletions([]string{"end"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.MarkFlagDirname("rebuild")
	_ = cmd.RegisterFlagCompletionFunc("group", a.completeGroups(0))
	_ = cmd.RegisterFlagCompletionFunc("share-group", a.completeGroups(0))
}

// A consumePlan is what consume was told to do, checked.
type consumePlan struct {
	records.Reading
	format  *recordtext.Format
	asJSON  bool
	rebuild string
}

func (f *consumeFlags) check(cmd *cobra.Command, topics []string) (*consumePlan, error) {
	changed := cmd.Flags().Changed
	for _, pair := range [][2]string{
		{"exit", "to"}, {"format", "delimiter"}, {"format", "key-delimiter"}, {"output", "format"}, {"output", "key-delimiter"},
		{"output", "delimiter"}, {"rebuild", "format"}, {"rebuild", "delimiter"}, {"rebuild", "key-delimiter"}, {"rebuild", "count"},
		{"group", "partition"}, {"group", "rebuild"},
	} {
		if changed(pair[0]) && changed(pair[1]) && !(pair[0] == "output" && f.output.value == "text") {
			return nil, usagef("--%s and --%s cannot be used together", pair[0], pair[1])
		}
	}
	if changed("count") && f.count < 1 {
		return nil, usagef("--count must be at least 1")
	}
	if changed("rebuild") && len(topics) > 1 {
		return nil, usagef("--rebuild takes one topic")
	}
	plan := &consumePlan{asJSON: f.output.value == "json", rebuild: f.rebuild, Reading: records.Reading{
		Topics: topics, Partitions: f.partitions, Count: f.count,
		Committed: f.isolation.value == "read_committed", FetchMaxBytes: int32(f.fetchMaxBytes), MaxWait: f.maxWait,
	}}
	for _, p := range f.partitions {
		if p < 0 {
			return nil, usagef("--partition must be 0 or more")
		}
	}
	now := time.Now()
	var err error
	if plan.From, err = queuewire.ParsePosition(f.from, now); err != nil {
		return nil, usagef("--from: %s", err)
	}
	to := f.to
	if f.exit || changed("rebuild") && to == "" {
		to = "end"
	}
	if to != "" {
		end, err := queuewire.ParsePosition(to, now)
		if err != nil {
			return nil, usagef("--to: %s", err)
		}
		plan.To = &end
	}
	if plan.Group, err = f.groupPlan(changed); err != nil {
		return nil, err
	}
	if plan.Share, err = f.sharePlan(changed); err != nil {
		return nil, err
	}
	plan.format, err = f.outputFormat()
	return plan, err
}

// outputFormat is the format given, or one made of the delimiters.
func (f *consumeFlags) outputFormat() (*recordtext.Format, error) {
	layout, name := f.layout, "format"
	if layout == "" {
		literal := func(s string) string { return strings.ReplaceAll(s, "%", "%%") }
		layout, name = "%s"+literal(f.delimiter), "delimiter"
		if f.keyDelimiter != "" {
			layout = "%k" + literal(f.keyDelimiter) + layout
		}
	}
	format, err := recordtext.Parse(layout)
	if err != nil {
		return nil, usagef("--%s: %s", name, err)
	}
	if f.null {
		format = format.WithNull("NULL")
	}
	return format, nil
}

// consume reads into standard output or into files.
func (a *app) consume(ctx context.Context, plan *consumePlan, quiet bool) error {
	sink, err := a.newSink(plan, quiet)
	if err != nil {
		return err
	}
	plan.Warn = a.complain
	if a.errTerminal && !a.outTerminal && !quiet {
		plan.Progress = func(m *records.Meter) (done func()) {
			stop := showProgress(a.stderr, func() string { return m.Line("received") })
			return func() {
				stop()
				if plan.rebuild == "" {
					a.note(m.Line("received"))
				}
			}
		}
	}
	err = plan.Run(ctx, a.connect, sink)
	return cmp.Or(err, sink.close(err == nil))
}
