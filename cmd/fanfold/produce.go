package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/recordtext"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol/record"
)

// produceFlags are the flags of produce, as given.
type produceFlags struct {
	delimiter    string
	key          string
	keyDelimiter string
	layout       string
	fromJSON     bool
	text         bool
	headers      []string
	partition    int32
	null         bool
	id           string
	timestamp    string
	delay        time.Duration
	priority     string
	ttl          time.Duration

	keepPartitions, keepTimestamps bool

	files []string
	tree  string

	acks        *choiceFlag
	compression *choiceFlag
	linger      time.Duration
	batchBytes  sizeFlag
	maxInflight int
	idempotent  bool
	autoCreate  bool
	verbose     bool
	quiet       bool
}

func newProduce(a *app) *cobra.Command {
	f := produceFlags{
		acks:        choice("all", "1", "0", "-1"),
		compression: choice("none", "gzip", "snappy", "lz4", "zstd"),
	}
	cmd := markClient(&cobra.Command{
		Use:   "produce TOPIC",
		Short: "Publish records from standard input or from files",
		Long: `Publishes each line of standard input as a record, and waits for the
acknowledgements. -K splits each line into key and value, and -D sets a
different record delimiter. The command stops at the first failure, with exit
status 1. Its summary counts only acknowledged records.

Bytes are sent unchanged. For files from Windows or a spreadsheet, use --text,
which converts UTF-16 to UTF-8, removes the byte order mark, and accepts \r\n
and \r line endings. Without --text, such input causes a warning.

--format reads the output of "consume --format", using kcat's tokens: %k key, %s
value, %h headers as a=b,c=d, %p partition, %T timestamp in ms, %K and %S key
and value length, and %R value length as 4 bytes. The escapes are \n, \t, \0 and
\xNN. '%K,%k%R%s' is safe for binary data. With %h, header values cannot contain
commas.

--from-json reads the output of "consume -o json", including binary and null
keys, values and headers. Add --keep-partitions and --keep-timestamps to copy a
topic. Retention is based on timestamps, so old records may be deleted
immediately.

--tree sends every file under a directory, and --files sends the given files.
Each line becomes a record with the file's path as its key and no trailing
newline. The text after the last newline is also a record, even if it is empty,
so "consume --rebuild" can recreate any file exactly.

If the queue with the topic's name has a --dedup-window, the summary reports
duplicates along with the original job. A duplicate is not an error.`,
		Example: `  echo hello | fanfold produce greetings
  fanfold produce orders -K : <<< 'customer-7:{"item":"paper"}'
  fanfold produce orders -k customer-7 -H source=shop -z zstd < orders.jsonl
  echo 'call ada' | fanfold produce reminders --delay 2d
  echo 'code 4711' | fanfold produce codes --priority 9 --ttl 2m --id login-17
  fanfold produce src --tree "$(go env GOROOT)/src" -v
  fanfold consume a -e --format '%K,%k%R%s' | fanfold produce b --format '%K,%k%R%s'
  fanfold consume a -e -o json | fanfold produce b --from-json --keep-partitions --keep-timestamps`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeTopics(1),
	})
	f.add(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		source, err := f.check(cmd, args)
		if err != nil {
			return err
		}
		if err := a.chooseDecoding(&f, source, cmd.Flags().Changed("text")); err != nil {
			return err
		}
		a.noteWrongDelays(source)
		return a.produce(cmd.Context(), &f, source, args[0], isJSON())
	}
	return cmd
}

// noteWrongDelays warns of delay headers that a queue cannot read. They are still sent, as by any Kafka client.
func (a *app) noteWrongDelays(source *records.Source) {
	for _, h := range source.Headers {
		if err := sharehub.CheckDelay([]record.RecordHeader{{Key: []byte(h.Key), Value: h.Value}}); err != nil {
			a.note("warning: " + err.Error() + "; a queue may make dead letters of these records")
		}
	}
}

func (f *produceFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVarP(&f.delimiter, "delimiter", "D", `\n`, "`text` that ends a record; \\0 for NUL")
	flags.StringVarP(&f.key, "key", "k", "", "`key` of every record")
	flags.StringVarP(&f.keyDelimiter, "key-delimiter", "K", "", "`text` that separates the key from the value in each line")
	flags.StringVarP(&f.layout, "format", "f", "", "`format` of the input, for example '%k\\t%s\\n'")
	flags.BoolVar(&f.text, "text", false, "read the input as text in UTF-8 or UTF-16, with any line ends, and send UTF-8")
	flags.BoolVar(&f.fromJSON, "from-json", false, "read key, value and headers from lines that consume -o json or the console wrote")
	flags.BoolVar(&f.keepPartitions, "keep-partitions", false, "with --from-json: keep each record's original partition")
	flags.BoolVar(&f.keepTimestamps, "keep-timestamps", false, "with --from-json: keep each record's original timestamp")
	flags.StringArrayVarP(&f.headers, "header", "H", nil, "add a header to every record, as `name=value` (repeatable)")
	flags.Int32VarP(&f.partition, "partition", "p", -1, "partition `number` (default: chosen by key, or spread over all partitions)")
	flags.BoolVarP(&f.null, "null", "Z", false, "send empty keys and values as null")
	flags.StringVar(&f.timestamp, "timestamp", "", "`time` of every record: 2026-01-31T12:00:00Z, -1h, @1700000000000 (default: now)")
	flags.StringVar(&f.id, "id", "", "job `id`, for a queue with --dedup-window; all records get the same id, so send only one record")
	flags.Var((*durationFlag)(&f.delay), "delay", "delay each job by this long after its timestamp, such as 90s or 2d")
	flags.StringVar(&f.priority, "priority", "", "`number` from 0 to 255; a queue with --priorities delivers higher ones first")
	flags.Var((*durationFlag)(&f.ttl), "ttl", "how long each record may wait for a worker, in a queue with --ttl-headers: 10m")
	flags.StringArrayVar(&f.files, "files", nil, "send the lines of this `file` and of any files listed after the topic")
	flags.StringVar(&f.tree, "tree", "", "send the lines of every file below this `directory`")
	addChoice(cmd, f.acks, "acks", "", "acknowledgements to wait for: all in-sync replicas, the leader (1), or none (0)")
	addChoice(cmd, f.compression, "compression", "z", "compress batches")
	f.linger = 5 * time.Millisecond
	flags.Var((*durationFlag)(&f.linger), "linger", "wait this long for a batch to fill")
	flags.Var(&f.batchBytes, "batch-bytes", "largest batch and record, before compression (default: the topic's max.message.bytes, up to 99 MiB)")
	flags.Lookup("batch-bytes").DefValue = ""
	flags.IntVar(&f.maxInflight, "max-inflight", 5, "maximum `number` of concurrent requests per broker; requires --idempotent=false")
	flags.BoolVar(&f.idempotent, "idempotent", true, "prevent retries from duplicating or reordering records")
	flags.BoolVar(&f.autoCreate, "auto-create", true, "let the broker create a missing topic, if it is configured to")
	flags.BoolVarP(&f.verbose, "verbose", "v", false, "also print per-partition totals and the first duplicates")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "do not print progress or a summary")
}

// check validates the flags and returns where the records come from.
func (f *produceFlags) check(cmd *cobra.Command, args []string) (*records.Source, error) {
	changed := cmd.Flags().Changed
	fromFiles := len(f.files) > 0 || f.tree != ""
	for _, pair := range [][2]string{
		{"format", "delimiter"}, {"format", "key-delimiter"}, {"format", "key"}, {"key", "key-delimiter"},
		{"files", "tree"}, {"files", "format"}, {"tree", "format"}, {"files", "key"}, {"tree", "key"},
		{"files", "key-delimiter"}, {"tree", "key-delimiter"}, {"files", "delimiter"}, {"tree", "delimiter"},
		{"files", "null"}, {"tree", "null"},
		{"from-json", "format"}, {"from-json", "delimiter"}, {"from-json", "key-delimiter"}, {"from-json", "key"}, {"from-json", "files"}, {"from-json", "tree"},
		{"keep-partitions", "partition"}, {"keep-timestamps", "timestamp"},
	} {
		if changed(pair[0]) && changed(pair[1]) {
			return nil, usagef("--%s and --%s cannot be used together", pair[0], pair[1])
		}
	}
	if (f.keepPartitions || f.keepTimestamps) && !f.fromJSON {
		return nil, usagef("--keep-partitions and --keep-timestamps need --from-json; in a --format, use %%p and %%T")
	}
	if len(args) > 1 && len(f.files) == 0 {
		return nil, usagef("unexpected argument %q: produce takes one TOPIC and reads records from standard input; files need --files", args[1])
	}
	if changed("partition") && f.partition < 0 {
		return nil, usagef("--partition must be 0 or more")
	}
	if changed("id") && f.id == "" {
		return nil, usagef("--id is empty; leave it out for records without an id")
	}
	if f.maxInflight < 1 {
		return nil, usagef("--max-inflight must be at least 1")
	}
	if acksByName[f.acks.value] != records.AcksAll {
		if changed("idempotent") && f.idempotent {
			return nil, usagef("--idempotent needs --acks all")
		}
		f.idempotent = false
	}
	if changed("max-inflight") && f.idempotent {
		return nil, usagef("--max-inflight is for --idempotent=false; an idempotent producer has up to 5 requests in flight")
	}
	source := &records.Source{JSON: f.fromJSON, KeepPartitions: f.keepPartitions, KeepTimestamps: f.keepTimestamps, Null: f.null, Partition: f.partition}
	if fromFiles {
		source.Tree, source.Files = f.tree, append(f.files, args[1:]...)
	}
	if changed("key") {
		source.Key = []byte(f.key)
	}
	return source, f.parse(source)
}

// parse reads the flags that have a language of their own.
func (f *produceFlags) parse(source *records.Source) (err error) {
	for _, h := range f.headers {
		header, err := records.ParseHeader(h)
		if err != nil {
			return usagef("%v", err)
		}
		source.Headers = append(source.Headers, header)
	}
	switch {
	case f.delay == 0:
	case f.delay > queuewire.MaxDelay:
		return usagef("--delay can be %s at most", units.FormatMillis(queuewire.MaxDelay.Milliseconds()))
	case source.HasDelay():
		return usagef("--delay cannot be used with the header fanfold.deliver.after or fanfold.deliver.at")
	default:
		source.Delay(f.delay)
	}
	if f.priority != "" {
		if err := source.Prioritize(f.priority); err != nil {
			return usagef("--priority %s", err)
		}
	}
	if err := source.Expire(f.ttl); err != nil {
		return usagef("--ttl %s", err)
	}
	if f.id != "" {
		if err := source.Identify(f.id); err != nil {
			return usagef("--id %s", err)
		}
	}
	if f.timestamp != "" {
		if source.Timestamp, err = units.ParseTime(f.timestamp, time.Now()); err != nil {
			return usagef("--timestamp: %s", err)
		}
	}
	if source.Delimiter, err = recordtext.Unescape(f.delimiter); err != nil {
		return usagef("--delimiter: %s", err)
	}
	if len(source.Delimiter) == 0 {
		return usagef("--delimiter must not be empty")
	}
	if source.KeyDelimiter, err = recordtext.Unescape(f.keyDelimiter); err != nil {
		return usagef("--key-delimiter: %s", err)
	}
	if f.layout == "" {
		return nil
	}
	if source.Format, err = recordtext.Parse(f.layout); err != nil {
		return usagef("--format: %s", err)
	}
	if source.Format.Uses('t') {
		return usagef("--format: %%t cannot be read, the topic is an argument")
	}
	if _, err := source.Format.NewReader(nil, source.Delimiter, 1); err != nil {
		return usagef("--format: %s", err)
	}
	return nil
}

var acksByName = map[string]records.Acks{"all": records.AcksAll, "-1": records.AcksAll, "1": records.AcksLeader, "0": records.AcksNone}

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

// produce publishes, and writes the summary: JSON to standard output, text to standard error.
func (a *app) produce(ctx context.Context, f *produceFlags, source *records.Source, topic string, asJSON bool) error {
	source.Input = func(ctx context.Context) io.Reader { return newInput(ctx, a.stdin) }
	p, err := records.NewPublisher(ctx, a.connect, records.PublishConfig{
		Topic: topic, AutoCreate: f.autoCreate, Acks: acksByName[f.acks.value], Compression: codecs[f.compression.value],
		Linger: f.linger, BatchBytes: int32(f.batchBytes), Idempotent: f.idempotent, MaxInflight: f.maxInflight,
	}, source)
	if err != nil {
		return err
	}
	defer p.Close()
	if p.CreatedTopic() && !f.quiet && !asJSON { // its name may have a typing error
		a.note(fmt.Sprintf("created topic %q, which did not exist", topic))
	}
	for _, warning := range p.Warnings {
		a.note("warning: " + warning)
	}
	stop := func() {}
	switch {
	case f.quiet:
	case a.inTerminal && !source.FromDisk():
		a.note("type records, one a line; Ctrl-D ends")
	case a.errTerminal:
		stop = showProgress(a.stderr, func() string { return p.Meter.Line("sent") })
	}
	failure := p.Run(ctx)
	stop()
	if n := p.Summary(failure).Records; f.id != "" && n > 1 {
		a.note(fmt.Sprintf("warning: all %s have the id %q, so a queue with --dedup-window makes one job of the first, and none of the others; "+
			"to send several lines as one record, use -D '\\0'", units.Plural(n, "record"), f.id))
	}
	if asJSON {
		return cmp.Or(a.writeJSON(p.Summary(failure)), failure)
	}
	if !f.quiet {
		a.noteSent(p.Summary(failure), p.Meter, f.verbose)
	}
	return failure
}

func (a *app) noteSent(s records.Summary, m *records.Meter, verbose bool) {
	verb := "acknowledged"
	if !s.Acknowledged {
		verb = "sent, without acknowledgement,"
	}
	line := m.Line(verb)
	if s.Files != nil {
		line += ", from " + units.Plural(int64(*s.Files), "file")
	}
	if s.Duplicate {
		line += ", a duplicate of " + s.Job + ": no new job"
	} else if s.Job != "" {
		line += ", as " + s.Job
	}
	a.note(line)
	a.noteDuplicates(&s, verbose)
	if n := len(s.Skipped); n > 0 {
		a.note(fmt.Sprintf("skipped entries that are not regular files: %s of them, the first: %s", units.FormatCount(int64(n)), s.Skipped[0]))
	}
	if !verbose || len(s.Partitions) == 0 {
		return
	}
	t := table.New(table.Right("PARTITION"), table.Right("RECORDS"), table.Right("BYTES"), table.Right("FIRST OFFSET"), table.Right("LAST OFFSET"))
	t.Heading = a.errStyle.heading
	for _, p := range s.Partitions {
		t.Row(p.Partition, p.Records, units.FormatBytes(p.Bytes), p.First, p.Last)
	}
	// If standard error cannot be written, nobody can be told.
	_ = t.Write(a.stderr)
}

func (a *app) noteDuplicates(s *records.Summary, verbose bool) {
	if s.DuplicatesUnknown > 0 && s.ChecksDuplicates {
		a.note(fmt.Sprintf("duplicates: unknown for %s, which the broker could not check", units.Plural(s.DuplicatesUnknown, "record")))
	}
	if s.Duplicates == 0 || s.Duplicate { // the summary of a single record has said it
		return
	}
	first := s.DuplicateRecords[0]
	a.note(fmt.Sprintf("duplicates: %s made no new job; for example, %s is a duplicate of %s", units.Plural(s.Duplicates, "record"), first.Record, first.Job))
	if !verbose {
		return
	}
	t := table.New(table.Left("RECORD"), table.Left("DUPLICATE OF"))
	t.Heading = a.errStyle.heading
	for _, d := range s.DuplicateRecords {
		t.Row(d.Record, d.Job)
	}
	// If standard error cannot be written, nobody can be told.
	_ = t.Write(a.stderr)
}
