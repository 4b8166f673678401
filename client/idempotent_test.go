//go:build ci

package client_test

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

func stores(t *testing.T) map[string]client.Store {
	return map[string]client.Store{
		"memory": client.NewMemoryStore(100), "sql": client.SQLStore{DB: openTable(t)}, "keys": client.KeyStore{Keys: &keys{all: map[string]string{}}},
	}
}

// Work runs once for an id, however many ask at the same time, and again if it has failed.
func TestStoresRunWorkOnce(t *testing.T) {
	t.Parallel()
	for name, store := range stores(t) {
		t.Run(name, func(t *testing.T) {
			fails := errors.New("the work fails")
			if err := store.Once(t.Context(), "a", func(context.Context) error { return fails }); !errors.Is(err, fails) {
				t.Errorf("the error is %v", err)
			}
			var all sync.WaitGroup
			ran, busy := 0, 0
			var mu sync.Mutex
			for range 20 {
				all.Go(func() {
					err := store.Once(context.Background(), "a", func(context.Context) error {
						mu.Lock()
						defer mu.Unlock()
						ran++
						return nil
					})
					if err != nil {
						mu.Lock()
						defer mu.Unlock()
						busy++
					}
				})
			}
			all.Wait()
			if ran != 1 || busy > 0 && name != "keys" {
				t.Errorf("the work ran %d times, and %d calls failed", ran, busy)
			}
			must(t, store.Once(t.Context(), "a", func(context.Context) error {
				t.Error("it ran again")
				return nil
			}))
			func() {
				defer func() { _ = recover() }()
				_ = store.Once(t.Context(), "b", func(context.Context) error { panic("a bug") })
			}()
			again := false
			must(t, store.Once(t.Context(), "b", func(context.Context) error { again = true; return nil }))
			if !again {
				t.Error("after a panic it did not run again")
			}
		})
	}
}

// A worker dies after its handler has committed, and before the broker knows. The message comes
// again, and its effect is there once. So it is for one that is published twice with an ID.
func TestDuplicatesAfterCrash(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("payments")
	c, db := b.Client(), openTable(t)
	pay := client.Idempotent(client.SQLStore{DB: db}, func(ctx context.Context, m *client.Message) error {
		_, err := client.Tx(ctx).ExecContext(ctx, "INSERT INTO paid (id) VALUES (?)", string(m.Value))
		return err
	})
	for range 2 {
		must(t, c.Publish(t.Context(), client.Message{Topic: "payments", ID: "invoice-1", Value: []byte("10 euros")}))
	}
	dies, err := c.Receive(t.Context(), "payments", client.Options{})
	must(t, err)
	m, err := dies.Next(t.Context())
	must(t, err)
	must(t, pay(t.Context(), m)) // and nothing is acknowledged
	b.Advance(30 * time.Second)

	deliveries := newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "payments", func(ctx context.Context, m *client.Message) error {
			deliveries.add(m)
			return pay(ctx, m)
		}, client.Options{Concurrency: 2})
	})
	b.AwaitDone("payments", "payments")
	must(t, dies.Close(t.Context()))
	if n := deliveries.count["10 euros"]; n != 2 {
		t.Errorf("the other worker got %d messages", n)
	}
	if n := rows(t, db, "paid"); n != 1 {
		t.Errorf("it was paid %d times", n)
	}
}

func rows(t *testing.T, db *sql.DB, table string) (n int) {
	t.Helper()
	must(t, db.QueryRowContext(t.Context(), "SELECT COUNT FROM "+table).Scan(&n))
	return n
}

// Only a message that was done is skipped, and only if it is the same one.
func TestIdempotentSkipsOnlyWhatWasDone(t *testing.T) {
	t.Parallel()
	for name, store := range stores(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := fanfoldtest.Start(t)
			b.MakeQueue("a", "fanfold.retry.backoff.ms=0")
			b.MakeGroup("b", "a")
			c, seen := b.Client(), newTally()
			handler := client.Idempotent(store, func(_ context.Context, m *client.Message) error {
				switch first := seen.add(m) == 1; {
				case first && string(m.Value) == "given back":
					m.Nack(0)
				case first && string(m.Value) == "snoozed":
					m.Snooze(time.Millisecond)
				}
				return nil
			})
			drain := func(topic string) {
				stop := work(t, func(ctx context.Context) error { return c.Subscribe(ctx, topic, handler, client.Options{Group: "a"}) })
				b.AwaitDone(topic, "a")
				stop()
			}
			send := func(topic, id, source, value string) {
				m := client.Message{Topic: topic, ID: id, Value: []byte(value)}
				m.SetHeader("ce_source", source)
				must(t, b.Client().Publish(t.Context(), m))
			}
			want := map[string]int{"given back": 2, "snoozed": 2, "first": 1, "other source": 1, "other topic": 1, "made again": 1}
			send("a", "", "", "given back")
			send("a", "", "", "snoozed")
			send("a", "1", "/x", "first")
			send("a", "1", "/x", "duplicate")
			send("a", "1", "/y", "other source")
			send("b", "1", "/x", "other topic")
			if name != "memory" { // marks of the earlier release
				for _, id := range []string{"a/2", "a/a/0/6"} {
					must(t, store.Once(t.Context(), id, func(context.Context) error { return nil }))
				}
				send("a", "2", "", "marked by id")
				send("a", "", "", "marked by place")
			}
			drain("a")
			drain("b")
			_, err := kadm.NewClient(c.Kafka()).DeleteTopic(t.Context(), "a")
			must(t, err)
			b.MakeQueue("a")
			send("a", "", "", "made again")
			drain("a")
			if !maps.Equal(seen.count, want) {
				t.Errorf("handled were %v", seen.count)
			}
		})
	}
}

// A handler that stops because its message is lost has not done the work.
func TestIdempotentAfterNackOfALostMessage(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	handler := client.Idempotent(client.NewMemoryStore(10), func(ctx context.Context, m *client.Message) error {
		if seen.add(m) == 1 {
			<-ctx.Done()
			m.Nack(0)
		}
		return nil
	})
	publish(t, c, "jobs", "one")
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", handler, client.Options{Concurrency: 2})
	})
	seen.await(t, 1)
	b.Advance(31 * time.Second)
	b.AwaitDone("jobs", "jobs")
	stop()
	if n := seen.count["one"]; n != 2 {
		t.Errorf("the handler has run %d times", n)
	}
}

// A handler that ignores the error of AckWith does not finish its message without the results.
func TestFailedAckWithIsNotDone(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "fanfold.retry.backoff.ms=1")
	b.MakeQueue("results")
	c, seen := b.Client(), newTally()
	handler := client.Idempotent(client.NewMemoryStore(10), func(ctx context.Context, m *client.Message) error {
		result := client.Message{Topic: "results"}
		if seen.add(m) == 1 {
			result.Topic = ""
		}
		_ = m.AckWith(ctx, result) // the mistake under test
		return nil
	})
	publish(t, c, "jobs", "one")
	stop := work(t, func(ctx context.Context) error { return c.Subscribe(ctx, "jobs", handler, client.Options{}) })
	b.AwaitDone("jobs", "jobs")
	stop()
	if n := seen.count["one"]; n != 2 {
		t.Errorf("the handler has run %d times", n)
	}
}
