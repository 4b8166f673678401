package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

type createQueueFlags struct {
	queue                func(topic string) admin.Queue
	settings             func(configs map[string]string) error
	push                 func() (queuewire.Push, error)
	partitions, replicas int32
	deadLetters          string
	noDeadLetters        bool
	deadLetterQueue      string
	configs              []string
	from                 string
	retryFor             time.Duration
	dryRun               bool
}

func newQueueCreate(a *app) *cobra.Command {
	var f createQueueFlags
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a queue, or change its settings",
		Long: `Creates a queue: a topic, a group for its workers, and a dead-letter topic named
dlq.NAME. You can publish jobs before any worker starts, because retention does
not delete unfinished jobs. The output explains how long a failing job is
retried.

If the topic already exists, its records become jobs. Use --from to choose where
to start: beginning, end, an offset, -100 for the last 100 records of each
partition, or a time such as -1h.

If the queue already exists, only the settings that you pass are changed. To
turn a feature off, pass a value such as --priorities=false, --ttl 0, --rate 0
or --max-length none.

New settings also apply to waiting jobs, and may remove some of them. Use
--dry-run to see how many.`,
		Example: `  fanfold queue create emails --retry-for 8h
  fanfold queue create emails --visibility 30s --max-deliveries 5
  fanfold queue create emails --backoff 10s --max-backoff 10m    # 10s, 20s, 40s ...
  fanfold queue create accounts --order-by-key                   # one job of a customer at a time
  fanfold queue create mail --priorities                         # urgent jobs first
  fanfold queue create exports --fair                            # keys take turns
  fanfold queue create crm --rate 100/1m --concurrency 5         # for all workers together
  fanfold queue create codes --ttl 10m                           # jobs expire
  fanfold queue create imports --max-length 1000                 # then publishers are refused
  fanfold queue create reindex --replace-waiting 10m             # only a key's newest job runs
  fanfold queue create exports --keep-results 24h                # for "job wait" and "job show"
  fanfold queue create webhooks --dedup-window 5m                # one job for each id
  fanfold queue create hooks --push https://app.example/job      # post each job, with no worker
  fanfold queue create orders --group billing                    # work on a topic that exists
  fanfold queue create orders --group audit --from end           # only its new records
  fanfold queue create reports -c fanfold.drain.ms=8h            # any config of the queue
  fanfold queue create pings --no-dead-letters`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeTopics(1),
	}
	f.queue = addQueueGroup(a, cmd)
	f.settings = addSettingFlags(cmd)
	f.push = addPushFlags(cmd)
	flags := cmd.Flags()
	flags.Int32VarP(&f.partitions, "partitions", "p", 0, "`number` of partitions of a new topic (default: the broker's num.partitions)")
	flags.Int32VarP(&f.replicas, "replicas", "r", 0, "`number` of replicas of each partition of a new topic (default: the broker's if it is set; else 3 with three or more nodes)")
	flags.Int32Var(&f.replicas, "replication-factor", 0, "the same as --replicas")
	flags.Var((*durationFlag)(&f.retryFor), "retry-for", "choose --max-deliveries so that a failing job is retried for at least this long")
	flags.StringVar(&f.deadLetters, "dead-letters", "", "`topic` for dead letters (default: dlq.NAME)")
	flags.StringVar(&f.deadLetterQueue, "dead-letter-queue", "", "send dead letters to this `queue`, where they become jobs")
	flags.BoolVar(&f.noDeadLetters, "no-dead-letters", false, "drop jobs that are rejected or fail too often")
	flags.StringArrayVarP(&f.configs, "config", "c", nil, "set any queue config, as `name=value` (repeatable)")
	flags.StringVar(&f.from, "from", "", "`position` at which a new queue begins in a topic that has records (default: beginning)")
	flags.BoolVar(&f.dryRun, "dry-run", false, "only show what would be created, changed or removed")
	_ = flags.MarkHidden("replication-factor")
	_ = cmd.RegisterFlagCompletionFunc("dead-letters", a.completeTopics(0))
	_ = cmd.RegisterFlagCompletionFunc("dead-letter-queue", a.completeTopics(0))
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		spec, err := f.check(cmd, args[0])
		if err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			made, err := admin.CreateQueue(ctx, c, spec)
			if err != nil {
				return explainInvalidFlag(cmd, err)
			}
			if len(made.Created) > 0 && made.Created[0].Name == spec.Topic { // a topic that existed has a note
				a.warnOfFewReplicas(ctx, c, int16(made.Created[0].Replicas))
			}
			result := admin.MadeQueueOf(spec, made)
			if isJSON() {
				return a.writeJSON(result)
			}
			return a.writeMadeQueue(result, admin.SummarizeQueue(ctx, c, result))
		})
	}
	return cmd
}

func (f *createQueueFlags) check(cmd *cobra.Command, topic string) (queuewire.Spec, error) {
	changed := cmd.Flags().Changed
	spec := queuewire.Spec{Queue: f.queue(topic), Partitions: f.partitions, Replicas: f.replicas, DeadLetters: f.deadLetters, NoDeadLetters: f.noDeadLetters}
	spec.Configs, spec.DeadLetterQueue, spec.DryRun = map[string]string{}, f.deadLetterQueue, f.dryRun
	spec.SomeDeadLetters = changed("no-dead-letters") && !f.noDeadLetters
	for _, n := range []struct {
		name  string
		value int
	}{{"partitions", int(f.partitions)}, {"replicas", int(f.replicas)}, {"replication-factor", int(f.replicas)}} {
		if changed(n.name) && n.value < 1 {
			return spec, usagef("--%s must be at least 1", n.name)
		}
	}
	if f.replicas > 1<<15-1 {
		return spec, usagef("--replicas %d is too large", f.replicas)
	}
	if f.noDeadLetters && f.deadLetters != "" {
		return spec, usagef("--dead-letters and --no-dead-letters cannot be used together")
	}
	if err := f.settings(spec.Configs); err != nil {
		return spec, err
	}
	err := f.parse(&spec)
	if err != nil || !changed("retry-for") {
		return spec, err
	}
	if spec.RetryForMillis, err = setting.RetryForMillis(f.retryFor, spec.Configs); err != nil {
		return spec, usagef("--retry-for: %s", err)
	}
	return spec, nil
}

// parse reads --config and --from. Without --from, a config that says where the group begins counts.
func (f *createQueueFlags) parse(spec *queuewire.Spec) error {
	configs, err := parseSettings(f.configs)
	if err != nil {
		return err
	}
	if spec.Push, err = f.push(); err != nil {
		return err
	}
	from := f.from
	for _, c := range configs {
		if err := admin.AddConfig(spec, c.Name, c.Value); err != nil {
			return err
		}
		if c.Name == setting.Reset && from == "" {
			from = strings.Replace(c.Value, "by_duration:", "-", 1)
		}
	}
	if from == "" {
		return nil
	}
	if spec.From, err = admin.ParseFrom("--from", from, time.Now()); err != nil {
		return usagef("%s", err)
	}
	return nil
}

func (a *app) writeMadeQueue(m *admin.MadeQueue, summary []string) error {
	q := admin.Queue{Topic: m.Topic, Group: m.Group}
	var out strings.Builder
	switch {
	case m.DryRun && !m.Existed:
		fmt.Fprintf(&out, "would create %s\n", q)
	case m.DryRun && len(m.Changes)+len(m.Created) > 0:
		fmt.Fprintf(&out, "would change %s\n", q)
	case !m.Existed:
		fmt.Fprintf(&out, "created %s\n", q)
	case len(m.Changes)+len(m.Created) > 0:
		fmt.Fprintf(&out, "changed %s\n", q)
	default:
		fmt.Fprintf(&out, "%s exists already\n", q)
	}
	state := func(topic string) string {
		for _, t := range m.Created {
			if t.Name == topic {
				return fmt.Sprintf("%s: %s, %s, %s", topic, t.Result, units.Plural(int64(t.Partitions), "partition"), units.Plural(int64(t.Replicas), "replica"))
			}
		}
		return topic + ": exists"
	}
	fmt.Fprintf(&out, "  topic         %s\n  share group   %s\n", state(m.Topic), printable.Line(m.Group))
	if m.DeadTopic == "" {
		fmt.Fprintln(&out, "  dead letters  none: jobs that are rejected or fail too often are lost")
	} else {
		fmt.Fprintf(&out, "  dead letters  %s\n", state(m.DeadTopic))
	}
	for _, t := range m.Created {
		if t.Name == setting.ResultsTopic(m.Topic, m.Group) {
			fmt.Fprintf(&out, "  results       %s\n", state(t.Name))
		}
	}
	if m.Jobs != nil && *m.Jobs > 0 {
		fmt.Fprintf(&out, "  jobs          %s, from the records of the topic; to begin without them: fanfold queue rewind %s --to end\n", units.FormatCount(*m.Jobs), q.Args())
	}
	if len(summary) > 0 {
		fmt.Fprintf(&out, "\n%s\n", strings.Join(summary, "\n"))
	}
	if len(m.Changes) > 0 {
		fmt.Fprintln(&out)
	}
	for _, change := range m.Changes {
		fmt.Fprintf(&out, "  %s = %s", change.What, orNone(admin.ReadableValue(change.What, change.After)))
		if m.Existed {
			fmt.Fprintf(&out, " (was %s)", orNone(admin.ReadableValue(change.What, change.Before)))
		}
		fmt.Fprintln(&out)
	}
	out.WriteString(removalLines(m.Removes, m.DryRun))
	out.WriteString(earlyLine(m.RunsEarly, m.DryRun))
	for _, note := range m.Notes {
		fmt.Fprintf(&out, "note: %s\n", note)
	}
	if m.PushSecret != "" {
		fmt.Fprintf(&out, "\nRequests are signed with this secret. It is shown only now:\n\n  %s\n", m.PushSecret)
	}
	if !m.DryRun {
		fmt.Fprintf(&out, "\npublish:  echo 'a job' | fanfold produce %s\n", m.Topic)
		if m.PushSecret == "" {
			fmt.Fprintf(&out, "work:     fanfold queue work %s --exec 'COMMAND'\n", q.Args())
		}
		fmt.Fprintf(&out, "look:     fanfold queue describe %s\n", q.Args())
	}
	_, err := a.stdout.Write([]byte(out.String()))
	return err
}

// orNone is a value as text that is seen.
func orNone(value string) string {
	if value == "" {
		return "none"
	}
	return value
}
