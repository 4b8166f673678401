package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

var taskName = regexp.MustCompile(`^\w[\w.-]{0,199}$`)

// Task names a kind of job, and the type of its arguments. Args is usually a struct, and must encode as a JSON object.
// A Task has no handler of its own, so producers and workers can share it in a small package:
//
//	var SendEmail = client.Task[Email]{Name: "send_email", Queue: "emails"}
//
// Its jobs are ordinary messages with the fanfold.task header, which the TypeScript and Python libraries run too.
type Task[Args any] struct {
	// Name has up to 200 letters, digits, underscores, dots and hyphens. Waiting jobs refer to it, so keep it stable.
	Name string
	// Queue is where the task's jobs wait. Any number of tasks can share a queue.
	Queue string
	// MaxAttempts makes a dead letter of a job that has failed so many times. With 1 it is not retried. The queue's
	// limit applies too, and with 0 it applies alone.
	MaxAttempts int
	// Backoff returns the wait after a failed attempt, which counts from 1. It replaces [Options.Backoff] for this task.
	Backoff func(attempt int) time.Duration

	options TaskOptions
}

// TaskOptions apply to a single job. They mean the same as the fields of [Message].
type TaskOptions struct {
	Key, ID    string
	Delay, TTL time.Duration
	Priority   uint8
	Headers    []Header
	// Queue replaces [Task.Queue]. It must be one of [TasksConfig.ExtraQueues], or a queue on which these Tasks work.
	Queue string
}

// TaskCall is a task with encoded arguments, as [Task.Prepare] returns it.
type TaskCall struct {
	message  Message
	rerouted bool // TaskOptions.Queue has chosen another queue
	err      error
}

// TasksConfig configures [NewTasks]. The zero value is ready to use.
type TasksConfig struct {
	// Queues holds settings by queue name. They are used only if the queue has to be created.
	Queues map[string]QueueOptions
	// ExtraQueues are for [TaskOptions.Queue]. By default, [Tasks.Work] takes their jobs too.
	ExtraQueues []string
	// Outbox is where [Task.EnqueueTx] writes.
	Outbox Outbox
}

// Tasks enqueues tasks, and runs those that have a handler. It is safe for concurrent use.
//
// It creates a missing queue on first use, with retries that last about eight hours. It never changes an existing
// queue, and returns an error instead of recreating a deleted queue whose topic was kept.
type Tasks struct {
	client     *Client // nil in a recorder
	isRecorder bool
	config     TasksConfig
	queues     sync.Map // from a name to its *taskQueue
	mu         struct {
		sync.Mutex
		handlers map[string]handledTask // by task name
		handled  []string               // the queues of those tasks
		recorded []Message
		ran      int // how many of the recorded jobs RunRecorded has run
	}
}

// NewTasks returns a Tasks that uses c. It makes no request.
func NewTasks(c *Client, config TasksConfig) *Tasks {
	if c == nil {
		panic("client.NewTasks: the client is nil; in a test, use NewTaskRecorder")
	}
	return &Tasks{client: c, config: config}
}

// taskOf returns the name of a job's task, or "". The last header counts, as it does in the other libraries.
func taskOf(m *Message) string {
	for _, h := range slices.Backward(m.Headers) {
		if h.Key == queuewire.HeaderTask {
			return string(h.Value)
		}
	}
	return ""
}

func (t Task[Args]) check() error {
	if !taskName.MatchString(t.Name) {
		return fmt.Errorf("invalid task name %q: use 1 to 200 letters, digits, underscores, and (except at the start) dots and hyphens", t.Name)
	}
	if t.Queue == "" {
		return fmt.Errorf("task %q has no queue; set Task.Queue", t.Name)
	}
	if t.MaxAttempts < 0 {
		return fmt.Errorf("task %q has a negative MaxAttempts; use 0 for the queue's limit", t.Name)
	}
	return nil
}

// Using returns a copy of the task whose jobs also get these options. A zero field keeps its earlier value.
func (t Task[Args]) Using(options TaskOptions) Task[Args] {
	o := &t.options
	o.Queue = cmp.Or(options.Queue, o.Queue)
	o.Key = cmp.Or(options.Key, o.Key)
	o.ID = cmp.Or(options.ID, o.ID)
	o.Delay = cmp.Or(options.Delay, o.Delay)
	o.TTL = cmp.Or(options.TTL, o.TTL)
	o.Priority = cmp.Or(options.Priority, o.Priority)
	if options.Headers != nil {
		o.Headers = options.Headers
	}
	return t
}

// Prepare encodes a call for [Tasks.EnqueueBatch] or [Tasks.Schedule], which return any error.
func (t Task[Args]) Prepare(args Args) TaskCall {
	if err := t.check(); err != nil {
		return TaskCall{err: err}
	}
	value, err := encodeArguments(&args)
	if err != nil {
		return TaskCall{err: invalidArguments(t.Name, err)}
	}
	o := &t.options
	m := Message{Topic: cmp.Or(o.Queue, t.Queue), Value: value, ID: o.ID, Delay: o.Delay, TTL: o.TTL, Priority: o.Priority}
	if o.Key != "" {
		m.Key = []byte(o.Key)
	}
	// Publishing keeps only the first content type.
	m.Headers = append([]Header{{Key: headerContent, Value: []byte("application/json")}}, o.Headers...)
	m.SetHeader(queuewire.HeaderTask, t.Name)
	return TaskCall{message: m, rerouted: m.Topic != t.Queue, err: m.check()}
}

// check refuses a call that is invalid, or that goes to a queue which no worker may know. A recorder has no such list.
func (ts *Tasks) check(call *TaskCall) error {
	queue := call.message.Topic
	if call.err != nil || !call.rerouted || ts.isRecorder || slices.Contains(ts.config.ExtraQueues, queue) {
		return call.err
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if !slices.Contains(ts.mu.handled, queue) {
		return fmt.Errorf("no task uses queue %q; to send jobs there, add it to TasksConfig.ExtraQueues", queue)
	}
	return nil
}

// Enqueue stores a job for the task. Like [Client.Publish], it retries until ctx ends. It returns
// [ErrInvalidArguments] if the handler would not receive args as they are.
func (t Task[Args]) Enqueue(ctx context.Context, tasks *Tasks, args Args) (Published, error) {
	result := tasks.EnqueueBatch(ctx, t.Prepare(args))[0]
	return result, result.Err
}

// EnqueueTx writes a job into the outbox, as [PublishTx] does. It contacts no broker, so it does not create the queue.
func (t Task[Args]) EnqueueTx(ctx context.Context, tasks *Tasks, tx Execer, args Args) error {
	call := t.Prepare(args)
	if err := tasks.check(&call); err != nil {
		return err
	}
	if tasks.isRecorder {
		tasks.record(call.message)
		return nil
	}
	return tasks.config.Outbox.PublishTx(ctx, tx, call.message)
}

// EnqueueBatch stores the jobs of any mix of tasks, and returns a result for each call. Some may be stored while
// others fail.
func (ts *Tasks) EnqueueBatch(ctx context.Context, calls ...TaskCall) []Published {
	results := make([]Published, len(calls))
	messages := make([]Message, 0, len(calls))
	failedQueues := map[string]error{}
	for i, call := range calls {
		queue := call.message.Topic
		switch err := ts.check(&call); {
		case err != nil:
			results[i].Err = err
		case ts.isRecorder:
			results[i] = ts.record(call.message)
		case ts.client == nil:
			results[i].Err = errRecorder
		default:
			if failedQueues[queue] == nil {
				failedQueues[queue] = ts.ensureQueue(ctx, queue)
			}
			results[i].Err = failedQueues[queue]
			if results[i].Err == nil {
				messages = append(messages, call.message)
			}
		}
	}
	if len(messages) == 0 {
		return results
	}
	published := ts.client.PublishJobs(ctx, messages...)
	for i := range results {
		if results[i].Err == nil {
			results[i] = published[0]
			published = published[1:]
		}
	}
	return results
}

// Schedule creates or updates a schedule that enqueues the call at each tick, as [Schedules.Create] does.
// The call supplies the schedule's Topic, Key, Value and Headers.
func (ts *Tasks) Schedule(ctx context.Context, spec Schedule, call TaskCall) (*ScheduleInfo, error) {
	m := call.message
	err := ts.check(&call)
	switch {
	case err != nil:
	case spec.Topic != "" || spec.Key != nil || spec.Value != nil || spec.Headers != nil:
		err = errors.New("the task supplies Topic, Key, Value and Headers; leave them empty")
	case m.ID != "" || m.Delay != 0 || m.TTL != 0 || m.Priority != 0:
		err = errors.New("a scheduled task supports only the Key and Headers options")
	case ts.client == nil:
		err = errRecorder
	default:
		err = ts.ensureQueue(ctx, m.Topic)
	}
	if err != nil {
		return nil, fmt.Errorf("create schedule %s: %w", spec.Name, err)
	}
	spec.Topic = m.Topic
	spec.Key = m.Key
	spec.Value = m.Value
	spec.Headers = m.outgoingHeaders()
	return ts.client.Schedules().Create(ctx, spec)
}

var errRecorder = errors.New("this Tasks has no broker; create it with NewTasks, in a test with the client of package fanfoldtest")

// NewTaskRecorder returns a Tasks for tests, which needs no broker or database. It validates and records what is
// enqueued, and runs nothing. Read the jobs with [Task.Recorded] or [Tasks.Recorded], or run them with [Tasks.RunRecorded].
func NewTaskRecorder() *Tasks { return &Tasks{isRecorder: true} }

func (ts *Tasks) record(m Message) Published {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	position := queuewire.RecordPosition{Offset: int64(len(ts.mu.recorded))}
	ts.mu.recorded = append(ts.mu.recorded, m)
	return Published{Name: position.In(m.Topic).String()}
}

// Recorded returns all jobs that a [NewTaskRecorder] has recorded, in order and with their options.
// It panics if ts is not a recorder, because a test that expects no jobs would always pass.
func (ts *Tasks) Recorded() []Message {
	if !ts.isRecorder {
		panic("client.Tasks.Recorded: use NewTaskRecorder to record tasks")
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Clone(ts.mu.recorded)
}

// Recorded returns the arguments of this task's jobs in a [NewTaskRecorder], as a handler would receive them.
// It panics if they cannot be decoded.
func (t Task[Args]) Recorded(recorder *Tasks) (all []Args) {
	for _, m := range recorder.Recorded() {
		if taskOf(&m) != t.Name {
			continue
		}
		var args Args
		if err := decodeArguments(m.Value, &args); err != nil {
			panic(invalidArguments(t.Name, err))
		}
		all = append(all, args)
	}
	return all
}

// maxRecordedRuns ends a test whose tasks enqueue each other forever.
const maxRecordedRuns = 10_000

// RunRecorded runs the jobs that a [NewTaskRecorder] has recorded since the last call, and those that they enqueue. They
// pass through the same encoding and middleware as in a worker, in the order of their enqueues. Delays are ignored,
// and the first error is returned instead of retried.
func (ts *Tasks) RunRecorded(ctx context.Context, middleware ...Middleware) error {
	if !ts.isRecorder {
		return errors.New("run recorded tasks: use NewTaskRecorder to record tasks")
	}
	dispatch, _ := ts.dispatcher()
	run := (&Options{Middleware: middleware}).wrap(dispatch)
	for range maxRecordedRuns {
		m := ts.nextRecorded()
		if m == nil {
			return nil
		}
		err := run(ctx, m)
		if v := m.in.verdict(); err == nil && v.kind != accept {
			err = fmt.Errorf("the handler has released or rejected the job: %s", v.reason)
		}
		if err != nil {
			return fmt.Errorf("run task %s: %w", taskOf(m), err)
		}
	}
	return fmt.Errorf("%d jobs have run, and there may be more; does a task always enqueue itself?", maxRecordedRuns)
}

// nextRecorded returns the oldest job that has not run, or nil.
func (ts *Tasks) nextRecorded() *Message {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.mu.ran == len(ts.mu.recorded) {
		return nil
	}
	sent := &ts.mu.recorded[ts.mu.ran]
	record := kgo.Record{Topic: sent.Topic, Key: sent.Key, Value: sent.Value, Headers: slices.Clone(sent.outgoingHeaders()), Offset: int64(ts.mu.ran)}
	ts.mu.ran++
	source := &logSource{client: &Client{log: slog.Default()}}
	return new(delivered(&record, &incoming{source: source, tries: 1, result: &pendingResult{}}))
}
