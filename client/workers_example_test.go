package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// A worker for jobs in JSON.
func ExampleHandle() {
	_, c, end := startExample("orders")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	m, err := client.JSON("orders", Order{ID: "42", Item: "book"})
	check(err)
	check(c.Publish(ctx, m))
	check(c.Subscribe(ctx, "orders", client.Handle(func(_ context.Context, o Order, _ *client.Message) error {
		fmt.Println("packed a", o.Item)
		stop()
		return nil
	}), client.Options{Concurrency: 8}))
	// Output: packed a book
}

// The handler says when to try again, as a server's Retry-After does.
func ExampleRetryAfter() {
	_, c, end := startExample("webhooks")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	check(c.Publish(ctx, client.Message{Topic: "webhooks"}))
	check(c.Subscribe(ctx, "webhooks", func(_ context.Context, m *client.Message) error {
		if m.Deliveries() == 1 {
			return client.RetryAfter(10*time.Millisecond, errors.New("too many requests"))
		}
		fmt.Println("posted at delivery", m.Deliveries())
		stop()
		return nil
	}, client.Options{}))
	// Output: posted at delivery 2
}

// A handler that hangs is ended, and its job comes again after the backoff.
func ExampleOptions_timeout() {
	_, c, end := startExample("downloads")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	check(c.Publish(ctx, client.Message{Topic: "downloads"}))
	options := client.Options{
		Timeout: 10 * time.Millisecond,
		Backoff: func(delivery int) time.Duration { return time.Duration(delivery) * 10 * time.Millisecond },
	}
	check(c.Subscribe(ctx, "downloads", func(ctx context.Context, m *client.Message) error {
		if m.Deliveries() == 1 {
			<-ctx.Done()
			return ctx.Err()
		}
		fmt.Println("done at delivery", m.Deliveries())
		stop()
		return nil
	}, options))
	// Output: done at delivery 2
}

// At a shutdown, a running handler gets some time to finish. Then its context ends.
func ExampleOptions_grace() {
	_, c, end := startExample("videos")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	check(c.Publish(ctx, client.Message{Topic: "videos"}))
	check(c.Subscribe(ctx, "videos", func(ctx context.Context, _ *client.Message) error {
		stop() // as SIGTERM would
		<-ctx.Done()
		fmt.Println("left for another worker")
		return ctx.Err()
	}, client.Options{Grace: 10 * time.Millisecond}))
	// Output: left for another worker
}

// A program with a loop of its own takes a job, and then acks or nacks it.
func ExampleClient_Receive() {
	_, c, end := startExample("emails")
	defer end()
	ctx := context.Background()

	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("welcome")}))
	jobs, err := c.Receive(ctx, "emails", client.Options{})
	check(err)
	m, err := jobs.Next(ctx)
	check(err)
	m.Nack(10 * time.Millisecond)

	m, err = jobs.Next(ctx)
	check(err)
	m.Ack()
	check(m.Wait(ctx)) // the ack is stored
	fmt.Println(string(m.Value), "at delivery", m.Deliveries())
	check(jobs.Close(ctx))
	// Output: welcome at delivery 2
}

// Two jobs are acked and their common result is published: all of it, or nothing.
func ExampleAckAllWith() {
	_, c, end := startExample("items", "parcels")
	defer end()
	ctx := context.Background()

	check(c.Publish(ctx, client.Message{Topic: "items", Value: []byte("book")}))
	check(c.Publish(ctx, client.Message{Topic: "items", Value: []byte("pen")}))
	items, err := c.Receive(ctx, "items", client.Options{Concurrency: 2})
	check(err)
	first, err := items.Next(ctx)
	check(err)
	second, err := items.Next(ctx)
	check(err)

	parcel := client.Message{Topic: "parcels", Value: fmt.Appendf(nil, "%s and %s", first.Value, second.Value)}
	check(client.AckAllWith(ctx, []*client.Message{first, second}, parcel))
	check(items.Close(ctx))
	printJobs(c, "parcels", 1)
	// Output: book and pen
}

// The events of one key are handled in their order.
func ExampleClient_SubscribeInOrder() {
	_, c, end := startExample("accounts")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	for _, event := range []string{"opened", "paid", "closed"} {
		check(c.Publish(ctx, client.Message{Topic: "accounts", Key: []byte("17"), Value: []byte(event)}))
	}
	check(c.SubscribeInOrder(ctx, "accounts", func(_ context.Context, m *client.Message) error {
		fmt.Println(string(m.Value))
		if string(m.Value) == "closed" {
			stop()
		}
		return nil
	}, client.Options{Group: "ledger"}))
	// Output:
	// opened
	// paid
	// closed
}

// Workers on several machines remember in a server such as Redis which jobs are done.
func ExampleKeyStore() {
	_, c, end := startExample("payments")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	for _, id := range []string{"rent", "rent", "tax"} {
		check(c.Publish(ctx, client.Message{Topic: "payments", ID: id}))
	}
	store := client.KeyStore{Keys: &keys{all: map[string]string{}}} // in place of Redis
	check(c.Subscribe(ctx, "payments", client.Idempotent(store, func(_ context.Context, m *client.Message) error {
		fmt.Println("paid", m.ID)
		if m.ID == "tax" {
			stop()
		}
		return nil
	}), client.Options{}))
	// Output:
	// paid rent
	// paid tax
}

// The handler's rows are committed together with the note that the job is done.
func ExampleSQLStore() {
	broker, c, end := startExample("payments")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	db := newDatabase() // in place of sql.Open

	book := client.Idempotent(client.SQLStore{DB: db}, func(ctx context.Context, m *client.Message) error {
		fmt.Println("booking", m.ID)
		_, err := client.Tx(ctx).ExecContext(ctx, "INSERT INTO payments (id) VALUES (?)", m.ID)
		return err
	})
	worker := make(chan error, 1)
	go func() { worker <- c.Subscribe(ctx, "payments", book, client.Options{}) }()
	for range 2 {
		check(c.Publish(ctx, client.Message{Topic: "payments", ID: "rent"}))
	}

	broker.AwaitDone("payments", "payments")
	stop()
	check(errors.Join(<-worker, db.Close()))
	// Output: booking rent
}

// Publishing and handling get spans of OpenTelemetry.
func ExampleConfig_tracer() {
	broker, _, end := startExample("emails")
	defer end()

	provider := &spans{} // in place of otel.GetTracerProvider()
	c, err := client.New(client.Config{Brokers: []string{broker.Addr()}, Tracer: provider})
	check(err)
	check(c.Publish(context.Background(), client.Message{Topic: "emails", Value: []byte("welcome")}))
	printJobs(c, "emails", 1)
	check(c.Close())
	for _, span := range provider.all {
		fmt.Println("span:", span.name)
	}
	// Output:
	// welcome
	// span: send emails
	// span: process emails
}
