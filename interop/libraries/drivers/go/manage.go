package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/interop/libraries"
)

func (d *driver) manage(ctx context.Context) error {
	for _, step := range d.Steps {
		if err := d.call(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) call(ctx context.Context, step libraries.Step) (err error) {
	schedules, jobs := d.client.Schedules(), d.client.Jobs(d.Queue)
	switch step.Call {
	case libraries.PutSchedule:
		m := d.message(libraries.Message{Task: step.Task})
		_, err = schedules.Create(ctx, client.Schedule{Name: step.Name, Topic: d.Queue, Cron: step.Cron, Zone: "Europe/Berlin", Value: m.Value, Headers: m.Headers})
	case libraries.DescribeSchedule:
		s, err := schedules.Get(ctx, step.Name)
		if err != nil {
			return err
		}
		fmt.Printf("schedule %s %s %s paused=%t %s\n", s.Name, s.Topic, s.Zone, s.State == "paused", s.Cron)
	case libraries.ListSchedules:
		return d.listSchedules(ctx)
	case libraries.PauseSchedule:
		_, err = schedules.Pause(ctx, step.Name)
	case libraries.ResumeSchedule:
		_, err = schedules.Resume(ctx, step.Name)
	case libraries.RunSchedule:
		_, err = schedules.RunNow(ctx, step.Name)
	case libraries.DeleteSchedule:
		err = schedules.Delete(ctx, step.Name)
	case libraries.JobStatus:
		job, err := jobs.Get(ctx, step.Name)
		if err != nil {
			return err
		}
		fmt.Println("status", job.Name, job.State)
	case libraries.CancelJob:
		cancel := jobs.Cancel
		if step.Running {
			cancel = jobs.CancelRunning
		}
		_, err = cancel(ctx, step.Name)
	case libraries.RetryJob:
		_, err = jobs.Retry(ctx, step.Name, client.RetryOptions{})
	}
	return err
}

func (d *driver) listSchedules(ctx context.Context) error {
	all, err := d.client.Schedules().List(ctx)
	for _, s := range all {
		if s.Topic == d.Queue {
			fmt.Println("listed", s.Name)
		}
	}
	return err
}

func inspect(_ context.Context, m *client.Message) error {
	fmt.Printf("job %s raw 0x%x id=%s\n", m.Key, m.Value, m.ID)
	return nil
}

func (d *driver) forward(ctx context.Context, m *client.Message) error {
	if err := d.client.Publish(ctx, client.Message{Topic: d.Target, Key: m.Key, Value: []byte("forwarded"), Headers: m.Headers}); err != nil {
		return err
	}
	fmt.Printf("forwarded %s\n", m.Key)
	return nil
}

// middleware is one of libraries.Plan.Middleware.
func middleware(which string) client.Middleware {
	return func(next client.Handler) client.Handler {
		return func(ctx context.Context, m *client.Message) error {
			var task libraries.Task
			if err := json.Unmarshal(m.Value, &task); err != nil {
				return err
			}
			fmt.Println("middleware", task.Name, "enter", which)
			if which == "inner" && task.Middleware == "reject" {
				return client.Reject(errNotAllowed)
			}
			err := next(ctx, m)
			result := "ok"
			if err != nil {
				result = "failed"
			}
			fmt.Println("middleware", task.Name, "leave", which, result)
			if which == "inner" && task.Middleware == "forgive" {
				return nil
			}
			return err
		}
	}
}
