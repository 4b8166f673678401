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
	"github.com/fanfold/fanfold/internal/testing/longtest"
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

// runUntilCrash runs a worker on the queue "jobs" until its handler calls crash. The context of the handler then ends.
func runUntilCrash(t *testing.T, cluster *simtest.Cluster, concurrency int, handler func(alive context.Context, m *client.Message, crash func())) {
	t.Helper()
	worker, disconnect := crashableClient(t, cluster)
	alive, stop := context.WithTimeout(t.Context(), time.Hour)
	defer stop()
	crash := sync.OnceFunc(func() {
		disconnect()
		time.AfterFunc(time.Millisecond, stop) // after the connections have closed
	})
	must(t, worker.Subscribe(alive, "jobs", func(_ context.Context, m *client.Message) error {
		handler(alive, m, crash)
		return nil
	}, client.Options{Concurrency: concurrency}))
}

// publishSuspects publishes jobs to the queue "jobs", each to the next partition, and loses two workers that have them all.
func publishSuspects(t *testing.T, cluster *simtest.Cluster, c *client.Client, jobs, partitions int) (names []string) {
	t.Helper()
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: 3, Visibility: 30 * time.Second}))
	producer, _ := loggingClient(t, cluster.Addresses(), kgo.Dialer(cluster.ClientHost(2).Dialer()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	defer func() { must(t, producer.Close()) }()
	used := map[string]bool{}
	for _, value := range numbered(jobs) {
		name, err := producer.PublishJob(t.Context(), client.Message{Topic: "jobs", Value: []byte(value)})
		must(t, err)
		names = append(names, name)
		used[name[:strings.LastIndex(name, ":")]] = true
	}
	if len(used) != partitions {
		t.Fatalf("the jobs %v are not in %d partitions", names, partitions)
	}
	for range 2 {
		var started atomic.Int32
		runUntilCrash(t, cluster, jobs, func(alive context.Context, _ *client.Message, crash func()) {
			if int(started.Add(1)) == jobs {
				crash()
			}
			<-alive.Done()
		})
	}
	return names
}

// startEmails works on a backlog in the queue "emails", at ten jobs a second, and counts them.
func startEmails(t *testing.T, c *client.Client) (sent *atomic.Int32, stop func()) {
	t.Helper()
	must(t, c.CreateQueue(t.Context(), "emails", client.QueueOptions{}))
	publish(t, c, "emails", numbered(500)...)
	sent = new(atomic.Int32)
	stop = work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "emails", func(ctx context.Context, _ *client.Message) error {
			sent.Add(1)
			wait.For(ctx, 100*time.Millisecond)
			return nil
		}, client.Options{})
	})
	eventually(t, "emails are sent", func() bool { return sent.Load() > 0 })
	return sent, stop
}

func TestSuspectsShareOnePause(t *testing.T) {
	t.Parallel()
	const exports = 4
	for _, test := range []struct {
		name                    string
		subscribe               subscribeFunc
		partitions, concurrency int
		takes                   time.Duration
	}{
		{"long", (*client.Client).Subscribe, 1, exports, time.Hour},
		{"from several brokers", (*client.Client).Subscribe, exports, exports, time.Hour},
		{"each below the limit", (*client.Client).Subscribe, 1, exports, 8 * time.Second},
		{"batches with too few handlers", subscribeInBatches, exports, 1, time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				cluster, c := startCluster(t, "jobs", int32(test.partitions))
				publishSuspects(t, cluster, c, exports, test.partitions)
				sent, stopEmails := startEmails(t, c)
				defer stopEmails()
				exporter, log := loggingClient(t, cluster.Addresses(), kgo.Dialer(cluster.ClientHost(3).Dialer()))
				defer func() { must(t, exporter.Close()) }()
				exporter.ShareProcess(c)
				var started atomic.Int32
				defer work(t, func(ctx context.Context) error {
					return test.subscribe(exporter, ctx, "jobs", func(_ context.Context, m *client.Message) error {
						started.Add(1)
						wait.For(ctx, test.takes)
						return nil
					}, client.Options{Concurrency: test.concurrency})
				})()
				before := sent.Load()
				wait.For(t.Context(), 30*time.Second)
				paused := 30*time.Second - time.Duration(sent.Load()-before)*100*time.Millisecond
				t.Logf("the emails have paused for %v", paused)
				if paused < 9*time.Second || paused > 12*time.Second {
					t.Errorf("the emails have paused for %v", paused)
				}
				if n := int(started.Load()); n != test.concurrency {
					t.Errorf("%d exports have started", n)
				}
				if pauses, ends := log.count("pauses to run a job alone"), log.count("has reached its limit"); pauses > exports || ends == 0 {
					t.Errorf("the log has %d pauses, of which %d end by the limit", pauses, ends)
				}
			})
		})
	}
}

// The children are in the suspect's own queue. They get only the handler that the suspect leaves free.
func TestSuspectWaitsForItsChildren(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		name := publishSuspects(t, cluster, c, 1, 1)[0]
		const children = 100
		done := newTally()
		var running atomic.Int32
		runUntilCrash(t, cluster, 2, func(alive context.Context, m *client.Message, crash func()) {
			defer running.Add(-1)
			if n := running.Add(1); n > 2 {
				t.Errorf("%d handlers run", n)
			}
			if m.Name() != name {
				wait.For(alive, 10*time.Millisecond)
				done.add(m)
				return
			}
			defer func() { <-alive.Done() }()
			defer crash()
			must(t, m.Extend(alive, time.Hour))
			publish(t, c, "jobs", numbered(children)...)
			done.await(t, children)
			if left := time.Until(m.Deadline()); left < 50*time.Minute {
				t.Errorf("the extended lock ends in %v", left)
			}
		})
		if got := outcomesOf(t, c, name); got != "(worker_lost) (worker_lost) (worker_lost)" {
			t.Errorf("the history is %s", got)
		}
	})
}

// stalledConn sends nothing between two times.
type stalledConn struct {
	net.Conn
	from, until *atomic.Pointer[time.Time]
}

func (c stalledConn) Write(b []byte) (int, error) {
	if from := c.from.Load(); from != nil && time.Now().After(*from) {
		<-time.After(time.Until(*c.until.Load()))
	}
	return c.Conn.Write(b)
}

// The suspect's own subscription shuts down meanwhile, and the others of its process continue.
func TestPauseLastsUntilTheWithdrawalIsConfirmed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		publishSuspects(t, cluster, c, 1, 1)
		sent, stopEmails := startEmails(t, c)
		defer stopEmails()
		var from, until atomic.Pointer[time.Time]
		dial := cluster.ClientHost(3).Dialer()
		exporter, _ := loggingClient(t, cluster.Addresses(), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			return stalledConn{conn, &from, &until}, err
		}))
		defer func() { must(t, exporter.Close()) }()
		exporter.ShareProcess(c)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		must(t, exporter.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
			stop()
			until.Store(new(time.Now().Add(14 * time.Second)))
			from.Store(new(time.Now().Add(9 * time.Second)))
			before := sent.Load()
			wait.For(ctx, 14*time.Second)
			if n := sent.Load() - before; n > 0 {
				t.Errorf("%d emails were sent before the broker knew of it", n)
			}
			wait.For(ctx, time.Second)
			if sent.Load() == before {
				t.Error("the emails have not resumed")
			}
			return nil
		}, client.Options{}))
	})
}

// The crashes come after the first two limits, which are 10 and 40 seconds.
func TestJobsThatCrashLateBecomeDeadLetters(t *testing.T) {
	longtest.FromCI(t, "it simulates a quarter of an hour")
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		names := publishSuspects(t, cluster, c, 2, 1)
		for range 2 + 3*len(names) {
			runUntilCrash(t, cluster, 4, func(alive context.Context, _ *client.Message, crash func()) {
				wait.For(alive, 2*time.Minute)
				crash()
				<-alive.Done()
			})
		}
		for _, name := range names {
			job, err := c.Jobs("").Get(t.Context(), name)
			must(t, err)
			want := strings.Repeat("(worker_lost) ", 4) + "worker_lost worker_lost worker_lost"
			if got := outcomesOf(t, c, name); job.State != "dead" || got != want {
				t.Errorf("%s is %s, and its history is %s", name, job.State, got)
			}
		}
	})
}
