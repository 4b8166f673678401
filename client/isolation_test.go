//go:build ci

package client_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// crashableClient returns a client, and a function that closes its connections for good, as a crash would.
func crashableClient(t *testing.T, cluster *simtest.Cluster) (c *client.Client, crash func()) {
	t.Helper()
	alive, crash := context.WithCancel(context.Background())
	dial := cluster.ClientHost(3).Dialer()
	c, _ = loggingClient(t, cluster.Addresses(), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if alive.Err() != nil {
			return nil, &net.OpError{Op: "dial", Err: errors.New("the process has crashed")}
		}
		conn, err := dial(ctx, network, address)
		if err == nil {
			context.AfterFunc(alive, func() { _ = conn.Close() })
		}
		return conn, err
	}))
	t.Cleanup(func() {
		must(t, c.Close())
		crash()
	})
	return c, crash
}

// publishSuspect publishes a job to the queue "jobs", and loses two workers that have it.
func publishSuspect(t *testing.T, cluster *simtest.Cluster, c *client.Client) (name string) {
	t.Helper()
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: 3, MaxRunningTime: 2 * time.Second}))
	name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs", Value: []byte("suspect")})
	must(t, err)
	for range 2 {
		worker, crash := crashableClient(t, cluster)
		ctx, stop := context.WithCancel(t.Context())
		must(t, worker.Subscribe(ctx, "jobs", func(context.Context, *client.Message) error {
			crash()
			wait.For(t.Context(), time.Second)
			stop()
			return nil
		}, client.Options{}))
		stop()
	}
	return name
}

// outcomesOf lists how the attempts of a job have ended. Those that do not count are in parentheses.
func outcomesOf(t *testing.T, c *client.Client, name string) string {
	t.Helper()
	job, err := c.Jobs("").Get(t.Context(), name)
	must(t, err)
	if job.History == nil {
		return ""
	}
	var words []string
	for _, a := range job.History.Attempts {
		if a.Counted {
			words = append(words, a.Outcome)
		} else {
			words = append(words, "("+a.Outcome+")")
		}
	}
	return strings.Join(words, " ")
}

// The other subscription belongs to another client, prefetches, and reads from three brokers.
func TestSuspectRunsAloneInItsProcess(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "others", 3)
		publishSuspect(t, cluster, c)
		const others = 2000
		for i, value := range numbered(others / 100) {
			var batch []client.Message
			for _, n := range numbered(100) {
				batch = append(batch, client.Message{Topic: "others", Key: []byte{byte(i)}, Value: []byte(value + "/" + n)})
			}
			must(t, errors.Join(c.PublishBatch(t.Context(), batch)...))
		}
		var running atomic.Int32
		seen := newTally()
		defer work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "others", func(ctx context.Context, m *client.Message) error {
				running.Add(1)
				defer running.Add(-1)
				if m.Deliveries() != 1 {
					t.Errorf("%s has had %d deliveries", m.Value, m.Deliveries())
				}
				wait.For(ctx, 20*time.Millisecond)
				seen.add(m)
				return nil
			}, client.Options{Concurrency: 4})
		})()
		seen.await(t, 100)

		second, _ := crashableClient(t, cluster)
		second.ShareProcess(c)
		ran := make(chan struct{})
		defer work(t, func(ctx context.Context) error {
			return second.SubscribeBatch(ctx, "jobs", func(ctx context.Context, batch []*client.Message) client.Failed {
				defer close(ran)
				if m := batch[0]; m.Attempt() != 1 || m.Deliveries() != 3 {
					t.Errorf("attempt %d, delivery %d", m.Attempt(), m.Deliveries())
				}
				for range 100 {
					if n := running.Load(); n > 0 {
						t.Errorf("%d handlers run beside the suspect", n)
						return nil
					}
					wait.For(ctx, 10*time.Millisecond)
				}
				if depth, err := c.Depth(ctx, "others", ""); err != nil || depth.Locked != 0 || depth.Ready == 0 {
					t.Errorf("the other queue has %+v, %v", depth, err)
				}
				return nil
			}, client.Options{})
		})()
		<-ran
		seen.await(t, others)
		if n := seen.repeated(); n > 0 {
			t.Errorf("%d jobs have run twice", n)
		}
	})
}

// The wait is longer than the maximum running time. It ends with a shutdown, and then because the
// other handler ignores its timeout.
func TestSuspectWaitsForOtherHandlers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "others", 1)
		name := publishSuspect(t, cluster, c)
		publish(t, c, "others", "slow")
		started, hangs := make(chan struct{}), make(chan struct{})
		start := sync.OnceFunc(func() { close(started) })
		defer work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "others", func(context.Context, *client.Message) error {
				start()
				<-hangs
				return nil
			}, client.Options{Timeout: 9 * time.Second})
		})()
		defer close(hangs)
		<-started

		var ran atomic.Bool
		subscribe := func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
				ran.Store(true)
				return ctx.Err()
			}, client.Options{})
		}
		stop := work(t, subscribe)
		wait.For(t.Context(), 8*time.Second)
		stop()
		if got := outcomesOf(t, c, name); ran.Load() || got != "(worker_lost) (worker_lost)" {
			t.Errorf("ran: %v; the history is %s", ran.Load(), got)
		}
		defer work(t, subscribe)()
		eventually(t, "the suspect is finished", func() bool { return wait.For(t.Context(), time.Second) && outcomesOf(t, c, name) == "" })
	})
}

func TestLostReceiverCounts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		name, err := c.PublishJob(t.Context(), client.Message{Topic: "jobs"})
		must(t, err)
		worker, crash := crashableClient(t, cluster)
		jobs, err := worker.Receive(t.Context(), "jobs", client.Options{})
		must(t, err)
		_, err = jobs.Next(t.Context())
		must(t, err)
		crash()
		synctest.Wait() // until the connections are closed
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_ = jobs.Close(ctx) // no broker answers
		if got := outcomesOf(t, c, name); got != "worker_lost" {
			t.Errorf("the history is %s", got)
		}
	})
}

// The other handler hangs, so the suspect can never run alone. It must neither wait for ever, nor stop the process.
func TestSuspectStartsBesideAHandlerThatHangs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "others", 1)
		name := publishSuspect(t, cluster, c)
		publish(t, c, "others", "hangs")
		seen := newTally()
		hangs := make(chan struct{})
		defer work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "others", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				if string(m.Value) == "hangs" {
					<-hangs
				}
				return nil
			}, client.Options{Concurrency: 2})
		})()
		defer close(hangs)
		seen.await(t, 1)

		second, crash := crashableClient(t, cluster)
		second.ShareProcess(c)
		began := time.Now()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		must(t, second.Subscribe(ctx, "jobs", func(context.Context, *client.Message) error {
			defer stop()
			if waited := time.Since(began); waited < 10*time.Second || waited > 15*time.Second {
				t.Errorf("the suspect has waited for %v", waited)
			}
			publish(t, c, "others", "next")
			seen.await(t, 2)
			crash()
			wait.For(t.Context(), time.Second)
			return nil
		}, client.Options{}))
		if got := outcomesOf(t, c, name); got != "(worker_lost) (worker_lost) (worker_lost)" {
			t.Errorf("the history is %s", got)
		}
	})
}
