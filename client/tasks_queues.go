package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/spelling"
	"github.com/fanfold/fanfold/internal/wait"
)

// taskRetries last about eight hours. They are not written as a retry period, which older brokers refuse.
var taskRetries = map[string]string{setting.Deliveries: "17", setting.Backoff: "10000"}

// shortRetries is how long a rolling deploy may take, during which old workers fail the jobs of new tasks.
const shortRetries = 10 * time.Minute

// taskQueue lets concurrent callers share the creation of a queue.
type taskQueue struct {
	turn    chan struct{} // a lock that a caller can stop waiting for
	ensured atomic.Bool
}

// ensureQueue creates a queue if it is missing. After its first success, it makes no more requests.
func (ts *Tasks) ensureQueue(ctx context.Context, queue string) error {
	entry, known := ts.queues.Load(queue)
	if !known {
		entry, _ = ts.queues.LoadOrStore(queue, &taskQueue{turn: make(chan struct{}, 1)})
	}
	q, _ := entry.(*taskQueue)
	if q.ensured.Load() {
		return nil
	}
	var err error
	select {
	case q.turn <- struct{}{}:
		if !q.ensured.Load() {
			ts.warnOfTypingErrors(queue)
			err = ts.client.createTaskQueue(ctx, queue, ts.config.Queues[queue])
			q.ensured.Store(err == nil)
		}
		<-q.turn
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("prepare queue %s: %w", queue, ts.client.dials.explain(err))
	}
	return nil
}

// warnOfTypingErrors logs settings that seem to be meant for a queue that has none. It cannot refuse them, because a
// program does not register the tasks that it only enqueues.
func (ts *Tasks) warnOfTypingErrors(queue string) {
	if _, configured := ts.config.Queues[queue]; configured {
		return
	}
	ts.mu.Lock()
	handled := ts.mu.handled
	ts.mu.Unlock()
	for name := range ts.config.Queues {
		_, used := ts.queues.Load(name)
		used = used || slices.Contains(handled, name) || slices.Contains(ts.config.ExtraQueues, name)
		if !used && spelling.Distance(strings.ToLower(name), strings.ToLower(queue)) <= max(2, len(queue)/3) {
			ts.client.log.Warn("TasksConfig.Queues has no settings for a task's queue, but has some for a similar name that no task has used", "queue", queue, "name", name)
		}
	}
}

func taskQueueSpec(queue string, options QueueOptions) (queuewire.Spec, []typedField, error) {
	spec, fields, err := options.spec(queue)
	if options.Group != "" || spec.Configs[setting.Reset] != "" {
		err = errors.New("TasksConfig.Queues does not support Group or Start; to recreate a deleted queue, use Client.CreateQueue")
	}
	spec.Mode = queuewire.OnlyCreate
	if options.RetryFor == 0 {
		chosen := spec.Configs
		spec.Configs = maps.Clone(taskRetries)
		maps.Copy(spec.Configs, chosen)
	}
	return spec, fields, err
}

// createTaskQueue waits through an outage, until ctx ends.
func (c *Client) createTaskQueue(ctx context.Context, queue string, options QueueOptions) error {
	spec, fields, err := taskQueueSpec(queue, options)
	if err != nil {
		return err
	}
	o := outage{topic: queue, group: queue, rotation: &c.rotation}
	for try := 0; ctx.Err() == nil; try++ {
		err := o.ask(ctx, &c.dials, func(ctx context.Context) error {
			made, err := c.makeQueue(ctx, c.groups, spec)
			if err != nil {
				return err
			}
			if note := made.MissingNote(spec.Queue); note != "" {
				c.log.Warn(note, "queue", queue)
			}
			return nil
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, kerr.GroupAuthorizationFailed), errors.Is(err, kerr.TopicAuthorizationFailed):
			return nil // the producer or worker role; publishing or subscribing reports a missing queue
		case queuewire.CauseOf(err) == queuewire.WasDeleted:
			return fmt.Errorf("%w while its topic stayed, so its finished jobs would run again; "+
				"create it with: fanfold queue create %s --retry-for 8h --from end (which skips all jobs in the topic) or --from beginning (which runs them all)", err, queue)
		case !passes(err) && !c.rotation.awaits(err) && !errors.Is(err, errNoHandshake):
			return withFieldName(err, fields)
		}
		if hopeless := o.hopeless(err, time.Now()); hopeless != nil {
			return hopeless
		}
		if try == 1 {
			c.log.Warn("the queue cannot be set up yet; trying again", "queue", queue, "cause", err)
		}
		wait.For(ctx, retries.Pause(try))
		c.producer.ForceMetadataRefresh() // franz-go keeps a dead broker until a list of the brokers lacks it
	}
	return ctx.Err()
}

// warnOfShortRetries logs if a queue's retries would not outlast a deploy. backoff is the worker's own, or nil.
// attempts has the limits of the queue's tasks.
func (c *Client) warnOfShortRetries(ctx context.Context, queue string, backoff func(int) time.Duration, attempts map[string]int) {
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: queue, Group: queue}, Mode: queuewire.OnlyCreate, DryRun: true}
	a, err := c.call(ctx, queuewire.Call{Create: &spec}, "a Fanfold broker is required")
	if err != nil || a.Made.Retries == nil || a.Made.Retries.MaxDeliveries < 0 {
		return // the subscription reports outages and refusals
	}
	for task, most := range attempts {
		if limit := a.Made.Retries.MaxDeliveries; most > limit {
			c.log.Warn("a task allows more attempts than its queue", "task", task, "attempts", most, "queue", queue, "limit", limit)
		}
	}
	if period := retryPeriod(a.Made.Retries, backoff); period < shortRetries {
		text := fmt.Sprintf("the queue retries a failed job for only %d seconds, so a deploy or a short outage can turn jobs into dead letters", period/time.Second)
		c.log.Warn(text, "queue", queue, "remedy", "fanfold queue create "+queue+" --retry-for 8h --backoff 10s")
	}
}

// retryPeriod returns how long a job is retried, up to about shortRetries. A worker's own backoff overrides the queue's.
func retryPeriod(r *queuewire.Retries, backoff func(int) time.Duration) time.Duration {
	if backoff == nil && r.PeriodMillis == 0 {
		backoff = growing
	}
	var own time.Duration
	for attempt := 1; backoff != nil && attempt < r.MaxDeliveries && own < shortRetries; attempt++ {
		own += backoff(attempt)
	}
	return cmp.Or(own, time.Duration(min(r.PeriodMillis, shortRetries.Milliseconds()))*time.Millisecond)
}
