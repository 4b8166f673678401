//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestExtendedMessageLearnsOfItsCancellation(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs"})
		must(t, err)
		extended, cause := make(chan error, 1), make(chan error, 1)
		stop := work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
				extended <- m.Extend(ctx, time.Hour)
				wait.For(ctx, time.Minute)
				cause <- context.Cause(ctx)
				return nil
			}, client.Options{})
		})
		defer stop()
		must(t, <-extended)
		_, err = c.Jobs("").CancelRunning(t.Context(), name)
		must(t, err)
		if err := <-cause; !errors.Is(err, client.ErrCancelled) || !errors.Is(err, client.ErrLost) {
			t.Errorf("the cause is %v", err)
		}
	})
}

func TestOneMessageThatHangsLeavesHandlersForTheOthers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxRunningTime: time.Second, Visibility: 2 * time.Second, MaxDeliveries: 5}))
		publish(t, c, "jobs", "hangs")
		hangs, seen := make(chan struct{}), newTally()
		stop := work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
				if seen.add(m); string(m.Value) == "hangs" {
					<-hangs
				}
				return nil
			}, client.Options{Concurrency: 4, Backoff: func(int) time.Duration { return time.Second }})
		})
		defer stop()
		defer close(hangs)
		wait.For(t.Context(), 40*time.Second)
		publish(t, c, "jobs", "good")
		wait.For(t.Context(), time.Second)
		depth, err := c.Depth(t.Context(), "jobs", "")
		must(t, err)
		seen.mu.Lock()
		defer seen.mu.Unlock()
		if seen.count["hangs"] != 2 || seen.count["good"] != 1 || depth != (client.Depth{}) {
			t.Errorf("the handlers have got %v, and %+v is left", seen.count, depth)
		}
	})
}

// oneSecondBackoff replaces the default, which holds a mutex during a request. Waiting for a mutex stops virtual time.
func oneSecondBackoff(int) time.Duration { return time.Second }

func TestMessagesOfAHangingBatchAreRetriedAlone(t *testing.T) {
	// With two handlers, the batch already has half of them. With three, the last one must stay free.
	for _, concurrency := range []int{2, 3} {
		t.Run(fmt.Sprint("concurrency=", concurrency), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				_, c := startCluster(t, "jobs", 1)
				must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxRunningTime: time.Second, Visibility: 2 * time.Second, MaxDeliveries: 5}))
				publish(t, c, "jobs", "a", "b", "c")
				hangs := make(chan struct{})
				seen := newTally()
				var calls atomic.Int32
				stop := work(t, func(ctx context.Context) error {
					return c.SubscribeBatch(ctx, "jobs", func(_ context.Context, batch []*client.Message) client.Failed {
						for _, m := range batch {
							seen.add(m)
						}
						// The bad message is the one that is retried last, whatever the order of the retries.
						if n := calls.Add(1); n == 1 || n >= 4 {
							<-hangs
						}
						return nil
					}, client.Options{Concurrency: concurrency, BatchSize: 3, BatchWait: time.Second, Backoff: oneSecondBackoff})
				})
				defer stop()
				defer close(hangs)
				wait.For(t.Context(), time.Minute)
				seen.mu.Lock()
				defer seen.mu.Unlock()
				if calls.Load() != 4 || !maps.Equal(seen.count, map[string]int{"a": 2, "b": 2, "c": 2}) {
					t.Errorf("%d calls got %v, want each message once in the batch and once alone", calls.Load(), seen.count)
				}
			})
		})
	}
}

func TestBatchWorkerHoldsNoMessagesWhileAllHandlersHang(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxRunningTime: time.Second, Visibility: 2 * time.Second, MaxDeliveries: 5}))
		publish(t, c, "jobs", "a", "b", "c")
		hangs := make(chan struct{})
		stop := work(t, func(ctx context.Context) error {
			return c.SubscribeBatch(ctx, "jobs", func(context.Context, []*client.Message) client.Failed {
				<-hangs
				return nil
			}, client.Options{Concurrency: 2, Backoff: oneSecondBackoff})
		})
		defer stop()
		wait.For(t.Context(), time.Minute)
		depth, err := c.Depth(t.Context(), "jobs", "")
		close(hangs)
		must(t, err)
		if depth.Ready != 3 {
			t.Errorf("while the handlers hang, the queue has %+v, want 3 ready messages", depth)
		}
		wait.For(t.Context(), 5*time.Second)
		depth, err = c.Depth(t.Context(), "jobs", "")
		must(t, err)
		if depth != (client.Depth{}) {
			t.Errorf("after the handlers have returned, %+v is left", depth)
		}
	})
}

func TestSubscribeEndsWithoutAnAbandonedHandler(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxRunningTime: time.Second, Visibility: 5 * time.Second}))
		publish(t, c, "jobs", "hangs")
		hangs := make(chan struct{})
		defer close(hangs)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			ended <- c.Subscribe(ctx, "jobs", func(context.Context, *client.Message) error {
				<-hangs
				return nil
			}, client.Options{Grace: time.Second})
		}()
		select {
		case err := <-ended:
			must(t, err)
		case <-time.After(time.Minute):
			t.Error("Subscribe still waits")
		}
	})
}
