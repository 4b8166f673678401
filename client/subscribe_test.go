//go:build ci

package client_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// Each message is handled once by one of several members, and then the queue is empty.
func TestSubscribeHandlesEachMessageOnce(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	const count = 2000
	for range 2 {
		work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				return nil
			}, client.Options{Concurrency: 16})
		})
	}
	publish(t, c, "jobs", numbered(count)...)
	seen.await(t, count)
	b.AwaitDone("jobs", "jobs")
	if n := seen.repeated(); n > 0 {
		t.Errorf("%d messages were handled more than once", n)
	}
}

// What a handler returns, or how it ends, decides what becomes of its message.
func TestHandlerDecides(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	later := make(chan string, 10)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
			if seen.add(m) > 1 {
				return nil
			}
			switch v := string(m.Value); v {
			case "reject":
				return client.Reject(errors.New("no such customer"))
			case "done":
				return nil
			default:
				defer func() { later <- v }()
				switch v {
				case "panic":
					panic("a bug")
				case "exit":
					runtime.Goexit()
				case "later":
					return client.RetryAfter(time.Hour, errors.New("come back in an hour"))
				}
				return errors.New("it fails")
			}
		}, client.Options{Concurrency: 2})
	})
	publish(t, c, "jobs", "done", "reject", "panic", "exit", "later", "fail")
	for range 4 {
		<-later
	}
	if l := b.DeadLetters("jobs", 1)[0]; l.Value != "reject" || l.Reason != "no such customer" {
		t.Errorf("the dead letter is %+v", l)
	}
	for _, d := range []time.Duration{time.Second, time.Hour} {
		awaitDelayed(t, b, d)
	}
	b.AwaitDone("jobs", "jobs")
	for v, want := range map[string]int{"done": 1, "reject": 1, "panic": 2, "exit": 2, "later": 2, "fail": 2} {
		if seen.count[v] != want {
			t.Errorf("%s was handled %d times, not %d", v, seen.count[v], want)
		}
	}
}

// awaitDelayed moves the clock on when nothing is worked on any more.
func awaitDelayed(t *testing.T, b *fanfoldtest.Broker, d time.Duration) {
	t.Helper()
	b.AwaitIdle("jobs", "jobs")
	b.Advance(d)
}

// While a handler runs, its message stays its own.
func TestLockIsExtended(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "share.record.lock.duration.ms=3000")
	c, seen := b.Client(), newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			seen.add(m)
			first := m.Deadline()
			for over := time.Now().Add(3500 * time.Millisecond); time.Now().Before(over); {
				select {
				case <-ctx.Done():
				case <-time.After(10 * time.Millisecond):
				}
			}
			if !m.Deadline().After(first.Add(300 * time.Millisecond)) {
				t.Errorf("the deadline was %v, and is %v a while later", first, m.Deadline())
			}
			return nil
		}, client.Options{Concurrency: 2})
	})
	publish(t, c, "jobs", "slow", "slower")
	b.AwaitDone("jobs", "jobs")
	if n := seen.repeated(); n > 0 {
		t.Errorf("%d messages came again while they were worked on", n)
	}
}

// If a worker hangs for longer than the lock lasts, another one gets the message, and what the
// first says does not count.
func TestLostLock(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	publish(t, c, "jobs", "one")
	slow, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	m, err := slow.Next(t.Context())
	must(t, err)
	b.Advance(30 * time.Second)
	other, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	again, err := other.Next(t.Context())
	must(t, err)
	if again.Deliveries() != 2 {
		t.Errorf("it is delivery %d", again.Deliveries())
	}
	m.Ack()
	if err := m.Wait(t.Context()); !errors.Is(err, client.ErrLost) {
		t.Errorf("the lost message was acknowledged: %v", err)
	}
	again.Ack()
	must(t, again.Wait(t.Context()))
	must(t, slow.Close(t.Context()))
	must(t, other.Close(t.Context()))
	b.AwaitDone("jobs", "jobs")
}

// When the context ends, no message is taken any more, the running handlers finish, and the rest
// goes to others at once.
func TestShutdownFinishesWhatRuns(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	const running = 4
	begun, finish := make(chan struct{}, 100), make(chan struct{})
	var handled atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- c.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
			begun <- struct{}{}
			<-finish
			handled.Add(1)
			return ctx.Err()
		}, client.Options{Concurrency: running})
	}()
	publish(t, c, "jobs", numbered(10)...)
	for range running {
		<-begun
	}
	cancel()
	select {
	case err := <-ended:
		t.Fatalf("it ended before its handlers: %v", err)
	case <-begun:
		t.Error("a handler began after the end")
	case <-time.After(50 * time.Millisecond):
	}
	close(finish)
	must(t, <-ended)
	if n := handled.Load(); n != running {
		t.Errorf("%d messages were handled, not %d", n, running)
	}
	seen := newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error { seen.add(m); return nil }, client.Options{})
	})
	b.AwaitDone("jobs", "jobs")
	if n := len(seen.count); n != 10-running {
		t.Errorf("the next worker got %d messages, not %d", n, 10-running)
	}
}

// A queue that does not exist is an error that says what to do.
func TestMissingQueue(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	err := c.Subscribe(t.Context(), "jobs", nil, client.Options{})
	if err == nil || !strings.Contains(err.Error(), "fanfold queue create jobs") {
		t.Errorf("the error is %v", err)
	}
}

// Only the messages that a batch handler names come again.
func TestOnlyFailedMessagesOfBatchComeAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("rows")
	c, seen := b.Client(), newTally()
	publish(t, c, "rows", numbered(50)...)
	work(t, func(ctx context.Context) error {
		return c.SubscribeBatch(ctx, "rows", func(_ context.Context, batch []*client.Message) client.Failed {
			failed := client.Failed{}
			for _, m := range batch {
				if n := seen.add(m); string(m.Value) == "7" {
					failed[m] = client.RetryAfter(time.Millisecond, errors.New("it is bad"))
					if n == 2 && len(batch) > 1 {
						t.Errorf("it came again among %d messages", len(batch))
					}
				}
			}
			return failed
		}, client.Options{BatchSize: 20})
	})
	if l := b.DeadLetters("rows", 1)[0]; l.Value != "7" || l.Reason != "it is bad" || l.Deliveries != 5 {
		t.Errorf("the dead letter is %+v", l)
	}
	b.AwaitDone("rows", "rows")
	if len(seen.count) != 50 || seen.repeated() != 1 {
		t.Errorf("%d messages were handled, %d of them more than once", len(seen.count), seen.repeated())
	}
}
