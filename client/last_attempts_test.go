//go:build ci

package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
)

// subscribeByReceiver runs a handler in a loop over a Receiver.
func subscribeByReceiver(c *client.Client, ctx context.Context, queue string, handler client.Handler, o client.Options) error {
	r, err := c.Receive(ctx, queue, o)
	if err != nil {
		return err
	}
	for m, err := r.Next(ctx); err == nil; m, err = r.Next(ctx) {
		if handler(ctx, m) == nil {
			m.Ack()
		}
	}
	return r.Close(context.WithoutCancel(ctx))
}

// failAll uses up attempts of all jobs of the queue "jobs", and returns when they are ready again.
func failAll(t *testing.T, c *client.Client, jobs, attempts int) {
	t.Helper()
	for range attempts {
		r, err := c.Receive(t.Context(), "jobs", client.Options{Concurrency: jobs})
		must(t, err)
		for range jobs {
			_, err := r.Next(t.Context())
			must(t, err)
		}
		must(t, r.Close(t.Context()))
	}
}

// The handlers are fast until they all block. A crash would then count against each job that the worker has locked.
func TestLastAttemptsAreNotPrefetched(t *testing.T) {
	t.Parallel()
	const jobs, fast = 400, 200
	single := (*client.Client).Subscribe
	for _, test := range []struct {
		name             string
		subscribe        subscribeFunc
		concurrency      int
		limit, failures  int
		lowered, fetches bool // the limit falls to 1 while the worker runs; the worker should prefetch
	}{
		{name: "one delivery", subscribe: single, concurrency: 4, limit: 1},
		{name: "second of two deliveries", subscribe: single, concurrency: 4, limit: 2, failures: 1},
		{name: "limit is lowered", subscribe: single, concurrency: 4, limit: 5, lowered: true},
		{name: "receiver", subscribe: subscribeByReceiver, concurrency: 1, limit: 3, failures: 2},
		{name: "receiver with attempts left", subscribe: subscribeByReceiver, concurrency: 1, limit: 3, fetches: true},
		{name: "losses are forgiven", subscribe: single, concurrency: 4, limit: 3, failures: 2, fetches: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				_, c := startCluster(t, "jobs", 1)
				must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: test.limit}))
				publish(t, c, "jobs", numbered(jobs)...)
				failAll(t, c, jobs, test.failures)
				var started atomic.Int32
				defer work(t, func(ctx context.Context) error {
					return test.subscribe(c, ctx, "jobs", func(context.Context, *client.Message) error {
						wait.For(ctx, 10*time.Millisecond)
						if n := started.Add(1); n > fast {
							<-ctx.Done()
						} else if n == fast/2 && test.lowered {
							must(t, c.CreateQueue(ctx, "jobs", client.QueueOptions{MaxDeliveries: 1}))
						}
						return nil
					}, client.Options{Concurrency: test.concurrency})
				})()
				eventually(t, "all handlers block", func() bool { return int(started.Load()) == fast+test.concurrency })
				wait.For(t.Context(), 50*time.Millisecond)
				depth, err := c.Depth(t.Context(), "jobs", "")
				must(t, err)
				if prefetched := int(depth.Locked) - test.concurrency; prefetched > 0 != test.fetches {
					t.Errorf("%d jobs are prefetched", prefetched)
				}
			})
		})
	}
}

// The batch that runs has room for more jobs, but they could not join it any more.
func TestLastAttemptsDoNotWaitBehindABatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: 1}))
		publish(t, c, "jobs", "first")
		seen := newTally()
		proceed := make(chan struct{})
		defer work(t, func(ctx context.Context) error {
			return subscribeInBatches(c, ctx, "jobs", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				<-proceed
				return nil
			}, client.Options{})
		})()
		seen.await(t, 1)
		publish(t, c, "jobs", numbered(250)...)
		wait.For(t.Context(), 50*time.Millisecond)
		if depth, err := c.Depth(t.Context(), "jobs", ""); err != nil || depth.Locked != 1 {
			t.Errorf("the queue has %+v, %v", depth, err)
		}
		close(proceed)
		seen.await(t, 251)
	})
}
