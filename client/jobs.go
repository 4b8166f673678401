package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Errors returned by operations on a single job.
var (
	// ErrNoJob means that no job with that name exists.
	ErrNoJob = errors.New("there is no such job")
	// ErrJobState means that the job's state does not allow the change, for example because it is running.
	ErrJobState = errors.New("the job is in another state")
)

// Name returns the name of a delivered message as a job, such as "emails:0:17": its topic, partition and offset.
func (m *Message) Name() string {
	return queuewire.JobName{Topic: m.Topic, Partition: m.Partition, Offset: m.Offset}.String()
}

// PublishJob is [Client.Publish], and returns the name of the job. For a duplicate, that is the name of the first job
// with its ID. [Client.PublishJobs] also reports whether a message was a duplicate.
func (c *Client) PublishJob(ctx context.Context, m Message) (name string, _ error) {
	published := c.PublishJobs(ctx, m)[0]
	return published.Name, published.Err
}

// JobState is the state of a job in one group.
type JobState struct {
	Group string
	// State is ready, locked, delayed, blocked, dead or finished. A finished job
	// may be done, cancelled or purged: see [Job.Result]. It is unknown while the broker cannot tell dead from finished; ask again.
	State       string
	Deliveries  int
	Until       time.Time // when its lock or its delay ends; zero: it has none
	Worker      string    // the worker that holds its lock
	WaitsFor    string    // why it is not delivered
	LastFailure string    // the reason of its last failed delivery, or why it is dead
	// History is set by [Jobs.Get]. It is nil if the job has had no attempt or is finished, and with Fanfold 0.5.
	History *History
}

// Job is a message of a queue, together with its state.
type Job struct {
	Name string
	JobState
	// Message is the job's content. It is nil in the result of a change, and if the record was deleted. It cannot be
	// acknowledged.
	Message *Message
	Others  []JobState // its states in the topic's other queues; set only by [Jobs.Get]
	Notes   []string   // explanations of any missing information
	// Result is set by [Jobs.Get] if the job has succeeded, and its queue still has the result.
	Result *Result
}

// Jobs inspects, changes and redrives the jobs of one group. Reading and searching jobs requires the same permissions
// as `fanfold queue peek`. Changing them requires an operator's permissions. Apache Kafka supports none of these calls.
type Jobs struct {
	client *Client
	group  string
}

// Jobs returns the job API for a group. An empty group means the group that is named after each job's topic.
func (c *Client) Jobs(group string) Jobs { return Jobs{c, group} }

// Get returns a job in any state. The error is [ErrNoJob] if there is none of that name.
func (j Jobs) Get(ctx context.Context, name string) (*Job, error) {
	return j.call(ctx, name, queuewire.JobCall{})
}

// Cancel finishes a job that waits, so that no worker gets it. Like all changes, it returns the job as it is afterwards,
// or [ErrJobState] if the job's state does not allow it.
func (j Jobs) Cancel(ctx context.Context, name string) (*Job, error) {
	return j.call(ctx, name, queuewire.JobCall{Action: queuewire.CancelJob})
}

// CancelRunning is like Cancel, but also cancels a running job. The worker finds out when it next extends the lock: the
// context of its [Handler] ends with [ErrCancelled]. The error is [ErrJobState] while the job is acknowledged in an
// open transaction.
func (j Jobs) CancelRunning(ctx context.Context, name string) (*Job, error) {
	return j.call(ctx, name, queuewire.JobCall{Action: queuewire.CancelRunningJob})
}

// RunNow ends the delay or the backoff of a job. Earlier jobs with its key still come first.
func (j Jobs) RunNow(ctx context.Context, name string) (*Job, error) {
	return j.call(ctx, name, queuewire.JobCall{Action: queuewire.RunJob})
}

// Reschedule sets when a job that waits is due, at most 365 days from now. Later jobs with its key wait for it.
func (j Jobs) Reschedule(ctx context.Context, name string, at time.Time) (*Job, error) {
	if at.IsZero() {
		return nil, fmt.Errorf("reschedule job %s: the time is zero; to run it at once, call RunNow", name)
	}
	return j.call(ctx, name, queuewire.JobCall{Action: queuewire.RescheduleJob, AtMillis: new(at.UnixMilli())})
}

// RetryOptions edit a dead job before it is retried. The zero value retries it unchanged. The key cannot be changed.
type RetryOptions struct {
	Value   []byte   // nil keeps the current value
	Headers []Header // replace headers of the same name; a nil value removes the header
	// Republish allows publishing a copy even if the topic's other groups would receive it too, or the topic is compacted.
	Republish bool
	// From is the queue that holds the job's dead letter. It is needed only if AMQP routed the dead letter to several
	// queues.
	From string
}

// Retry redelivers a dead job as if it were new. If the job is edited or its record was deleted, a copy is published
// instead. The copy has a new name, and publishing it requires write permission on the topic.
func (j Jobs) Retry(ctx context.Context, name string, o RetryOptions) (*Job, error) {
	call := queuewire.JobCall{Action: queuewire.RetryJob, Republish: o.Republish, From: o.From}
	if o.Value != nil || len(o.Headers) > 0 {
		call.Edit = &queuewire.JobEdit{Value: o.Value}
	}
	for _, h := range o.Headers {
		call.Edit.Headers = append(call.Edit.Headers, queuewire.JobHeader(h))
	}
	return j.call(ctx, name, call)
}

// Delete removes the dead letter of a dead job.
func (j Jobs) Delete(ctx context.Context, name string) (*Job, error) {
	return j.call(ctx, name, queuewire.JobCall{Action: queuewire.DeleteJob})
}

// Search selects jobs. All of its conditions must hold.
type Search struct {
	ID     string   // [Message.ID], the header fanfold.id, or the message id of SQS or AMQP
	Key    []byte   // nil: any
	Filter string   // text in key, value or headers, or a term such as order.id=17; see docs/guides/jobs.md
	States []string // nil: all
	After  string   // [Found.Next] of the page before
	Most   int      // jobs on a page, up to 100; 0: 100
}

// Found is one page of a search. It may have no jobs although more follow.
type Found struct {
	Jobs           []*Job
	Searched, Left int64    // offsets that were searched so far, and that are left
	Next           string   // empty: the search is complete
	Notes          []string // what could not be searched
}

// Find searches the jobs of a queue in all states for about two seconds: first the dead ones, then the others from
// the newest on.
func (j Jobs) Find(ctx context.Context, queue string, s Search) (*Found, error) {
	a, err := j.ask(ctx, queuewire.Call{Find: &queuewire.FindJobs{
		Queue: queuewire.Queue{Topic: queue, Group: cmp.Or(j.group, queue)},
		ID:    s.ID, Key: s.Key, Filter: s.Filter, States: s.States, After: s.After, Most: s.Most,
	}})
	if err != nil {
		return nil, fmt.Errorf("search the jobs of queue %s: %w", queue, err)
	}
	found := &Found{Searched: a.Found.Searched, Left: a.Found.Left, Next: a.Found.Next, Notes: a.Found.Notes}
	for i := range a.Found.Jobs {
		found.Jobs = append(found.Jobs, jobOf(&a.Found.Jobs[i]))
	}
	return found, nil
}

// selectJob sets the fields of a call that select its job. name may be a Published.Ref.
func (j Jobs) selectJob(call *queuewire.JobCall, name string) (err error) {
	name, call.Identity = queuewire.CutIdentity(name)
	call.Name, err = queuewire.ParseJobName(name)
	call.Group = cmp.Or(j.group, call.Name.Topic)
	return err
}

func (j Jobs) call(ctx context.Context, name string, call queuewire.JobCall) (*Job, error) {
	if err := j.selectJob(&call, name); err != nil {
		return nil, err
	}
	if call.Identity != "" && call.Action != queuewire.ShowJob { // only a lookup checks the identity
		if _, err := j.Get(ctx, name); err != nil {
			return nil, err
		}
	}
	a, err := j.ask(ctx, queuewire.Call{Job: &call})
	switch {
	case err == nil:
		return jobOf(&a.Job), nil
	case errors.Is(err, kerr.ResourceNotFound):
		err = taggedError{err, ErrNoJob}
	case queuewire.CauseOf(err) == queuewire.OtherState:
		err = taggedError{err, ErrJobState}
	}
	return nil, fmt.Errorf("%s job %s: %w", cmp.Or(call.Action, "show"), name, err)
}

// taggedError wraps an error so that errors.Is also matches tag.
type taggedError struct {
	error
	tag error
}

func (e taggedError) Unwrap() []error { return []error{e.error, e.tag} }

// jobCallMillis is how long a broker may take for a call about jobs.
const jobCallMillis = 25_000

func (j Jobs) ask(ctx context.Context, call queuewire.Call) (*queuewire.Answer, error) {
	return j.client.call(ctx, call, queuewire.NoJobCalls)
}

// call sends a request to any broker. unknown is the error text for brokers that do not support the call.
func (c *Client) call(ctx context.Context, call queuewire.Call, unknown string) (*queuewire.Answer, error) {
	return c.callOver(ctx, c.producer, call, unknown)
}

func (c *Client) callOver(ctx context.Context, to *kgo.Client, call queuewire.Call, unknown string) (*queuewire.Answer, error) {
	if err := c.checkVersion(ctx, c.producer); err != nil {
		return nil, c.dials.explain(err)
	}
	call.TimeoutMillis = jobCallMillis
	switch a, err := call.Ask(ctx, to); {
	case err != nil:
		return nil, c.dials.explain(err)
	case a == nil:
		return nil, taggedError{errors.New(unknown), errors.ErrUnsupported}
	case a.Failure != nil:
		return nil, a.Failure
	default:
		return a, nil
	}
}

func jobOf(w *queuewire.Job) *Job {
	j := &Job{Name: w.Name.String(), JobState: jobStateOf(&w.JobState), Notes: w.Notes, Result: resultOf(w.Result)}
	for i := range w.Others {
		j.Others = append(j.Others, jobStateOf(&w.Others[i]))
	}
	if r := w.Record; r != nil {
		m := &Message{Topic: w.Name.Topic, Partition: w.Name.Partition, Offset: w.Name.Offset, Key: r.Key, Value: r.Value, Time: time.UnixMilli(r.Timestamp)}
		for _, h := range r.Headers {
			m.Headers = append(m.Headers, Header(h))
		}
		m.ID = idOf(m.Headers)
		m.Priority = priorityOf(m.Headers)
		j.Message = m
	}
	return j
}

func jobStateOf(w *queuewire.JobState) JobState {
	s := JobState{
		Group: w.Group, State: w.State.String(), Deliveries: int(w.Deliveries), Worker: cmp.Or(w.Worker, w.Member),
		WaitsFor: w.WaitsFor, LastFailure: w.Failure, History: historyOf(w.History),
	}
	if w.UntilMillis != 0 {
		s.Until = time.UnixMilli(w.UntilMillis)
	}
	return s
}
