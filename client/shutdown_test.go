//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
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
		{"error during the grace period", func(context.Context) error { return errFull }, "failed"},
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
