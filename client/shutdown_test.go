//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestOutcomesOfAShutdown(t *testing.T) {
	t.Parallel()
	errFull := errors.New("the disk is full")
	afterGrace := func(result error) func(context.Context) error {
		return func(ctx context.Context) error {
			<-ctx.Done()
			if cause := context.Cause(ctx); !errors.Is(cause, client.ErrShutdown) || !errors.Is(cause, context.Canceled) {
				return client.Reject(cause)
			}
			return result
		}
	}
	for _, test := range []struct {
		name    string
		handler func(context.Context) error
		want    string
	}{
		{"error during the grace period", func(context.Context) error { return errFull }, "(interrupted)"},
		{"panic during the grace period", func(context.Context) error { panic(errFull) }, "(interrupted)"},
		{"retry during the grace period", func(context.Context) error { return client.RetryAfter(time.Hour, context.Canceled) }, "failed"},
		{"snooze during the grace period", func(context.Context) error { return client.Snooze(time.Hour) }, "(snoozed)"},
		{"reject during the grace period", func(context.Context) error { return client.Reject(errFull) }, "rejected"},
		{"cancellation during the grace period", func(context.Context) error { return fmt.Errorf("export: %w", context.Canceled) }, "(interrupted)"},
		{"error", afterGrace(errFull), "(interrupted)"},
		{"retry", afterGrace(client.RetryAfter(time.Hour, errFull)), "(interrupted)"},
		{"snooze", afterGrace(client.Snooze(time.Hour)), "(snoozed)"},
		{"reject", afterGrace(client.Reject(errFull)), "rejected"},
		{"success", afterGrace(nil), ""},
		{"panic", func(ctx context.Context) error { panic(afterGrace(errFull)(ctx)) }, "(interrupted)"},
		{"success long after the grace period", func(ctx context.Context) error {
			wait.For(context.WithoutCancel(ctx), 10*time.Second)
			return nil
		}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				_, c := startCluster(t, "jobs", 1)
				name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs"})
				must(t, err)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				returned := make(chan struct{})
				must(t, c.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
					defer close(returned)
					stop()
					<-client.ShuttingDown(ctx)
					return test.handler(ctx)
				}, client.Options{Grace: time.Second}))
				<-returned
				if got := outcomesOf(t, c, name); got != test.want {
					t.Errorf("the history is %q, want %q", got, test.want)
				}
			})
		})
	}
}

// subscribeFunc is Subscribe, or SubscribeBatch with a handler for each message of a batch.
type subscribeFunc func(c *client.Client, ctx context.Context, queue string, handler client.Handler, o client.Options) error

func subscribeInBatches(c *client.Client, ctx context.Context, queue string, handler client.Handler, o client.Options) error {
	return c.SubscribeBatch(ctx, queue, func(ctx context.Context, batch []*client.Message) client.Failed {
		failed := client.Failed{}
		for _, m := range batch {
			if err := handler(ctx, m); err != nil {
				failed[m] = err
			}
		}
		return failed
	}, o)
}

func TestFailureJustBeforeAShutdown(t *testing.T) {
	t.Parallel()
	errMissing := &fs.PathError{Op: "open", Path: "a", Err: fs.ErrNotExist}
	plain := func(context.Context, *client.Message) error { return errors.New("the pool is broken") }
	typed := func(context.Context, *client.Message) error { return errMissing }
	panics := func(context.Context, *client.Message) error { panic("no pool") }
	retries := func(context.Context, *client.Message) error { return client.RetryAfter(time.Hour, errMissing) }
	timesOut := func(ctx context.Context, _ *client.Message) error {
		<-ctx.Done()
		return ctx.Err()
	}
	single := (*client.Client).Subscribe
	for _, test := range []struct {
		name      string
		subscribe subscribeFunc
		handler   client.Handler
		before    time.Duration
		want      string
	}{
		{"plain", single, plain, 240 * time.Millisecond, "(interrupted)  the pool is broken"},
		{"too early", single, plain, 260 * time.Millisecond, "failed  the pool is broken"},
		{"idempotent", single, client.Idempotent(client.NewMemoryStore(1), typed), time.Millisecond, "(interrupted) *fs.PathError " + errMissing.Error()},
		{"panic", single, panics, time.Millisecond, "(interrupted) panic no pool with a stack"},
		{"batch", subscribeInBatches, typed, time.Millisecond, "(interrupted) *fs.PathError " + errMissing.Error()},
		{"panic of a batch", subscribeInBatches, panics, time.Millisecond, "(interrupted) panic no pool with a stack"},
		{"retry", single, retries, time.Millisecond, "failed *fs.PathError " + errMissing.Error()},
		{"timeout", single, timesOut, time.Millisecond, "failed context.deadlineExceededError context deadline exceeded"},
	} {
		t.Run(test.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				_, c := startCluster(t, "jobs", 1)
				name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs"})
				must(t, err)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				must(t, test.subscribe(c, ctx, "jobs", func(ctx context.Context, m *client.Message) error {
					defer time.AfterFunc(test.before, stop)
					return test.handler(ctx, m)
				}, client.Options{Timeout: time.Second, Backoff: func(int) time.Duration { return time.Hour }}))
				job, err := c.Jobs("").Get(t.Context(), name)
				must(t, err)
				e := job.History.Attempts[0].Error
				got := outcomesOf(t, c, name) + " " + e.Type + " " + e.Message
				if strings.Contains(e.Stack, "shutdown_test.go") {
					got += " with a stack"
				}
				if got != test.want {
					t.Errorf("the history is %q, want %q", got, test.want)
				}
			})
		})
	}
}

// If each failure kept its handler while it waits for a shutdown, these would take 25 seconds.
func TestFailuresHoldNoHandler(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		const jobs = 100
		publish(t, c, "jobs", numbered(jobs)...)
		seen := newTally()
		stop := work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				return context.Canceled
			}, client.Options{Backoff: func(int) time.Duration { return time.Hour }})
		})
		defer stop()
		seen.await(t, 1)
		began := time.Now()
		seen.await(t, jobs)
		if took := time.Since(began); took > time.Second {
			t.Errorf("%d failures have taken %v", jobs, took)
		}
		eventually(t, "all failures count", func() bool {
			depth, err := c.Depth(t.Context(), "jobs", "")
			return err == nil && depth.Delayed == jobs
		})
	})
}

// The queue has no maximum running time, so only the library can end these attempts.
func TestHandlerThatIgnoresItsTimeoutEndsInADeadLetter(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: 3}))
		name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs", Value: []byte("hangs")})
		must(t, err)
		hangs := make(chan struct{})
		seen := newTally()
		defer work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				if string(m.Value) == "hangs" {
					<-hangs
				}
				return nil
			}, client.Options{Concurrency: 2, Timeout: time.Second})
		})()
		defer close(hangs)
		eventually(t, "the job is dead", func() bool {
			wait.For(t.Context(), time.Second)
			job, err := c.Jobs("").Get(t.Context(), name)
			return err == nil && job.State == "dead"
		})
		if got := outcomesOf(t, c, name); got != "failed failed failed" {
			t.Errorf("the history is %s", got)
		}
		publish(t, c, "jobs", "good")
		seen.await(t, 2)
	})
}
