package main

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/interop/libraries"
)

// task returns the plan's named task, with the options of a message.
func (d *driver) task(m libraries.Message) client.Task[libraries.Task] {
	options := client.TaskOptions{Key: m.Key, ID: m.ID, Delay: time.Duration(m.DelaySeconds) * time.Second, Priority: m.Priority}
	return client.Task[libraries.Task]{Name: d.TaskName, Queue: d.Queue}.Using(options)
}

// send publishes a message, or enqueues it if the plan has a named task.
func (d *driver) send(ctx context.Context, m libraries.Message) error {
	if d.TaskName == "" {
		return d.client.Publish(ctx, d.message(m))
	}
	_, err := d.task(m).Enqueue(ctx, d.tasks, *m.Task)
	return err
}

func (d *driver) sendTx(ctx context.Context, tx client.Execer, m libraries.Message) error {
	if d.TaskName == "" {
		return client.Outbox{Table: d.Table}.PublishTx(ctx, tx, d.message(m))
	}
	return d.task(m).EnqueueTx(ctx, d.tasks, tx, *m.Task)
}

func (d *driver) enqueueBatch(ctx context.Context) error {
	var calls []client.TaskCall
	for _, m := range d.Messages {
		calls = append(calls, d.task(m).Prepare(*m.Task))
	}
	for _, result := range d.tasks.EnqueueBatch(ctx, calls...) {
		if result.Err != nil {
			return result.Err
		}
	}
	return nil
}

func (d *driver) scheduleTask(ctx context.Context) error {
	m := d.Messages[0]
	_, err := d.tasks.Schedule(ctx, client.Schedule{Name: d.Queue, Cron: "0 3 29 2 *"}, d.task(m).Prepare(*m.Task))
	return err
}
