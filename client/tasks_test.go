//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// interop/libraries has the scenarios that all three libraries share.

func emailTask(queue string) client.Task[Email] { return client.Task[Email]{Name: queue, Queue: queue} }

func TestTaskBatchCreatesQueuesAndReportsEachCall(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "old", client.QueueOptions{MaxDeliveries: 3}))
	tasks := client.NewTasks(c, client.TasksConfig{Queues: map[string]client.QueueOptions{
		"old": {MaxDeliveries: 9}, "own": {MaxDeliveries: 9}, "period": {RetryFor: 8 * time.Hour}, "bad": {Start: client.StartOldest},
	}})
	var calls []client.TaskCall
	for _, queue := range []string{"old", "bad", "own", "no name", "period", "usual", "old"} {
		calls = append(calls, emailTask(queue).Prepare(Email{}))
	}
	var names []string
	for _, result := range tasks.EnqueueBatch(t.Context(), calls...) {
		if result.Err != nil {
			result.Name = "failed"
		}
		names = append(names, result.Name)
	}
	if fmt.Sprint(names) != "[old:0:0 failed own:0:0 failed period:0:0 usual:0:0 old:0:1]" {
		t.Errorf("the results are %v", names)
	}
	for queue, want := range map[string]string{"old": "3", "own": "9", "period": "22", "usual": "17"} {
		if got := ownConfigs(t, c, queue)[setting.Deliveries]; got != want {
			t.Errorf("%s has the limit %s, want %s", queue, got, want)
		}
	}
}

func TestTasksWarnIfAnExistingQueueDiffers(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	existing := client.QueueOptions{RetryFor: 24 * time.Hour, MaxRunningTime: 5 * time.Minute}
	must(t, b.Client().CreateQueue(t.Context(), "orders", existing))
	for _, test := range []struct {
		declared client.QueueOptions
		flags    string // of the command in the warning; empty: there is no warning
	}{
		{client.QueueOptions{RetryFor: 72 * time.Hour}, "--retry-for 3d"},
		{client.QueueOptions{MaxRunningTime: time.Hour}, "-c fanfold.delivery.max.running.ms=3600000"},
		{client.QueueOptions{KeepResults: time.Hour}, "-c fanfold.results.keep.ms=3600000"},
		{existing, ""},
		{client.QueueOptions{MaxRunningTime: 5 * time.Minute}, ""},                                      // the library's default retries do not count
		{client.QueueOptions{Configs: map[string]string{"share.record.lock.duration.ms": "30000"}}, ""}, // the default
		{client.QueueOptions{}, ""},
	} {
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Logger: logger})
		must(t, err)
		tasks := client.NewTasks(c, client.TasksConfig{Queues: map[string]client.QueueOptions{"orders": test.declared}})
		err = tasks.EnqueueBatch(t.Context(), emailTask("orders").Prepare(Email{}))[0].Err
		c.Close()
		must(t, err)
		_, rest, _ := strings.Cut(log.String(), "fanfold queue create orders ")
		if flags, _, _ := strings.Cut(rest, `"`); flags != test.flags {
			t.Errorf("with %+v, the log is %q", test.declared, log.String())
		}
	}
}

func TestTaskWorkerEndsWithItsFirstError(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("present")
	tasks := client.NewTasks(b.Client(), client.TasksConfig{})
	emailTask("present").Handle(tasks, deliver)
	emailTask("missing").Handle(tasks, deliver)
	if err := tasks.Work(t.Context(), client.Options{RequireQueue: true}); !errors.Is(err, client.ErrNoQueue) {
		t.Errorf("the error is %v", err)
	}
	if err := tasks.Work(t.Context(), client.Options{}, "other"); !strings.Contains(fmt.Sprint(err), `no task of queue "other"`) {
		t.Errorf("the error is %v", err)
	}
}

func TestTasksStartDuringAnOutage(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, _ := startCluster(t, "jobs", 1)
		for id := range int32(3) {
			cluster.Node(id+1).Kill(crashfs.DropAll, true)
		}
		c, _ := loggingClient(t, cluster.Addresses(), kgo.Dialer(cluster.ClientHost(3).Dialer()))
		defer c.Close()
		tasks := client.NewTasks(c, client.TasksConfig{})
		seen := newTally()
		SendEmail.Handle(tasks, func(ctx context.Context, _ Email, m *client.Message) error { return seen.handler(ctx, m) })
		defer work(t, func(ctx context.Context) error { return tasks.Work(ctx, client.Options{}) })()

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if err := signUp(ctx, tasks, "lost"); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrUncertain) {
			t.Errorf("the error is %v", err)
		}
		must(t, tasks.Work(ctx, client.Options{}))
		must(t, cluster.Heal())
		var producers sync.WaitGroup
		for _, address := range numbered(5) {
			producers.Go(func() { check(signUp(t.Context(), tasks, address)) })
		}
		producers.Wait()
		seen.await(t, 5)
	})
}

// A worker may ask a node for the topic before that node has heard of the queue that another worker has just created.
func TestTaskWorkerStartsWhileANodeLags(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		for round := range 9 {
			cluster.Net.HealAll()
			for from := range 3 {
				cluster.Net.Slow(cluster.Net.Host(from+1), cluster.Net.Host(round%3+1), 200*time.Millisecond)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			var workers sync.WaitGroup
			for range 4 {
				tasks := client.NewTasks(c, client.TasksConfig{})
				emailTask(fmt.Sprint("new-", round)).Handle(tasks, deliver)
				workers.Go(func() {
					if err := tasks.Work(ctx, client.Options{}); err != nil {
						t.Error(err)
					}
				})
			}
			workers.Wait()
			cancel()
		}
	})
}

// BenchmarkTaskWorker compares a task with a plain handler that decodes the same JSON.
func BenchmarkTaskWorker(b *testing.B) {
	for _, kind := range []string{"plain", "task"} {
		b.Run("handler="+kind, func(b *testing.B) {
			c := fanfoldtest.Start(b).Client()
			tasks := client.NewTasks(c, client.TasksConfig{})
			calls := make([]client.TaskCall, b.N)
			for i := range calls {
				calls[i] = SendEmail.Prepare(Email{To: "ada@example.com", Text: "Welcome!"})
			}
			must(b, tasks.EnqueueBatch(b.Context(), calls...)[0].Err)
			var unfinished sync.WaitGroup
			unfinished.Add(b.N)
			handler := func(context.Context, Email, *client.Message) error {
				unfinished.Done()
				return nil
			}
			SendEmail.Handle(tasks, handler)
			b.ResetTimer()
			work(b, func(ctx context.Context) error {
				options := client.Options{Concurrency: 64}
				if kind == "task" {
					return tasks.Work(ctx, options)
				}
				return c.Subscribe(ctx, SendEmail.Queue, client.Handle(handler), options)
			})
			unfinished.Wait()
		})
	}
}

func TestTasksHaveTheirOwnRetriesAndQueues(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	tasks := client.NewTasks(c, client.TasksConfig{ExtraQueues: []string{"bulk"}})
	once := client.Task[Email]{Name: "once", Queue: "q", MaxAttempts: 1}
	thrice := client.Task[Email]{Name: "thrice", Queue: "q", MaxAttempts: 3, Backoff: func(int) time.Duration { return time.Millisecond }}
	fail := func(context.Context, Email, *client.Message) error { return errors.New("out of paper") }
	once.Handle(tasks, fail)
	thrice.Handle(tasks, fail)
	if _, err := once.Using(client.TaskOptions{Queue: "blk"}).Enqueue(t.Context(), tasks, Email{}); err == nil {
		t.Error("a job was sent to a queue that no worker knows")
	}
	for _, result := range tasks.EnqueueBatch(t.Context(), once.Prepare(Email{}), thrice.Using(client.TaskOptions{Queue: "bulk"}).Prepare(Email{})) {
		must(t, result.Err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() {
		if err := tasks.Work(ctx, client.Options{}); err != nil {
			t.Error(err)
		}
	})
	for name, attempts := range map[string]int{"q:0:0": 1, "bulk:0:0": 3} {
		if _, err := c.Jobs("").Wait(t.Context(), name); !errors.Is(err, client.ErrJobDead) {
			t.Fatalf("the wait for job %s has returned %v", name, err)
		}
		job, err := c.Jobs("").Get(t.Context(), name)
		must(t, err)
		if len(job.History.Attempts) != attempts {
			t.Errorf("job %s has ended as %+v, want %d attempts", name, job, attempts)
		}
	}
}

// The older worker lacks the task, so its failure must not use up the task's only attempt. A timeout does.
func TestOnlyAttemptSurvivesAnOlderWorker(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{MaxDeliveries: 9, Backoff: time.Millisecond, MaxRunningTime: time.Second}))
	tasks := client.NewTasks(c, client.TasksConfig{})
	once := client.Task[Email]{Name: "once", Queue: "q", MaxAttempts: 1}
	var runs atomic.Int32
	once.Handle(tasks, func(ctx context.Context, _ Email, _ *client.Message) error {
		runs.Add(1)
		<-ctx.Done()
		return ctx.Err()
	})
	likeOlderWorker := func(next client.Handler) client.Handler {
		return func(ctx context.Context, m *client.Message) error {
			if m.Attempt() == 1 {
				return client.ErrUnknownTask
			}
			return next(ctx, m)
		}
	}
	job, err := once.Enqueue(t.Context(), tasks, Email{})
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	working.Go(func() {
		if err := tasks.Work(ctx, client.Options{Middleware: []client.Middleware{likeOlderWorker}}); err != nil {
			t.Error(err)
		}
	})
	_, err = c.Jobs("").Wait(t.Context(), job.Name)
	stop()
	working.Wait()
	if !errors.Is(err, client.ErrJobDead) || runs.Load() != 1 {
		t.Errorf("the task has run %d times, and has ended with %v", runs.Load(), err)
	}
}

// Only an outage postpones a job whose history is needed. Any other error would postpone it for ever.
func TestJobFailsIfItsHistoryIsRefused(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{MaxDeliveries: 3, Backoff: time.Millisecond}))
	tasks := client.NewTasks(c, client.TasksConfig{})
	once := client.Task[Email]{Name: "once", Queue: "q", MaxAttempts: 1}
	once.Handle(tasks, deliver)
	misname := func(next client.Handler) client.Handler {
		return func(ctx context.Context, m *client.Message) error {
			if m.Attempt() == 1 {
				return client.ErrUnknownTask
			}
			missing := *m
			missing.Offset += 100
			return next(ctx, &missing)
		}
	}
	_, err := once.Enqueue(t.Context(), tasks, Email{})
	must(t, err)
	work(t, func(ctx context.Context) error {
		return tasks.Work(ctx, client.Options{Middleware: []client.Middleware{misname}})
	})
	if reason := b.DeadLetters("q", 1)[0].Reason; !strings.Contains(reason, "read the job's history") {
		t.Errorf("the dead letter has the reason %q", reason)
	}
}

func TestRecordedTasksRunThroughTheMiddleware(t *testing.T) {
	t.Parallel()
	tasks := client.NewTaskRecorder()
	var seen []string
	jam := errors.New("paper jam")
	emailTask("outer").Handle(tasks, func(ctx context.Context, e Email, _ *client.Message) error {
		_, err := emailTask("inner").Using(client.TaskOptions{Delay: time.Hour}).Enqueue(ctx, tasks, e)
		return err
	})
	emailTask("inner").Handle(tasks, func(_ context.Context, e Email, m *client.Message) error {
		seen = append(seen, fmt.Sprint(e.To, " ", m.Attempt()))
		return jam
	})
	_, err := emailTask("outer").Enqueue(t.Context(), tasks, Email{To: "ada"})
	must(t, err)
	err = tasks.RunRecorded(t.Context(), func(next client.Handler) client.Handler {
		return func(ctx context.Context, m *client.Message) error {
			seen = append(seen, m.Topic)
			return next(ctx, m)
		}
	})
	if !errors.Is(err, jam) || fmt.Sprint(seen) != "[outer inner ada 1]" {
		t.Errorf("the run has seen %v, and returned %v", seen, err)
	}
}

func TestTasksWarnOfAMisspelledQueue(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c, err := client.New(client.Config{Brokers: []string{fanfoldtest.Start(t).Addr()}, Logger: logger})
	must(t, err)
	tasks := client.NewTasks(c, client.TasksConfig{Queues: map[string]client.QueueOptions{"email": {}, "reports": {}}})
	_, err = emailTask("emails").Enqueue(t.Context(), tasks, Email{})
	c.Close()
	must(t, err)
	if !strings.Contains(log.String(), "queue=emails name=email") || strings.Contains(log.String(), "reports") {
		t.Errorf("the log is %q", log.String())
	}
}
