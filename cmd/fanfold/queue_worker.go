package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	"github.com/fanfold/fanfold/internal/text/units"
)

// worker runs a command for each job. The client library takes the jobs, extends their locks
// while the commands run, and gives back those for which none has begun.
type worker struct {
	app            *app
	queue          admin.Queue
	flags          *workFlags
	admin          *admin.Client
	killed         context.Context // its end is that of running commands
	stdout, stderr io.Writer
	began          time.Time
	guard          *guard

	taken, running atomic.Int64   // jobs
	unanswered     atomic.Int64   // acknowledgements
	answers        sync.WaitGroup // goroutines that wait for what the broker says to an acknowledgement
	noFiles, late  sync.Once      // what is told once
	mu             struct {
		sync.Mutex
		done, released, rejected, lost int64
		retries                        map[jobPlace]bool // with --exit: jobs that were released here
	}
}

// run takes jobs until ctx ends, there were enough, or the command cannot be run.
func (w *worker) run(ctx context.Context, c *client.Client) error {
	taking, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(ctx, func() {
		if n := w.running.Load(); n > 0 {
			w.app.note(fmt.Sprintf("finishing %s; a second signal ends the commands too", units.Plural(n, "running job")))
		}
	})()
	var looking sync.WaitGroup
	if w.flags.exit {
		w.mu.retries = map[jobPlace]bool{}
		looking.Go(func() { end(w.awaitEmpty(taking)) })
	}
	err := c.Subscribe(taking, w.queue.Topic, func(owned context.Context, job *client.Message) error {
		w.take(taking, owned, job, end)
		return nil
	}, client.Options{Group: w.queue.Group, Concurrency: w.flags.concurrency})
	cause := context.Cause(taking)
	end(nil)
	looking.Wait()
	w.answers.Wait()
	if err == nil && ctx.Err() == nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	return err
}

// take begins with a job, unless the worker is ending. owned ends if the job is lost.
func (w *worker) take(taking, owned context.Context, job *client.Message, end context.CancelCauseFunc) {
	if w.outputClosed() {
		end(errNoOutput)
	}
	n := w.taken.Add(1)
	if taking.Err() != nil || w.flags.count > 0 && n > w.flags.count {
		job.GiveBack() // it was on its way
		return
	}
	w.running.Add(1)
	defer w.running.Add(-1)
	if n == w.flags.count {
		end(nil)
	}
	w.do(owned, job, end)
}

// outputClosed reports whether nobody reads what commands write. They would fail for that, whatever
// their job is.
func (w *worker) outputClosed() bool {
	return slices.ContainsFunc([]io.Writer{w.stdout, w.stderr}, func(out io.Writer) bool {
		f, ok := out.(*os.File)
		return ok && readerGone(f)
	})
}

// do runs the command for a job, and says what becomes of the job.
func (w *worker) do(owned context.Context, job *client.Message, end context.CancelCauseFunc) {
	files, err := newJobFiles()
	if err != nil {
		w.noFiles.Do(func() { w.app.complain(err) })
	}
	ctx, cancel := context.WithTimeout(w.killed, cmp.Or(w.flags.limit, math.MaxInt64))
	defer context.AfterFunc(owned, cancel)()
	stdout, stderr, close := w.output(job)
	err = runJob(ctx, w.guard, w.flags.command, job, append(jobVariables(job, w.queue.Group), files.variables()...), stdout, stderr)
	close()
	ended := ctx.Err() // before it was done
	cancel()
	v := w.flags.judge(err, errors.Is(ended, context.DeadlineExceeded), w.killed.Err() != nil)
	says := files.take()
	switch code, ran := exitCode(err); {
	case err == nil || ended != nil:
	case w.outputClosed():
		end(errNoOutput)
		job.GiveBack()
		return
	case !ran:
		end(fmt.Errorf("%w: %s", errNoCommand, v.why))
		job.GiveBack()
		return
	case code == exitNotFound || code == exitNotAllowed:
		end(fmt.Errorf("%w: %s", errNoCommand, v.why))
	}
	if v.fate == jobDone && (says.delay > 0 || says.err != nil) {
		w.late.Do(func() {
			w.app.complain(fmt.Errorf("%s: exit status 0: the job is done, and the delay in %s does not count; end with 75 to have the job again (this is told once)", jobName(job), delayFile))
		})
	}
	if w.killed.Err() == nil {
		v.heed(says)
	}
	w.conclude(job, v)
}

// conclude tells the broker what becomes of a job.
func (w *worker) conclude(job *client.Message, v verdict) {
	switch v.fate {
	case jobDone:
		job.Ack()
	case jobRejected:
		job.Reject(cmp.Or(v.reason, v.why))
	default:
		job.Release(v.delay, cmp.Or(v.reason, v.why))
	}
	w.unanswered.Add(1)
	w.answers.Go(func() {
		defer w.unanswered.Add(-1)
		w.acknowledged(job, v, job.Wait(context.Background()))
	})
}

// exitCode is that of a command, or tells that it has not run.
func exitCode(err error) (code int, ran bool) {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode(), true
	}
	return 0, err == nil
}

// output is where a job's command writes, and what ends that.
func (w *worker) output(job *client.Message) (stdout, stderr io.Writer, close func()) {
	if !w.flags.prefix {
		return w.stdout, w.stderr, func() {}
	}
	name := jobName(job) + " | "
	out, errors := &prefixLines{out: w.stdout, prefix: name}, &prefixLines{out: w.stderr, prefix: name}
	return out, errors, func() { out.close(); errors.close() }
}

func jobName(job *client.Message) string {
	return fmt.Sprintf("%s:%d:%d", job.Topic, job.Partition, job.Offset)
}

// acknowledged counts a job once the broker has said whether its acknowledgement counts.
func (w *worker) acknowledged(job *client.Message, v verdict, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err != nil:
		w.mu.lost++
		w.app.complain(fmt.Errorf("%s: not acknowledged: it is no longer this worker's, because its lock ran out or the connection closed; it comes again", jobName(job)))
		return
	case v.fate == jobDone:
		w.mu.done++
		return
	case v.fate == jobRejected:
		w.mu.rejected++
	default:
		w.mu.released++
		if w.flags.exit {
			w.mu.retries[jobPlace{job.Partition, job.Offset}] = true
		}
	}
	if !w.flags.quiet {
		w.app.complain(fmt.Errorf("%s: %s after delivery %d", jobName(job), v.text(), job.Deliveries()))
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
	}{{w.mu.released, "released"}, {w.mu.rejected, "rejected"}, {w.mu.lost, "not acknowledged"}} {
		if p.n > 0 {
			parts = append(parts, units.FormatCount(p.n)+" "+p.what)
		}
	}
	total := w.mu.done + w.mu.released + w.mu.rejected + w.mu.lost
	return fmt.Sprintf("%s in %s: %s", units.Plural(total, "job"), units.FormatElapsed(time.Since(w.began)), strings.Join(parts, ", "))
}

// warnings passes on what the client library has to say, a line each.
type warnings struct{ app *app }

func (warnings) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }

func (w warnings) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		text += ", " + a.Key + " " + a.Value.String()
		return true
	})
	w.app.complain(errors.New(text))
	return nil
}

func (w warnings) WithAttrs([]slog.Attr) slog.Handler { return w }
func (w warnings) WithGroup(string) slog.Handler      { return w }
