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
