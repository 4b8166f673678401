package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// check stands for a program's own handling of errors.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

// printJobs works on so many jobs of a queue, and prints their values.
func printJobs(c *client.Client, queue string, count int) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	check(c.Subscribe(ctx, queue, func(_ context.Context, m *client.Message) error {
		fmt.Println(string(m.Value))
		count--
		if count == 0 {
			stop()
		}
		return nil
	}, client.Options{}))
}

// A program makes one client, and declares its queue at each start.
func ExampleNew() {
	broker, _, end := startExample()
	defer end()
	ctx := context.Background()

	// A secured broker also needs TLS, User and Password.
	c, err := client.New(client.Config{Brokers: []string{broker.Addr()}, Name: "shop"})
	check(err)
	check(c.CreateQueue(ctx, "emails", client.QueueOptions{}))
	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("welcome")}))
	printJobs(c, "emails", 1)
	check(c.Close())
	// Output: welcome
}

// The program goes on while its messages are stored.
func ExampleClient_PublishAsync() {
	broker, c, end := startExample("clicks")
	defer end()

	results := make(chan error, 100) // the callback must not block
	for range cap(results) {
		c.PublishAsync(context.Background(), client.Message{Topic: "clicks"}, func(err error) { results <- err })
	}
	for range cap(results) {
		check(<-results)
	}
	fmt.Println(broker.Len("clicks"))
	// Output: 100
}

// A job with a delay lets later jobs pass.
func ExampleMessage_delay() {
	broker, c, end := startExample("emails")
	defer end()
	ctx := context.Background()

	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("reminder"), Delay: time.Hour}))
	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("welcome")}))
	printJobs(c, "emails", 1)
	broker.Advance(time.Hour)
	printJobs(c, "emails", 1)
	// Output:
	// welcome
	// reminder
}

func ExampleQueueOptions_priorities() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "emails", client.QueueOptions{Priorities: true}))
	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("newsletter")}))
	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("password reset"), Priority: 9}))
	printJobs(c, "emails", 2)
	// Output:
	// password reset
	// newsletter
}

// Keys take turns, so a small customer does not wait for the backlog of a large one.
func ExampleQueueOptions_fair() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "exports", client.QueueOptions{Fair: true, Concurrency: 1}))
	for _, customer := range []string{"large", "large", "large", "small"} {
		check(c.Publish(ctx, client.Message{Topic: "exports", Key: []byte(customer), Value: []byte(customer)}))
	}
	printJobs(c, "exports", 4)
	// Output:
	// large
	// small
	// large
	// large
}

// The limit holds for all workers together. Here it is one for each key.
func ExampleQueueOptions_rate() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "crawl", client.QueueOptions{KeyRate: "1/1h"}))
	for _, host := range []string{"a.example", "a.example", "b.example"} {
		check(c.Publish(ctx, client.Message{Topic: "crawl", Key: []byte(host), Value: []byte(host)}))
	}
	printJobs(c, "crawl", 2) // the second page of a.example waits for an hour
	// Unordered output:
	// a.example
	// b.example
}

// A job that is published twice with one ID is delivered once.
func ExampleQueueOptions_deduplication() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "invoices", client.QueueOptions{DedupWindow: time.Hour}))
	for _, id := range []string{"order-1", "order-1", "order-2"} {
		check(c.Publish(ctx, client.Message{Topic: "invoices", ID: id, Value: []byte(id)}))
	}
	printJobs(c, "invoices", 2)
	// Unordered output:
	// order-1
	// order-2
}

// A job that no worker takes in time becomes a dead letter.
func ExampleQueueOptions_timeToLive() {
	broker, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "codes", client.QueueOptions{TTL: 5 * time.Minute}))
	check(c.Publish(ctx, client.Message{Topic: "codes", Value: []byte("4711")}))
	broker.Advance(6 * time.Minute)
	fmt.Println("too late for", broker.DeadLetters("codes", 1)[0].Value)
	// Output: too late for 4711
}

// A full queue refuses further jobs.
func ExampleQueueOptions_maxMessages() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()

	check(c.CreateQueue(ctx, "uploads", client.QueueOptions{MaxMessages: 2}))
	var err error
	for err == nil {
		err = c.Publish(ctx, client.Message{Topic: "uploads"})
	}
	fmt.Println(errors.Is(err, client.ErrQueueFull))
	// Output: true
}

func ExampleClient_Depth() {
	_, c, end := startExample("emails")
	defer end()
	ctx := context.Background()

	check(c.Publish(ctx, client.Message{Topic: "emails"}))
	depth, err := c.Depth(ctx, "emails", "")
	check(err)
	fmt.Println(depth.Ready, "ready,", depth.Locked, "with workers")
	// Output: 1 ready, 0 with workers
}

// An autoscaler starts or stops workers until Consumers is Needed.
func ExampleClient_Advice() {
	_, c, end := startExample("emails")
	defer end()

	advice, err := c.Advice(context.Background(), "emails")
	check(err)
	fmt.Println(advice.Consumers, "workers run")
	// Output: 0 workers run
}

// A dead job is corrected, and delivered again.
func ExampleJobs_Retry() {
	broker, c, end := startExample("emails")
	defer end()
	ctx := context.Background()

	name, err := c.PublishJob(ctx, client.Message{Topic: "emails", Value: []byte("ada.example.com")})
	check(err)
	once, stop := context.WithCancel(ctx)
	defer stop()
	check(c.Subscribe(once, "emails", func(context.Context, *client.Message) error {
		stop()
		return client.Reject(errors.New("no address"))
	}, client.Options{}))
	broker.AwaitDone("emails", "emails")

	_, err = c.Jobs("").Retry(ctx, name, client.RetryOptions{Value: []byte("ada@example.com")})
	check(err)
	printJobs(c, "emails", 1)
	// Output: ada@example.com
}
