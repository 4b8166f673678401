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
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/worker"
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
		Long: `Runs a command for each job, using /bin/sh (on Windows, without a shell). You
can start any number of workers, on any machines.

The command receives the job's value on standard input, and these variables:
  JOB_KEY, JOB_NAME, JOB_TOPIC, JOB_PARTITION, JOB_OFFSET, JOB_GROUP
  JOB_HEADER_NAME  the value of the "name" header, and so on for each header
  JOB_TIMESTAMP    milliseconds since 1970
  JOB_DELIVERY     1 for the first delivery, 2 for the second, and so on
  JOB_ATTEMPT      the same, for deliveries that count towards --max-deliveries
  JOB_LEFT_OUT     lists what was omitted because it is too large
A value that contains a NUL byte is encoded, and its variable ends in _BASE64.

The command's exit status decides what happens to the job:
  0          ack: the job is done
  75         nack: the job is retried, by any worker
  126, 127   nack, and the worker exits because the command cannot be run
  other      nack, or reject with --on-failure reject

The command can also write to the files whose paths are in these variables:
  JOB_DELAY_FILE   a duration such as 30s: on failure, nack and retry after it
  JOB_REASON_FILE  the reason for a failure, which is kept in the dead letter
  JOB_RESULT_FILE  the result as JSON or text, for a queue with --keep-results
  JOB_SNOOZE_FILE  a duration: redeliver the job after it, whatever the exit
                   status, without counting an attempt

A job becomes a dead letter when it is rejected or reaches the queue's
--max-deliveries. "fanfold job show" lists each attempt's exit status and
reason. If the worker uses --prefix, it also shows the end of standard error.

The worker keeps the job locked while the command runs, up to the queue's
--max-running-time. If the worker's machine fails, the job is redelivered, so it
may run twice. The command is terminated if its job is cancelled or times out,
or if the worker is killed or loses the lock. The worker exits with an error if
its output is closed.

On SIGTERM or Ctrl-C, the worker releases the jobs that it has not started,
waits for running jobs, and exits. It creates the file at JOB_SHUTDOWN_FILE, so
that a long command can save its progress and snooze. A second signal terminates
the running commands. Their jobs are retried immediately without counting an
attempt. So is a job whose command fails during the shutdown, or up to 250ms
before it, unless the command has written a delay or a snooze.`,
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
	flags.IntVarP(&f.Concurrency, "concurrency", "j", f.Concurrency, "`number` of jobs to run at the same time")
	flags.Var((*durationFlag)(&f.TimeLimit), "time-limit", "terminate a command after this long and fail its attempt (default: no limit)")
	addChoice(cmd, f.onFailure, "on-failure", "", "what to do with a job whose command fails; release is Kafka's word for nack")
	flags.Int64VarP(&f.Count, "count", "n", 0, "exit after this `number` of jobs")
	flags.BoolVarP(&f.ExitWhenEmpty, "exit", "e", false, "exit when no job is ready, running, or due for a retry within 10s")
	flags.BoolVar(&f.Prefix, "prefix", false, "prefix each line of output with the job's topic, partition and offset")
	flags.BoolVarP(&f.Quiet, "quiet", "q", false, "do not log each failure")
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
		return usagef("specify what to run for each job: --exec 'COMMAND'")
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
		a.note(fmt.Sprintf("%s is paused; resume it with: fanfold queue resume %s", q, q.Args()))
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
