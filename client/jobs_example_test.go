package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// A reminder is published for next week, found by its content, and cancelled.
func ExampleJobs() {
	_, c, end := startExample("reminders")
	defer end()
	ctx, jobs := context.Background(), c.Jobs("")

	name, err := c.PublishJob(ctx, client.Message{Topic: "reminders", Value: []byte(`{"order": 17}`), Delay: 7 * 24 * time.Hour})
	if err != nil {
		fmt.Println(err)
		return
	}
	found, err := jobs.Find(ctx, "reminders", client.Search{Filter: "order=17"})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, job := range found.Jobs {
		fmt.Println(job.Name == name, job.State, string(job.Message.Value))
	}

	for range 2 {
		if job, err := jobs.Cancel(ctx, name); errors.Is(err, client.ErrJobState) {
			fmt.Println("too late") // a worker has it, or it is finished
		} else if err == nil {
			fmt.Println(job.State)
		}
	}
	_, err = jobs.Get(ctx, "reminders:0:99")
	fmt.Println(errors.Is(err, client.ErrNoJob))
	// Output:
	// true delayed {"order": 17}
	// finished
	// too late
	// true
}

// Of three dead jobs, those that have failed for one reason come again.
func ExampleJobs_Redrive() {
	broker, c, end := startExample("invoices")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	for _, failure := range []string{"the printer is off", "no such customer", "the printer is on fire"} {
		if err := c.Publish(ctx, client.Message{Topic: "invoices", Value: []byte(failure)}); err != nil {
			fmt.Println(err)
		}
	}
	fail := func(_ context.Context, m *client.Message) error { return client.Reject(errors.New(string(m.Value))) }
	worker := make(chan error)
	go func() { worker <- c.Subscribe(ctx, "invoices", fail, client.Options{}) }()
	broker.DeadLetters("invoices", 3)
	stop()
	if err := <-worker; err != nil {
		fmt.Println(err)
	}

	done, err := c.Jobs("").Redrive(context.Background(), "invoices", client.RedriveOptions{Reason: "printer"})
	if err != nil {
		fmt.Println(err)
	}
	fmt.Printf("%+v\n", done)
	// Output:
	// {Jobs:2 Gone:0 Locked:0 Complete:true}
}

// A webhook arrives twice, and becomes one job.
func ExampleClient_PublishJobs() {
	_, c, end := startExample()
	defer end()
	ctx := context.Background()
	if err := c.CreateQueue(ctx, "webhooks", client.QueueOptions{Partitions: 1, DedupWindow: 5 * time.Minute}); err != nil {
		fmt.Println(err)
		return
	}
	for range 2 {
		published := c.PublishJobs(ctx, client.Message{Topic: "webhooks", ID: "evt_17", Value: []byte("paid")})[0]
		fmt.Println(published.Name, published.Duplicate, published.Err)
	}
	// Output:
	// webhooks:0:0 false <nil>
	// webhooks:0:0 true <nil>
}
