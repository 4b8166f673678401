package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/worker"
	"github.com/fanfold/fanfold/internal/text/printable"
)

// maxConcurrency is how many jobs one worker does at a time at most.
const maxConcurrency = 1000

type workFlags struct {
	worker.Config
	onFailure *choiceFlag
}

func newQueueWork(a *app) *cobra.Command {
	f := workFlags{Config: worker.Config{Concurrency: 1}, onFailure: choice("nack", "reject", "release")}
	cmd := &cobra.Command{
		Use:   "work NAME --exec COMMAND",
		Short: "Run a command for each job of a queue",
		Long: `Takes one job after the other and runs a command for it: by /bin/sh, on Windows
without a shell. Start as many of these workers as you like, on any machines.

The value of the job is the command's standard input. Variables tell the rest:
JOB_KEY, JOB_HEADER_NAME for the header "name", JOB_NAME, JOB_TOPIC, JOB_PARTITION,
JOB_OFFSET, JOB_TIMESTAMP (ms since 1970), JOB_GROUP, JOB_DELIVERY (1 for the first
delivery of the job, 2 for the second), and JOB_ATTEMPT (the same, without the
deliveries that do not count towards --max-deliveries). JOB_LEFT_OUT names what is
too large, and a name ends with _BASE64 where the text has a NUL byte.

What the command's exit status does to the job:
  0          ack: it is done
  75         nack: it is retried, by any worker
  126, 127   nack, and the worker ends: there is no such command
  other      nack, or reject with --on-failure reject

A command that fails can say more about this one job. It writes into the files that
two variables name:
  JOB_DELAY_FILE   30s, 10m or 2d: a nack, and the job is retried after that time
  JOB_REASON_FILE  why it failed, for the dead letter: 'fanfold queue peek' shows it
'fanfold job show' lists the exit status and the reason of each attempt. With --prefix
it also has the end of the command's standard error.

A command that cannot do the job yet writes a time such as 10m into JOB_SNOOZE_FILE.
The job comes again then, whatever the exit status, and this delivery does not count.

After --max-deliveries of the queue (see: fanfold queue create) a job becomes a dead
letter, and so does one that is rejected. While a command runs, the job stays its
own, up to the queue's --max-running-time. But a worker whose machine dies leaves the
job to others, who may do it a second time. A command is ended if its job is cancelled
or runs too long, and if its worker is killed or has lost the job. If the worker's
output is closed, it ends with an error.

SIGTERM or Ctrl-C: running jobs finish, others go to other workers at once, and the
worker ends. It creates the file that JOB_SHUTDOWN_FILE names, so that a long command
can save its progress and snooze. A second signal ends the running commands too. Their
jobs are interrupted: they are retried at once, and the attempt does not count. So is
the job of a command that dies of SIGTERM or SIGINT while the worker shuts down.`,
		Example: `  fanfold queue work emails --exec './send.sh "$JOB_HEADER_TO"'
  fanfold queue work thumbnails --exec 'convert - -resize 200 "out/$JOB_KEY.png"' --concurrency 4
  fanfold queue work reports --exec ./report --time-limit 10m --on-failure reject
  fanfold queue work emails --exec './send.sh 2> "$JOB_REASON_FILE"'
  fanfold queue work calls --exec './call.sh || { echo 10m > "$JOB_DELAY_FILE"; exit 75; }'
  fanfold queue work emails --exec 'cat' -e               # until nothing is ready`,
		Args:              withUsage(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeQueues,
	}
	queue := addQueueGroup(a, cmd)
	flags := cmd.Flags()
	flags.StringVarP(&f.Command, "exec", "x", "", "`command` to run for each job")
	flags.IntVarP(&f.Concurrency, "concurrency", "j", f.Concurrency, "`number` of jobs at a time")
	flags.Var((*durationFlag)(&f.TimeLimit), "time-limit", "end a command that runs longer, which is a failure (default: no limit)")
	addChoice(cmd, f.onFailure, "on-failure", "", "the answer if a command fails; release is Kafka's word for nack")
	flags.Int64VarP(&f.Count, "count", "n", 0, "end after this `number` of jobs")
	flags.BoolVarP(&f.ExitWhenEmpty, "exit", "e", false, "end when no job is ready, running, or due for a retry within 10s")
	flags.BoolVar(&f.Prefix, "prefix", false, "write the job's topic, partition and offset before each line that its command writes")
	flags.BoolVarP(&f.Quiet, "quiet", "q", false, "do not tell of each failure")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		return a.work(cmd.Context(), queue(args[0]), &f)
	}
	return cmd
}

func (f *workFlags) check(cmd *cobra.Command) error {
	changed := cmd.Flags().Changed
	switch {
	case strings.TrimSpace(f.Command) == "":
		return usagef("say what to run for each job: --exec 'COMMAND'")
	case f.Concurrency < 1 || f.Concurrency > maxConcurrency:
		return usagef("--concurrency must be from 1 to %d", maxConcurrency)
	case changed("time-limit") && f.TimeLimit < time.Millisecond:
		return usagef("--time-limit must be above 0")
	case changed("count") && f.Count < 1:
		return usagef("--count must be at least 1")
	}
	return nil
}

// work does jobs until it is told to end.
func (a *app) work(ctx context.Context, q admin.Queue, f *workFlags) error {
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := a.lookBeforeWork(ctx, c, q); err != nil {
		return err
	}
	security, err := a.clientSecurity()
	if err != nil {
		return err
	}
	killed, stop := secondSignal(ctx)
	defer stop()
	f.Stdout = jobOutput(a.rawOut)
	f.Stderr = jobOutput(a.rawErr)
	a.stderr = printable.NewWriter(f.Stderr) // commands write there at the same time
	jobs, err := client.New(client.Config{Brokers: a.brokers, Name: "fanfold", Logger: slog.New(warnings{a}), Options: security.Options()})
	if err != nil {
		return err
	}
	defer jobs.Close()
	f.Queue, f.RejectOnFailure = q, f.onFailure.value == "reject"
	f.Note, f.Warn = a.note, a.complain
	return worker.Run(ctx, killed, f.Config, jobs, c)
}

// lookBeforeWork returns an error if there is no such queue.
func (a *app) lookBeforeWork(ctx context.Context, c *admin.Client, q admin.Queue) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	paused, err := admin.QueuePaused(ctx, c, q)
	if paused {
		a.note(fmt.Sprintf("%s is paused; go on with: fanfold queue resume %s", q, q.Args()))
	}
	return err
}

// secondSignal ends its context with the second signal that asks to end. The first is
// everybody's, and ends ctx. Commands get the signal of a closed pipe as usual, which this
// program ignores elsewhere.
func secondSignal(ctx context.Context) (killed context.Context, stop func()) {
	killed, kill := context.WithCancel(context.WithoutCancel(ctx))
	signals, pipes := make(chan os.Signal, 2), make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	signal.Notify(pipes, syscall.SIGPIPE)
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for range 2 {
			select {
			case <-signals:
			case <-quit:
				return
			}
		}
		signal.Stop(signals) // a third ends the process at once
		kill()
	}()
	return killed, func() {
		signal.Stop(signals)
		close(quit)
		<-done
		kill()
	}
}

// jobOutput is where commands write: a file as it is, so that they have it themselves, or
// another writer one after the other.
func jobOutput(out io.Writer) io.Writer {
	if f, ok := out.(*os.File); ok {
		return f
	}
	return &sharedWriter{out: out}
}

type sharedWriter struct {
	mu  sync.Mutex
	out io.Writer
}

func (w *sharedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Write(p)
}

// warnings passes on what the client library has to say, a line each.
type warnings struct{ app *app }

func (warnings) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }

func (w warnings) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		text += ", " + a.Key + " " + a.Value.Resolve().String()
		return true
	})
	w.app.complain(errors.New(text))
	return nil
}

func (w warnings) WithAttrs([]slog.Attr) slog.Handler { return w }
func (w warnings) WithGroup(string) slog.Handler      { return w }
