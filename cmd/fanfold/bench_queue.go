package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queuebench"
	"github.com/fanfold/fanfold/internal/wait"
)

const queueBenchRights = `a run needs create, write, read and delete on the topics
fanfold-bench-*, and read, delete and alter-configs on the groups fanfold-bench-*`

// queueBench is one run of bench queue.
type queueBench struct {
	benchRun // has the topic, and deletes it

	load        queuebench.Load
	options     client.QueueOptions
	jobBytes    sizeFlag
	failPercent float64
	groups      []string // that may have been created
}

func (a *app) benchQueue() *cobra.Command {
	b := &queueBench{benchRun: benchRun{app: a, flags: &benchFlags{}, verb: "queue"}}
	cmd := &cobra.Command{
		Use:   "queue [flags]",
		Short: "Measure a queue with concurrent publishers and workers",
		Long: `Runs publishers and workers from the Go library on a temporary queue. It reports
jobs per second, and the time from publishing a job until it is stored, started
and acknowledged. It counts duplicate deliveries, and fails if a group misses a
job.

Without --rate, the benchmark runs as fast as possible. To measure latency, set
a lower --rate; times are then measured from each job's scheduled publish time.
Ctrl-C prints the results so far. Apache Kafka 4.2 or later also works.

With ACLs, ` + queueBenchRights + ".",
		Example: `  fanfold bench queue                                 maximum throughput
  fanfold bench queue --rate 1000                     latency at a steady rate
  fanfold bench queue --workers 200 --job-time 50ms --fail-percent 5
  fanfold bench queue --groups 3 --keys 100 -c fanfold.delivery.order=key`,
		Args: withUsage(cobra.NoArgs), ValidArgsFunction: cobra.NoFileCompletions,
	}
	b.addFlags(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := b.readFlags(); err != nil {
			return err
		}
		if !cmd.Flags().Changed("warmup") {
			b.load.Warmup += b.load.JobTime // only then do jobs end as fast as they begin
		}
		ctx, stop := untilHangup(cmd.Context())
		defer stop()
		if b.maker, err = a.connect(ctx); err != nil {
			return err
		}
		// With a random name, a run cannot meet a queue of a user or of another run.
		b.topic = "fanfold-bench-queue-" + strings.ToLower(rand.Text()[:12])
		result, err := b.measure(ctx)
		if ctx.Err() != nil {
			err = admin.ErrInterrupted
		}
		if errors.Is(err, queuebench.ErrLost) && len(b.flags.configs) > 0 {
			err = fmt.Errorf("%w; this includes jobs that a --config has dropped, such as a delivery limit or a time to live", err)
		}
		err = errors.Join(err, b.deleteGroups(), b.end())
		if lacksRights(err) {
			err = fmt.Errorf("%w; %s", err, strings.ReplaceAll(queueBenchRights, "\n", " "))
		}
		return errors.Join(err, b.write(result, err, isJSON()))
	}
	return cmd
}

// untilHangup lets a run delete its queue when the terminal is closed. Under nohup the run goes on.
func untilHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

func lacksRights(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed)
}

func (b *queueBench) addFlags(cmd *cobra.Command) {
	b.load = queuebench.Load{Warmup: time.Second, Duration: 10 * time.Second, LostAfter: time.Minute}
	b.jobBytes = 1 << 10
	flags := cmd.Flags()
	flags.IntVar(&b.load.Publishers, "publishers", 64, "`number` of publishers; each waits until its job is stored")
	flags.IntVar(&b.load.Workers, "workers", 64, "`number` of workers in each group; each runs one job at a time")
	flags.IntVar(&b.load.Groups, "groups", 1, "`number` of groups; each gets all jobs")
	flags.IntVar(&b.flags.clients, "clients", 1, "`number` of clients to spread publishers and workers over; each has its own connections")
	flags.Float64Var(&b.load.Rate, "rate", 0, "total `jobs` per second; 0 means unlimited")
	flags.Var(&b.jobBytes, "job-bytes", "size of a job")
	flags.Var((*durationFlag)(&b.load.JobTime), "job-time", "how long a worker takes for a job")
	flags.Float64Var(&b.failPercent, "fail-percent", 0, "`percentage` of jobs that fail once and are retried without backoff")
	flags.IntVar(&b.load.Keys, "keys", 0, "`number` of different keys (default: jobs have no key)")
	flags.IntVar(&b.load.Backlog, "backlog", 0, "`number` of unfinished jobs at which publishers wait (default: enough to keep the workers busy; with --rate a million)")
	flags.Var((*durationFlag)(&b.load.Warmup), "warmup", "how long to run before measuring; --job-time is added to the default")
	flags.Var((*durationFlag)(&b.load.Duration), "duration", "how long to measure")
	flags.Var((*durationFlag)(&b.load.LostAfter), "lost-after", "count missing jobs as lost after this long without a delivery; must exceed the visibility timeout")
	flags.IntVarP(&b.options.Partitions, "partitions", "p", 0, "`number` of partitions (default: as for any new queue)")
	flags.IntVarP(&b.options.Replicas, "replicas", "r", 0, "`number` of replicas (default: as for any new queue)")
	flags.StringArrayVarP(&b.flags.configs, "config", "c", nil, "`name=value` of a config of the queue's groups (repeatable)")
}

// readFlags checks the flags, and completes the load and the queue's options.
func (b *queueBench) readFlags() error {
	l := &b.load
	l.Clients = b.flags.clients
	l.JobBytes = int(b.jobBytes)
	l.FailShare = b.failPercent / 100
	for _, f := range []struct {
		name               string
		value, least, most float64
	}{
		{"publishers", float64(l.Publishers), 1, 50_000},
		{"workers", float64(l.Workers), 1, 50_000},
		{"groups", float64(l.Groups), 1, queuebench.MaxGroups},
		{"clients", float64(b.flags.clients), 1, 1000},
		{"rate", l.Rate, 0, 1e9},
		{"job-bytes", float64(l.JobBytes), queuebench.MinJobBytes, 999_000}, // what fits into a batch of the library
		{"fail-percent", b.failPercent, 0, 100},
		{"keys", float64(l.Keys), 0, 1e9},
		{"backlog", float64(l.Backlog), 0, queuebench.MaxBacklog},
		{"partitions", float64(b.options.Partitions), 0, 1e6},
		{"replicas", float64(b.options.Replicas), 0, math.MaxInt16},
	} {
		if f.value < f.least || f.value > f.most || math.IsNaN(f.value) {
			return usagef("--%s must be from %.0f to %.0f", f.name, f.least, f.most)
		}
	}
	switch {
	case l.Duration <= 0:
		return usagef("--duration must be above 0, for example 10s")
	case l.LostAfter <= 0:
		return usagef("--lost-after must be above 0, for example 1m")
	case l.JobTime >= l.Duration:
		return usagef("--job-time must be shorter than --duration, which is %v", l.Duration)
	case int64(l.Publishers)*int64(l.JobBytes) > 1<<30:
		return usagef("--publishers times --job-bytes must not be above 1 GiB: each publisher keeps a job in memory")
	}
	settings, err := parseSettings(b.flags.configs)
	b.options.Configs = map[string]string{}
	for _, s := range settings {
		b.options.Configs[s.Name] = s.Value
	}
	if b.options.Configs[setting.Order] == "key" && l.Keys == 0 {
		return usagef("%s=key orders only jobs with a key; add for example --keys 100", setting.Order)
	}
	return err
}

func (b *queueBench) measure(ctx context.Context) (*queuebench.Result, error) {
	cfg := client.Config{Brokers: b.app.brokers, Name: "fanfold-bench", Logger: slog.New(warnings{b.app}), Options: b.app.clientOptions()}
	library, err := queuebench.OpenLibrary(cfg, b.topic, b.flags.clients)
	if err != nil {
		return nil, err
	}
	defer library.Close() // before the topic is deleted, or a publisher could create it again
	for group := range b.load.Groups {
		if err := b.createQueue(ctx, library, group); err != nil {
			return nil, err
		}
	}
	if err := b.readLayout(ctx); err != nil {
		return nil, err
	}
	run := queuebench.New(library, b.load)
	if b.app.errTerminal {
		defer showProgress(b.app.stderr, queueProgress(run, b.load.Duration))()
	}
	return run.Measure(ctx)
}

func (b *queueBench) createQueue(ctx context.Context, library *queuebench.Library, group int) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	defer b.show("creating the queue " + b.topic)()
	// An interrupt waits for the answer. Otherwise the queue could appear after its deletion.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.app.timeout)
	defer cancel()
	err := library.Create(ctx, group, b.options)
	// After other errors, a part of the queue may exist.
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		b.made = []string{b.topic}
	}
	if !lacksRights(err) {
		b.groups = append(b.groups, library.Group(group))
	}
	return err
}

// readLayout asks how many partitions and replicas the brokers have chosen, for the report.
func (b *queueBench) readLayout(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, b.app.timeout)
	defer cancel()
	for {
		topics, err := b.maker.Admin.ListTopics(ctx, b.topic)
		if partitions := topics[b.topic].Partitions; len(partitions) > 0 {
			b.options.Partitions = len(partitions)
			b.options.Replicas = partitions.NumReplicas()
			return nil
		}
		// This broker may not know the new topic yet.
		if err != nil || !wait.For(ctx, 100*time.Millisecond) {
			return b.maker.Explain(ctx, "describe topic "+b.topic, errors.Join(err, ctx.Err()))
		}
	}
}

// deleteGroups deletes no topics with them, because a config may have named a user's topic for dead letters.
func (b *queueBench) deleteGroups() error {
	defer b.show("deleting the queue " + b.topic)()
	ctx, cancel := context.WithTimeout(context.Background(), b.app.timeout)
	defer cancel()
	for _, group := range b.groups {
		if setting.Of(setting.KeepResults).On(b.options.Configs) {
			b.made = append(b.made, setting.ResultsTopic(b.topic, group))
		}
	}
	return errors.Join(wait.Each(b.groups, 8, func(group string) error {
		for {
			_, err := admin.DeleteQueue(ctx, b.maker, admin.Queue{Topic: b.topic, Group: group}, admin.QueueDeletion{IfExists: true})
			if err == nil {
				return nil
			}
			// The broker may not know yet that the last worker has left.
			if !errors.Is(err, kerr.NonEmptyGroup) || !wait.For(ctx, 100*time.Millisecond) {
				return fmt.Errorf("%w; delete the run's group with: fanfold group delete %s", err, group)
			}
		}
	})...)
}
