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
)

// maxConcurrency is how many jobs one worker does at a time at most.
const maxConcurrency = 1000

type workFlags struct {
	command     string
	concurrency int
	limit       time.Duration
	onFailure   *choiceFlag
	count       int64
	exit        bool
	prefix      bool
	quiet       bool
}

func newQueueWork(a *app) *cobra.Command {
	f := workFlags{concurrency: 1, onFailure: choice("release", "reject")}
	cmd := &cobra.Command{
		Use:   "work NAME --exec COMMAND",
		Short: "Run a command for each job of a queue",
		Long: `Takes one job after the other and runs a command for it: by /bin/sh, on Windows
without a shell. Start as many of these workers as you like, on any machines.

The value of the record is the command's standard input. Variables tell the rest:
JOB_KEY, JOB_HEADER_NAME for the header "name", JOB_TOPIC, JOB_PARTITION,
JOB_OFFSET, JOB_TIMESTAMP (ms since 1970), JOB_GROUP, and JOB_DELIVERY: 1 for the
first delivery of the job, 2 for the second. JOB_LEFT_OUT names what is too large,
and a name ends with _BASE64 where the text has a NUL byte.

What the command's exit status does to the job:
  0          it is done
  75         it is released: it comes again, for any worker
  126, 127   there is no such command: it is released, and the worker ends
  other      it is released, or rejected with --on-failure reject

A command that fails can say more about this one job. It writes into the files that
two variables name:
  JOB_DELAY_FILE   30s, 10m or 2d: the job is released, and comes again after that time
  JOB_REASON_FILE  why it failed, for the dead letter: 'fanfold queue peek' shows it

After --max-deliveries of the queue (see: fanfold queue create) a job becomes a dead
letter, and so does one that is rejected. While a command runs, the job stays its
own, however long that takes. But a worker whose machine dies leaves the job to
others, who may do it a second time. A command is ended if its worker is killed or
has lost the job. If the worker's output is closed, it ends with an error.

SIGTERM or Ctrl-C: running jobs finish, others go to other workers at once, and the
worker ends. A second one ends the running jobs too, which come again.`,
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
	flags.StringVarP(&f.command, "exec", "x", "", "`command` to run for each job")
	flags.IntVarP(&f.concurrency, "concurrency", "j", f.concurrency, "`number` of jobs at a time")
	flags.Var((*durationFlag)(&f.limit), "time-limit", "end a command that runs longer, which is a failure (default: no limit)")
	addChoice(cmd, f.onFailure, "on-failure", "", "what becomes of a job whose command fails")
	flags.Int64VarP(&f.count, "count", "n", 0, "end after this `number` of jobs")
	flags.BoolVarP(&f.exit, "exit", "e", false, "end when no job is ready, running, or due for a retry within 10s")
	flags.BoolVar(&f.prefix, "prefix", false, "write the job's topic, partition and offset before each line that its command writes")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "do not tell of each failure")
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
	case strings.TrimSpace(f.command) == "":
		return usagef("say what to run for each job: --exec 'COMMAND'")
	case f.concurrency < 1 || f.concurrency > maxConcurrency:
		return usagef("--concurrency must be from 1 to %d", maxConcurrency)
	case changed("time-limit") && f.limit < time.Millisecond:
		return usagef("--time-limit must be above 0")
	case changed("count") && f.count < 1:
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
	w := &worker{app: a, queue: q, flags: f, admin: c, killed: killed, began: time.Now(), stdout: jobOutput(a.stdout), stderr: jobOutput(a.stderr)}
	a.stderr = w.stderr // commands write there at the same time
	jobs, err := client.New(client.Config{Brokers: a.brokers, Name: "fanfold", Logger: slog.New(warnings{a}), Options: security.Options()})
	if err != nil {
		return err
	}
	defer jobs.Close()
	if w.guard, err = startGuard(); err != nil {
		return fmt.Errorf("arrange that commands end with their worker: %w", err)
	}
	defer w.guard.close()
	err = w.run(ctx, jobs)
	a.note(w.summary())
	return err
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
	if o, ok := out.(closableOutput); ok {
		out = o.Writer
	}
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

// prefixLines writes whole lines with a prefix. Without an end, a line is written once it is
// this long.
type prefixLines struct {
	out    io.Writer
	prefix string
	line   []byte
}

const maxPrefixedLine = 64 << 10

func (w *prefixLines) Write(p []byte) (int, error) {
	for _, c := range p {
		if c != '\n' {
			w.line = append(w.line, c)
		}
		if c == '\n' || len(w.line) >= maxPrefixedLine {
			w.flush()
		}
	}
	return len(p), nil
}

// flush writes what there is of a line. That nobody reads it does not fail the job.
func (w *prefixLines) flush() {
	_, _ = w.out.Write([]byte(w.prefix + string(w.line) + "\n"))
	w.line = w.line[:0]
}

func (w *prefixLines) close() {
	if len(w.line) > 0 {
		w.flush()
	}
}

// errNoCommand ends a worker whose command cannot be run: it would use up all jobs.
var errNoCommand = errors.New("the command cannot be run, so the worker ends before it uses up more jobs")

// errNoOutput ends a worker whose commands would all fail when they write.
var errNoOutput = errors.New("the worker's output is closed, so it ends before its commands fail for that")

// judge tells what becomes of a job, and why if its command has failed.
func (f *workFlags) judge(err error, timedOut, killed bool) verdict {
	failure := jobReleased
	if f.onFailure.value == "reject" {
		failure = jobRejected
	}
	code, ran := exitCode(err)
	switch {
	case err == nil:
		return verdict{fate: jobDone}
	case killed:
		return verdict{fate: jobReleased, why: "ended by the second signal"}
	case timedOut:
		return verdict{fate: failure, why: "ran for longer than --time-limit"}
	case !ran, code == exitNotFound, code == exitNotAllowed, code == exitTryLater:
		return verdict{fate: jobReleased, why: err.Error()}
	}
	return verdict{fate: failure, why: err.Error()}
}
