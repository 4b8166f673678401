//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/fanfold/fanfold/client"
)

// doubleTask returns twice its argument, so that a caller can tell its own result from any other.
var doubleTask = client.Task[doubleArgs]{Name: "double", Queue: "tasks"}

type doubleArgs struct{ N int64 }

// beginTasks starts callers that enqueue tasks and wait for their results, and workers that are replaced now and then.
func (s *soak) beginTasks() {
	s.require("create "+doubleTask.Queue, func() error {
		return s.commandAs("admin", "queue", "create", doubleTask.Queue, "--partitions", "3", "--keep-results", jobsFinishWithin.String(),
			"--visibility", soakLock.String(), "--max-deliveries", "100", "--backoff", "100ms", "--max-backoff", "1s")
	})
	s.progress.add("task results", 0)
	for range 2 {
		s.client(s.runTasks)
		s.client(s.callTasks)
	}
}

// withLibrary calls use with a new client of a user, and closes the client afterwards.
func (s *soak) withLibrary(user string, use func(*client.Client)) {
	c, err := client.New(client.Config{
		Brokers: s.fleet.addresses, TLS: s.logins.tls, User: user, Password: soakPassword, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		s.complain("connect as %s: %v", user, err)
		return
	}
	defer c.Close()
	use(c)
}

// runTasks runs one worker after the other, each for up to a minute.
func (s *soak) runTasks(_ uint32, random *rand.Rand) {
	for pause(s.ctx, 100*time.Millisecond) {
		ctx, cancel := context.WithTimeout(s.ctx, time.Duration(20+random.IntN(40))*time.Second)
		s.withLibrary("task-worker", func(c *client.Client) {
			tasks := client.NewTasks(c, client.TasksConfig{})
			doubleTask.Handle(tasks, func(_ context.Context, args doubleArgs, job *client.Message) error {
				if args.N%10 == 0 && job.Deliveries() == 1 {
					return fmt.Errorf("the first attempt for %d fails", args.N)
				}
				job.SetResult(2 * args.N)
				return nil
			})
			// The nodes may be down when the worker starts. A worker that never starts shows as a lack of progress.
			_ = tasks.Work(ctx, client.Options{RequireQueue: true})
		})
		cancel()
	}
}

// callTasks enqueues one task at a time, and checks its result.
func (s *soak) callTasks(_ uint32, random *rand.Rand) {
	s.withLibrary("task-caller", func(c *client.Client) {
		tasks := client.NewTasks(c, client.TasksConfig{})
		for pause(s.ctx, time.Duration(random.IntN(4000))*time.Millisecond) {
			ctx, cancel := context.WithTimeout(s.ctx, jobsFinishWithin)
			err := callDouble(ctx, c, tasks, random.Int64N(1<<40))
			cancel()
			if err == nil {
				s.progress.add("task results", 1)
			} else if s.ctx.Err() == nil {
				s.complain("%v", err)
			}
		}
	})
}

func callDouble(ctx context.Context, c *client.Client, tasks *client.Tasks, n int64) error {
	job, err := doubleTask.Enqueue(ctx, tasks, doubleArgs{n})
	for err != nil && pause(ctx, time.Second) { // all nodes may be down
		job, err = doubleTask.Enqueue(ctx, tasks, doubleArgs{n})
	}
	if err != nil {
		return fmt.Errorf("enqueue a task: %w", err)
	}
	result, err := c.Jobs("").Wait(ctx, job.Ref)
	if err != nil {
		return fmt.Errorf("wait for task %s: %w", job.Ref, err)
	}
	var doubled int64
	if err := result.Decode(&doubled); err != nil {
		return fmt.Errorf("decode the result of task %s: %w", job.Ref, err)
	}
	if doubled != 2*n {
		return fmt.Errorf("task %s doubled %d to %d", job.Ref, n, doubled)
	}
	return nil
}
