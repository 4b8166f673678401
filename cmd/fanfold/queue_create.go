package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

type createQueueFlags struct {
	queue                func(topic string) admin.Queue
	removal              func() admin.Removal
	partitions, replicas int32
	visibility           time.Duration
	deliveries           string
	backoff, maxBackoff  time.Duration
	ordered, delays      bool
	priorities, fair     bool
	deadLetters          string
	noDeadLetters        bool
	deadLetterQueue      string
	configs              []string
	from                 string
	limits               func() admin.WorkLimits
}

func newQueueCreate(a *app) *cobra.Command {
	var f createQueueFlags
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a queue: topic, group and dead letters",
		Long: `Creates a topic, or takes one that exists; a share group that works on it,
beginning with the oldest record; and a topic for dead letters, dlq.NAME. Jobs may
be published before the first worker comes, and the retention of the topic keeps
those that are not finished.

The records that a topic has already become jobs. --from chooses which: beginning,
end, an offset, -100 for the last 100 of each partition, or a time such as -1h.

Run again, it tells what is there, changes what its flags say, and leaves the rest.
To turn a feature off, write --priorities=false, --ttl 0, --rate 0 or
--max-length none, and likewise for the others.`,
		Example: `  fanfold queue create emails
  fanfold queue create emails --visibility 30s --max-deliveries 5
  fanfold queue create emails --backoff 10s --max-backoff 10m    # 10s, 20s, 40s ...
  fanfold queue create accounts --order-by-key                   # one job of a customer at a time
  fanfold queue create mail --priorities                         # urgent jobs first
  fanfold queue create exports --fair                            # keys take turns
  fanfold queue create crm --rate 100/1m --concurrency 5         # for all workers together
  fanfold queue create codes --ttl 10m                           # jobs expire
  fanfold queue create imports --max-length 1000                 # then publishers are refused
  fanfold queue create webhooks --dedup-window 5m                # one job for each id
  fanfold queue create orders --group billing                    # work on a topic that exists
  fanfold queue create orders --group audit --from end           # only its new records
  fanfold queue create reports -c fanfold.drain.ms=8h            # any config of the group
  fanfold queue create pings --no-dead-letters`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeTopics(1),
	}
	f.queue = addQueueGroup(a, cmd)
	f.removal = addRemovalFlags(cmd)
	flags := cmd.Flags()
	flags.Int32VarP(&f.partitions, "partitions", "p", 0, "`number` of partitions of a new topic (default: the broker's num.partitions)")
	flags.Int32VarP(&f.replicas, "replicas", "r", 0, "`number` of replicas of each partition of a new topic (default: the broker's if it is set; else 3 with three or more nodes)")
	flags.Int32Var(&f.replicas, "replication-factor", 0, "the same as --replicas")
	flags.Var((*durationFlag)(&f.visibility), "visibility", "how long a job is its worker's; after that it is delivered again (default: the broker's, 30s)")
	flags.StringVar(&f.deliveries, "max-deliveries", "", "`number` of deliveries that may fail before a job becomes a dead letter, or none (default: the broker's, 5)")
	flags.Var((*durationFlag)(&f.backoff), "backoff", "how long a job waits after its first failure; twice as long after each further one (default: 1s)")
	flags.Var((*durationFlag)(&f.maxBackoff), "max-backoff", "the longest that a job waits after a failure (default: 1h, or --backoff if that is longer)")
	flags.BoolVar(&f.ordered, "order-by-key", false, "jobs with the same key are done one after the other, in their order")
	flags.BoolVar(&f.priorities, "priorities", false, "jobs with a higher priority come first: the header fanfold.priority has it, from 0 to 255")
	flags.BoolVar(&f.fair, "fair", false, "keys take turns, so that many jobs with one key do not hold up the others")
	flags.BoolVar(&f.delays, "delays", false, "jobs may be for a later time: the header fanfold.deliver.after or fanfold.deliver.at says when (default: on for a new queue)")
	flags.StringVar(&f.deadLetters, "dead-letters", "", "`topic` for jobs that are given up (default: dlq.NAME)")
	flags.StringVar(&f.deadLetterQueue, "dead-letter-queue", "", "another `queue`, in which the jobs that are given up become jobs again")
	flags.BoolVar(&f.noDeadLetters, "no-dead-letters", false, "forget jobs that are given up")
	flags.StringArrayVarP(&f.configs, "config", "c", nil, "`name=value` of a config of the group; repeat it for more")
	flags.StringVar(&f.from, "from", "", "`position` at which a new queue begins in a topic that has records (default: beginning)")
	f.limits = addLimitFlags(cmd)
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
			made, err := admin.MakeQueue(ctx, c, spec)
			if err != nil {
				return err
			}
			return a.writeMadeQueue(made, isJSON())
		})
	}
	return cmd
}

func (f *createQueueFlags) check(cmd *cobra.Command, topic string) (admin.QueueSpec, error) {
	changed := cmd.Flags().Changed
	spec := admin.QueueSpec{Queue: f.queue(topic), Partitions: f.partitions, Replicas: f.replicas, DeadLetters: f.deadLetters, NoDeadLetters: f.noDeadLetters}
	spec.Removal, spec.DeadLetterQueue = f.removal(), f.deadLetterQueue
	for _, n := range []struct {
		name  string
		value int
	}{{"partitions", int(f.partitions)}, {"replicas", int(f.replicas)}, {"replication-factor", int(f.replicas)}} {
		if changed(n.name) && n.value < 1 {
			return spec, usagef("--%s must be at least 1", n.name)
		}
	}
	if f.replicas > 1<<15-1 {
		return spec, usagef("--replicas %d: there cannot be so many", f.replicas)
	}
	if f.noDeadLetters && f.deadLetters != "" {
		return spec, usagef("--dead-letters and --no-dead-letters cannot be used together")
	}
	if changed("max-deliveries") {
		n, err := strconv.ParseInt(f.deliveries, 0, 0)
		if strings.EqualFold(f.deliveries, "none") {
			n = -1
		} else if err != nil || n < 1 {
			return spec, usagef("--max-deliveries must be at least 1, or none")
		}
		spec.Deliveries = new(int(n))
	}
	if changed("visibility") {
		if f.visibility < time.Second || f.visibility > queuewire.MaxLock {
			return spec, usagef("--visibility must be from 1s to %s", units.FormatMillis(queuewire.MaxLock.Milliseconds()))
		}
		spec.Lock = &f.visibility
	}
	if changed("backoff") {
		spec.Backoff = &f.backoff
	}
	if changed("max-backoff") {
		spec.MaxBackoff = &f.maxBackoff
	}
	if changed("order-by-key") {
		spec.OrderByKey = &f.ordered
	}
	if changed("priorities") {
		spec.Priorities = &f.priorities
	}
	if changed("fair") {
		spec.Fair = &f.fair
	}
	if changed("delays") {
		spec.Delays = &f.delays
	}
	spec.WorkLimits = f.limits()
	return spec, f.parse(&spec)
}

// parse reads --config and --from. Without --from, a config that says where the group begins counts.
func (f *createQueueFlags) parse(spec *admin.QueueSpec) (err error) {
	if spec.Configs, err = parseSettings(f.configs); err != nil {
		return err
	}
	from := f.from
	for _, c := range spec.Configs {
		if c.Name == queuewire.ConfigReset && from == "" {
			from = strings.Replace(c.Value, "by_duration:", "-", 1)
		}
	}
	if from == "" {
		return nil
	}
	at, err := parsePosition(from, time.Now())
	if err != nil {
		return usagef("%s", err)
	}
	if at.Kind == admin.AtTime && at.N > time.Now().UnixMilli() {
		return usagef("--from %s is in the future, and a queue gets all records from now on; write end, or a time that has passed, such as -1h", from)
	}
	spec.From = &at
	return nil
}

func (a *app) writeMadeQueue(m *admin.MadeQueue, asJSON bool) error {
	if asJSON {
		return a.writeJSON(m)
	}
	q := admin.Queue{Topic: m.Topic, Group: m.Group}
	var out strings.Builder
	switch {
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
				return fmt.Sprintf("%s: created, %s, %s", topic, units.Plural(int64(t.Partitions), "partition"), units.Plural(int64(t.Replicas), "replica"))
			}
		}
		return topic + ": exists"
	}
	fmt.Fprintf(&out, "  topic         %s\n  share group   %s\n", state(m.Topic), m.Group)
	if m.DeadTopic == "" {
		fmt.Fprintln(&out, "  dead letters  none: jobs that are given up are lost")
	} else {
		fmt.Fprintf(&out, "  dead letters  %s\n", state(m.DeadTopic))
	}
	if m.Jobs != nil && *m.Jobs > 0 {
		fmt.Fprintf(&out, "  jobs          %s, from the records of the topic; to begin without them: fanfold queue rewind %s --to end\n", units.FormatCount(*m.Jobs), q.Args())
	}
	for _, change := range m.Changes {
		fmt.Fprintf(&out, "  %s = %s", change.What, orNone(admin.ReadableValue(change.What, change.After)))
		if m.Existed {
			fmt.Fprintf(&out, " (was %s)", orNone(admin.ReadableValue(change.What, change.Before)))
		}
		fmt.Fprintln(&out)
	}
	for _, note := range m.Notes {
		fmt.Fprintf(&out, "note: %s\n", note)
	}
	fmt.Fprintf(&out, "\npublish:  echo 'a job' | fanfold produce %s\nwork:     fanfold queue work %s --exec 'COMMAND'\nlook:     fanfold queue describe %s\n", m.Topic, q.Args(), q.Args())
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
