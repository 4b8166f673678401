package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// proctest.GatewaysRelease is compiled without this file. proctest.MirrorsRelease is compiled with it, so it may use only what that has.
func init() { newer = callJobs }

// These are set by duplicates.go and attempts.go.
var publishTwice, interrupt, fail func(ctx context.Context, c *client.Client, queue string) error

// callJobs acts on the first job of the queue. ok is false if there is no such case.
func callJobs(ctx context.Context, c *client.Client, name, queue string) (ok bool, err error) {
	var job *client.Job
	switch jobs, first := c.Jobs(""), queue+":0:0"; name {
	case "PublishJob":
		return true, show(c.PublishJob(ctx, client.Message{Topic: queue, Value: []byte("hello-job")}))
	case "PublishJobs":
		return true, publishTwice(ctx, c, queue)
	case "Interrupt":
		return true, interrupt(ctx, c, queue)
	case "Fail":
		return true, fail(ctx, c, queue)
	case "Schedules":
		return true, callSchedules(ctx, c.Schedules(), queue)
	case "Find":
		found, err := jobs.Find(ctx, queue, client.Search{Filter: "hello"})
		for i := 0; err == nil && i < len(found.Jobs); i++ {
			fmt.Println(found.Jobs[i].Message.Name(), found.Jobs[i].State)
		}
		return true, err
	case "Get":
		job, err = jobs.Get(ctx, first)
	case "Cancel":
		job, err = jobs.Cancel(ctx, first)
	case "RunNow":
		job, err = jobs.RunNow(ctx, first)
	case "Reschedule":
		job, err = jobs.Reschedule(ctx, first, time.Now().Add(time.Hour))
	case "Retry":
		job, err = jobs.Retry(ctx, first, client.RetryOptions{})
	case "Edit":
		job, err = jobs.Retry(ctx, first, client.RetryOptions{Value: []byte("corrected")})
	case "Delete":
		job, err = jobs.Delete(ctx, first)
	default:
		return false, nil
	}
	return true, show(job, err)
}

func callSchedules(ctx context.Context, s client.Schedules, name string) error {
	err := errors.Join(
		show(s.Create(ctx, client.Schedule{Name: name, Topic: name, Every: time.Hour})),
		show(s.Pause(ctx, name)), show(s.Resume(ctx, name)), show(s.Reset(ctx, name)), show(s.RunNow(ctx, name)), show(s.Get(ctx, name)))
	all, listErr := s.List(ctx)
	fmt.Println(len(all), "listed")
	return errors.Join(err, listErr, s.Delete(ctx, name))
}
