package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// These errors fail an attempt like any other, so the job is retried, and survives a rolling deploy.
var (
	// ErrUnknownTask means that the worker has no handler for a job's task.
	ErrUnknownTask error = &taskError{"UnknownTask", "this worker has no task"}
	// ErrInvalidArguments means that a task's arguments cannot be encoded, or do not fit the handler's type.
	ErrInvalidArguments error = &taskError{"InvalidArguments", "invalid arguments"}
	// ErrNotATask means that a job was published without a task's name.
	ErrNotATask error = &taskError{"NotATask", "the job has no fanfold.task header; enqueue it as a task, or publish it to another queue"}
)

// taskError appears in a job's history with the same type in all three libraries.
type taskError struct{ typeName, text string }

func (e *taskError) Error() string     { return e.text }
func (e *taskError) ErrorType() string { return e.typeName }

// Handle registers the task's handler for later calls of [Tasks.Work]. The context and the result mean the same as
// for a [Handler]. Like [net/http.Handle], it panics if the task is invalid or its name is already registered.
func (t Task[Args]) Handle(tasks *Tasks, handler func(ctx context.Context, args Args, job *Message) error) {
	if err := t.check(); err != nil {
		panic(err)
	}
	retries := &ownRetries{t.MaxAttempts, t.Backoff}
	tasks.register(t.Name, t.Queue, retries, func(ctx context.Context, m *Message) error {
		var args Args
		if err := decodeArguments(m.Value, &args); err != nil {
			return invalidArguments(t.Name, err)
		}
		if err := retries.begin(ctx, tasks.client, m); err != nil {
			return err
		}
		return handler(ctx, args, m)
	})
}

// ownRetries are the limit on attempts and the backoff of a task. Nil has neither.
type ownRetries struct {
	maxAttempts int
	backoff     func(attempt int) time.Duration
}

func (r *ownRetries) isLast(attempt int) bool {
	return r != nil && r.maxAttempts > 0 && attempt >= r.maxAttempts
}

const historyRetryDelay = 10 * time.Second

// begin applies the retries to a job that is about to run.
//
// A worker rejects a job when its last attempt fails, but cannot if that attempt crashes or hangs. The job may also be
// beyond its limit without having run, because older workers did not know the task. Its history tells which it is.
func (r *ownRetries) begin(ctx context.Context, c *Client, m *Message) error {
	if m.in == nil { // middleware has passed on a message of its own
		return nil
	}
	if r.isLast(m.Attempt() - 1) {
		name := queuewire.JobName{Topic: m.Topic, Partition: m.Partition, Offset: m.Offset}
		job, err := c.Jobs("").Get(ctx, name.String())
		switch {
		case errors.Is(err, errors.ErrUnsupported): // Apache Kafka keeps no history
		case queuewire.IsOutage(err), c.rotation.awaits(err):
			c.log.Warn("a job is postponed, because its history cannot be read", "cause", err, "message", m)
			return Snooze(historyRetryDelay) // an outage is no attempt of the job
		case err != nil:
			return fmt.Errorf("read the job's history: %w", err)
		case job.History.hasUnreportedAttempt():
			return Reject(fmt.Errorf("the task's MaxAttempts is %d, and an attempt has crashed or timed out", r.maxAttempts))
		}
	}
	m.in.retries.Store(r)
	return nil
}

type handledTask struct {
	queue   string
	retries *ownRetries
	handler Handler
}

func (ts *Tasks) register(name, queue string, retries *ownRetries, handler Handler) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if _, taken := ts.mu.handlers[name]; taken {
		panic(fmt.Errorf("task %q already has a handler", name))
	}
	if ts.mu.handlers == nil {
		ts.mu.handlers = map[string]handledTask{}
	}
	ts.mu.handlers[name] = handledTask{queue, retries, handler}
	ts.mu.handled = append(ts.mu.handled, queue)
}

// dispatcher returns a handler for the tasks that are registered now, and their queues.
func (ts *Tasks) dispatcher() (Handler, []string) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	handlers := maps.Clone(ts.mu.handlers) // so that jobs need no lock
	return func(ctx context.Context, m *Message) error {
		name := taskOf(m)
		if task, known := handlers[name]; known {
			return task.handler(ctx, m)
		}
		if name == "" {
			return ErrNotATask
		}
		return fmt.Errorf("%w %.200q; deploy a worker that defines it", ErrUnknownTask, name)
	}, slices.Clone(ts.mu.handled)
}

// attemptLimits returns the MaxAttempts of the tasks whose jobs a queue is expected to have, by name.
func (ts *Tasks) attemptLimits(queue string) map[string]int {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	limits := map[string]int{}
	for name, task := range ts.mu.handlers {
		if task.queue == queue || slices.Contains(ts.config.ExtraQueues, queue) {
			limits[name] = task.retries.maxAttempts
		}
	}
	return limits
}

// Work runs the registered tasks until ctx ends, with one [Client.Subscribe] for each queue. By default it works on
// the queues of all registered tasks, and on [TasksConfig.ExtraQueues]. The options apply to each queue separately, and with RequireQueue no queue is
// created. If one subscription fails, the others shut down, and Work returns the error.
func (ts *Tasks) Work(ctx context.Context, options Options, queues ...string) error {
	dispatch, handled := ts.dispatcher()
	switch {
	case ts.client == nil:
		return fmt.Errorf("work on tasks: %w", errRecorder)
	case options.Group != "":
		return errors.New("work on tasks: Options.Group is not supported, because a task's group has the name of its queue")
	case len(handled) == 0:
		return errors.New("work on tasks: no task has a handler; call Task.Handle first")
	}
	handled = append(handled, ts.config.ExtraQueues...)
	if len(queues) == 0 {
		queues = handled
	}
	queues = slices.Compact(slices.Sorted(slices.Values(queues)))
	for _, queue := range queues {
		if !slices.Contains(handled, queue) {
			return fmt.Errorf("work on tasks: no task of queue %q has a handler", queue)
		}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	errs := make([]error, len(queues))
	var running sync.WaitGroup
	for i, queue := range queues {
		running.Go(func() {
			defer stop()
			errs[i] = ts.workOn(ctx, queue, dispatch, options, &running)
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

func (ts *Tasks) workOn(ctx context.Context, queue string, dispatch Handler, options Options, running *sync.WaitGroup) error {
	if !options.RequireQueue {
		// After a shutdown has begun, Subscribe returns nil at once.
		if err := ts.ensureQueue(ctx, queue); err != nil && ctx.Err() == nil {
			return err
		}
	}
	options.RequireQueue = true // Subscribe would create a queue with short retries
	running.Go(func() { ts.client.warnOfShortRetries(ctx, queue, options.Backoff, ts.attemptLimits(queue)) })
	return ts.client.Subscribe(ctx, queue, dispatch, options)
}
