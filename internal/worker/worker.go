package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/heldjobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Config says what a worker does.
type Config struct {
	Queue           admin.Queue
	Command         string        // for /bin/sh; on Windows a command line without a shell
	Concurrency     int           // jobs at a time
	TimeLimit       time.Duration // of one command; 0: no limit
	RejectOnFailure bool          // reject a job whose command fails; false: nack it
	Count           int64         // end after so many jobs; 0: no limit
	ExitWhenEmpty   bool          // end when no job is ready, running, or soon tried again
	Prefix          bool          // write the job's name before each line of its command
	Quiet           bool          // do not report each failed job

	// Stdout and Stderr are where commands write, several at a time.
	Stdout, Stderr io.Writer
	// Note gets lines about the worker's state, and Warn the problems after which it goes on.
	// Both must be set, and are called from several goroutines.
	Note func(string)
	Warn func(error)
}

// errNoCommand ends a worker whose command cannot be run: it would use up all jobs.
var errNoCommand = errors.New("the command cannot be run, so the worker exits before more jobs fail")

// errNoOutput ends a worker whose commands would all fail when they write.
var errNoOutput = errors.New("the worker's output is closed, so it ends before its commands fail for that")

// Run takes jobs with the library's client, and asks c about the queue. When ctx ends, it takes no
// more and lets the running commands finish. When killed ends, it ends them too. Its last Note
// counts the jobs.
func Run(ctx, killed context.Context, cfg Config, jobs *client.Client, c *admin.Client) error {
	g, err := startGuard()
	if err != nil {
		return fmt.Errorf("arrange that commands end with their worker: %w", err)
	}
	defer g.close()
	w := &worker{Config: cfg, admin: c, shutdown: ctx, killed: killed, began: time.Now(), guard: g}
	err = w.run(ctx, jobs)
	w.Note(w.summary())
	return err
}

// worker runs a command for each job. The client library takes the jobs, extends their locks
// while the commands run, and gives back those for which none has begun.
type worker struct {
	Config
	admin    *admin.Client
	shutdown context.Context // ends with the first signal
	killed   context.Context // running commands are ended when it ends
	began    time.Time
	guard    *guard
	held     heldjobs.Probe

	taken, running atomic.Int64   // jobs
	unanswered     atomic.Int64   // acknowledgements
	answers        sync.WaitGroup // goroutines that wait for what the broker says to an acknowledgement
	noFiles, late  sync.Once      // warnings that are given only once
	mu             struct {
		sync.Mutex
		done, nacked, rejected, snoozed, cancelled, interrupted, lost int64
		retries                                                       map[jobPlace]bool // with ExitWhenEmpty: jobs that were nacked here
	}
}

// run takes jobs until ctx ends, there were enough, or the command cannot be run.
func (w *worker) run(ctx context.Context, c *client.Client) error {
	taking, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(ctx, func() {
		if n := w.running.Load(); n > 0 {
			w.Note(fmt.Sprintf("finishing %s; a second signal ends the commands too", units.Plural(n, "running job")))
		}
	})()
	var looking sync.WaitGroup
	if w.ExitWhenEmpty {
		w.mu.retries = map[jobPlace]bool{}
		looking.Go(func() { end(w.awaitEmpty(taking)) })
	}
	err := c.Subscribe(w.held.Context(taking), w.Queue.Topic, func(owned context.Context, job *client.Message) error {
		if v := w.take(taking, owned, job, end); v != nil {
			return w.acknowledge(job, *v)
		}
		job.GiveBack()
		return nil
	}, client.Options{Group: w.Queue.Group, Concurrency: w.Concurrency})
	cause := context.Cause(taking)
	end(nil)
	looking.Wait()
	w.answers.Wait()
	if err == nil && ctx.Err() == nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	return err
}

// take begins with a job, unless the worker is ending. owned ends if the job is lost or stopped.
// The result is that of do.
func (w *worker) take(taking, owned context.Context, job *client.Message, end context.CancelCauseFunc) *outcome {
	if w.outputClosed() {
		end(errNoOutput)
	}
	n := w.taken.Add(1)
	if taking.Err() != nil || w.Count > 0 && n > w.Count {
		return nil // it was on its way
	}
	w.running.Add(1)
	defer w.running.Add(-1)
	if n == w.Count {
		end(nil)
	}
	return w.do(owned, job, end)
}

// outputClosed reports whether nobody reads what commands write. They would fail for that, whatever
// their job is.
func (w *worker) outputClosed() bool {
	return slices.ContainsFunc([]io.Writer{w.Stdout, w.Stderr}, func(out io.Writer) bool {
		f, ok := out.(*os.File)
		return ok && readerGone(f)
	})
}

// do runs the command for a job, and returns what becomes of the job. nil means that the job was not tried.
func (w *worker) do(owned context.Context, job *client.Message, end context.CancelCauseFunc) *outcome {
	files, err := newJobFiles()
	if err != nil {
		w.noFiles.Do(func() { w.Warn(err) })
	}
	ctx, cancel := context.WithTimeout(w.killed, cmp.Or(w.TimeLimit, math.MaxInt64))
	defer context.AfterFunc(owned, cancel)()
	var lastErrors tail
	stdout, stderr, close := w.output(job, &lastErrors)
	announced := files.announceShutdown(w.shutdown)
	err = runJob(ctx, w.guard, w.Command, job, append(jobVariables(job, w.Queue.Group), files.variables()...), stdout, stderr)
	close()
	ended := ctx.Err() // before it was done
	cancel()
	announced()
	v := w.outcomeOf(err, errors.Is(ended, context.DeadlineExceeded), ended != nil && w.killed.Err() != nil)
	wrote := files.take()
	switch code, ran := exitCode(err); {
	case err == nil || ended != nil || ran && w.shutdown.Err() != nil:
	case w.outputClosed():
		end(errNoOutput)
		return nil
	case !ran:
		end(fmt.Errorf("%w: %s", errNoCommand, v.why))
		return nil
	case code == exitNotFound || code == exitNotAllowed:
		end(fmt.Errorf("%w: %s", errNoCommand, v.why))
	}
	if v.action == jobDone && wrote.snooze == 0 && !wrote.unclear && (wrote.delay > 0 || wrote.err != nil) {
		w.late.Do(func() {
			w.Warn(fmt.Errorf("%s: exit status 0: the job is done, and the delay in %s is ignored; exit with 75 to retry the job (this warning is shown once)", jobName(job), delayFile))
		})
	}
	if v.action == jobDone && wrote.result != nil {
		job.SetResult(wrote.result)
	}
	v.add(wrote)
	if ended == nil || v.action == jobInterrupted {
		v.snooze(wrote)
	}
	v.stop(context.Cause(owned))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		v.exit = exit.Error()
	}
	v.stderr = lastErrors.String()
	exitedWithFailure := err != nil && ended == nil && owned.Err() == nil && v.delay == 0
	v.mayBeShutdown = exitedWithFailure || v.action == jobInterrupted
	return &v
}

// acknowledge tells the broker what becomes of a job, and returns the result for the library's handler.
//
// A supervisor such as systemd signals all processes of a service, so a command can fail because of the signal that asks
// its worker to finish. The library therefore decides whether such a job is interrupted instead.
func (w *worker) acknowledge(job *client.Message, v outcome) error {
	w.unanswered.Add(1)
	decided := func(interrupted bool) {
		final := v
		if interrupted {
			final.interrupt()
		}
		w.answers.Go(func() {
			defer w.unanswered.Add(-1)
			w.record(job, final, job.Wait(context.Background()))
		})
	}
	switch {
	case v.mayBeShutdown:
		return commandFailure{error: v.asError(), shutdown: w.shutdown.Done(), decided: decided}
	case v.action == jobDone:
		job.Ack()
	case v.action == jobSnoozed:
		job.Snooze(v.delay)
	default:
		job.Fail(v.asError())
	}
	decided(false)
	return nil
}

// exitCode is that of a command, or tells that it has not run.
func exitCode(err error) (code int, ran bool) {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode(), true
	}
	return 0, err == nil
}

// output is where a job's command writes, and what ends that. Only with a prefix does the output pass through the
// worker, and is the standard error copied to lastErrors. Otherwise a pipe would take the command's terminal away,
// reorder its two outputs, and break when the command leaves a process behind.
func (w *worker) output(job *client.Message, lastErrors *tail) (stdout, stderr io.Writer, close func()) {
	if !w.Prefix {
		return w.Stdout, w.Stderr, func() {}
	}
	name := jobName(job) + " | "
	out, errors := &prefixLines{out: w.Stdout, prefix: name}, &prefixLines{out: w.Stderr, prefix: name}
	return out, io.MultiWriter(errors, lastErrors), func() { out.close(); errors.close() }
}

func jobName(job *client.Message) string {
	return fmt.Sprintf("%s:%d:%d", job.Topic, job.Partition, job.Offset)
}

// record counts a job once the broker has said whether its acknowledgement counts.
func (w *worker) record(job *client.Message, v outcome, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if errors.Is(err, errors.ErrUnsupported) {
		v.action, v.why = jobNacked, "the brokers cannot snooze (Fanfold 0.5 or later is required)"
		err = nil
	} else if errors.Is(err, client.ErrCancelled) || errors.Is(err, client.ErrRanTooLong) {
		v.stop(err)
		err = nil
	}
	switch {
	case v.action == jobCancelled: // it does not come again, whether the broker has got the answer or not
		w.mu.cancelled++
	case err != nil:
		w.mu.lost++
		w.Warn(fmt.Errorf("%s: not acknowledged: this worker no longer holds it, because its visibility timeout expired or the connection closed; it will be redelivered", jobName(job)))
		return
	case v.action == jobDone:
		w.mu.done++
		return
	case v.action == jobSnoozed:
		w.mu.snoozed++
		return
	case v.action == jobInterrupted:
		w.mu.interrupted++
	case v.action == jobRejected:
		w.mu.rejected++
	default:
		w.mu.nacked++
		if w.ExitWhenEmpty {
			w.mu.retries[jobPlace{job.Partition, job.Offset}] = true
		}
	}
	if !w.Quiet {
		w.Warn(fmt.Errorf("%s: %s after delivery %d", jobName(job), v.text(), job.Deliveries()))
	}
}

// summary counts the jobs.
func (w *worker) summary() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	parts := []string{units.FormatCount(w.mu.done) + " done"}
	for _, p := range []struct {
		n    int64
		what string
	}{
		{w.mu.nacked, "nacked"}, {w.mu.rejected, "rejected"}, {w.mu.snoozed, "snoozed"}, {w.mu.cancelled, "cancelled"},
		{w.mu.interrupted, "interrupted"}, {w.mu.lost, "not acknowledged"},
	} {
		if p.n > 0 {
			parts = append(parts, units.FormatCount(p.n)+" "+p.what)
		}
	}
	total := w.mu.done + w.mu.nacked + w.mu.rejected + w.mu.snoozed + w.mu.cancelled + w.mu.interrupted + w.mu.lost
	return fmt.Sprintf("%s in %s: %s", units.Plural(total, "job"), units.FormatElapsed(time.Since(w.began)), strings.Join(parts, ", "))
}
