package client_test

import (
	"context"
	"fmt"
	"io/fs"
	"time"

	"github.com/fanfold/fanfold/client"
)

// A long job stops at a convenient point when the worker shuts down, and another worker continues it.
func ExampleShuttingDown() {
	_, c, end := startExample("exports")
	defer end()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	check(c.Publish(ctx, client.Message{Topic: "exports"}))
	savedPage := 0
	exportPage := func(page int) {
		if page == 2 {
			stop() // as SIGTERM would
		}
	}

	export := func(ctx context.Context, _ *client.Message) error {
		for page := savedPage + 1; page <= 1000; page++ {
			select {
			case <-client.ShuttingDown(ctx):
				fmt.Println("stopping after page", savedPage)
				return client.Snooze(time.Second)
			default:
			}
			exportPage(page)
			savedPage = page // a real job stores this in its database
		}
		return nil
	}
	check(c.Subscribe(ctx, "exports", export, client.Options{Grace: 20 * time.Second}))
	// Output: stopping after page 2
}

// The history of a job lists how each of its attempts ended.
func ExampleHistory() {
	b, c, end := startExample("imports")
	defer end()
	ctx := context.Background()
	name, err := c.PublishJob(ctx, client.Message{Topic: "imports"})
	check(err)
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(c.Subscribe(working, "imports", func(_ context.Context, m *client.Message) error {
		if m.Attempt() == 1 {
			return client.RetryAfter(time.Millisecond, &fs.PathError{Op: "open", Path: "prices.csv", Err: fs.ErrNotExist})
		}
		stop()
		return client.Reject(&time.ParseError{Value: "May 32", Message: ": day out of range"})
	}, client.Options{}))
	b.DeadLetters("imports", 1)

	job, err := c.Jobs("").Get(ctx, name)
	check(err)
	for _, a := range job.History.Attempts {
		fmt.Println(a.Outcome, a.Error.Type, a.Error.Message)
	}
	// Output:
	// failed *fs.PathError open prices.csv: file does not exist
	// rejected *time.ParseError parsing time "May 32": day out of range
}
