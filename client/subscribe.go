package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/heldjobs"
)

// Handler works on a message. If it returns nil, the message is done. After an error it comes
// again, later each time. After an error of [Reject] it becomes a dead letter. [Snooze] puts it off without a failure.
//
// The context has the values of the one that Subscribe was called with. It does not end with
// that one, but when [Options.Grace] or [Options.Timeout] is over, or when the message is lost:
// then its [context.Cause] is [ErrLost], and another worker may have the message. It also ends with
// [ErrCancelled] or [ErrRanTooLong]. At the end of the grace period its cause is [ErrShutdown], and
// [ShuttingDown] reports when that period begins.
//
// An error or a panic during a shutdown, or up to 250 ms before one, interrupts the message (see [Message.Interrupt]).
// That also holds if the handler itself cancels the context of Subscribe. [Reject], [RetryAfter] and [Snooze] keep their
// effect, and so does [Message.Fail].
type Handler func(ctx context.Context, m *Message) error

// Middleware wraps a handler, for error reporting, tracing or cleanup after each message. What the
// wrapping handler returns decides what becomes of the message.
type Middleware func(next Handler) Handler

// Options say how to work on a queue or read a stream. The zero value is ready to use.
type Options struct {
	// Group is the share group that works on the queue. Each group gets all messages of a
	// topic, and its members share them. Empty means a group with the name of the queue, as
	// `fanfold queue create` makes it. A group that is new is made as by [Client.CreateQueue].
	Group string
	// Concurrency is how many handlers run at a time. Zero means 1.
	Concurrency int
	// Backoff says how long a message waits after a failed delivery. Its argument is the
	// [Message.Attempt]. Nil means the queue's backoff. If the queue has none, it means 1 s, 4 s,
	// 16 s and so on, up to 10 minutes. In a stream the limit is 30 seconds.
	Backoff func(delivery int) time.Duration
	// Grace is how long handlers may go on after the context of Subscribe has ended. Then their
	// own context ends with [ErrShutdown]. Zero means that it never does.
	Grace time.Duration
	// BatchSize and BatchWait are for SubscribeBatch and SubscribeBatchInOrder: the most messages of a batch, and how long
	// to wait for more after the first one. Zero means 100 messages and 100 ms.
	BatchSize int
	BatchWait time.Duration
	// Timeout is how long a handler may take. Then its context ends. Zero means no limit. In a queue,
	// the attempt fails if the handler has still not returned five seconds later.
	Timeout time.Duration
	// RequireQueue returns [ErrNoQueue] if the group does not work on the topic yet. Without it, a
	// misspelt Group makes a new queue, which runs all old messages of the topic again. SubscribeInOrder
	// refuses this option, because it needs no queue.
	RequireQueue bool
	// Middleware wraps the handler of Subscribe or SubscribeInOrder. The first one is the outermost.
	// The other methods refuse this option, because they have no [Handler].
	Middleware []Middleware

	// The remaining options are only for consumer groups: see [Client.SubscribeInOrder].

	// Start or StartAt says where a new group begins: at the oldest message, which is the default, at the end of the
	// topic, or at the first message of each partition from that time on. Neither moves a group that has committed
	// offsets. Partitions that are added later are read from their oldest message.
	Start   Start
	StartAt time.Time
	// DeadLetterTopic receives a copy of each rejected message, before the message's offset is committed. The topic is
	// created if it is missing. If the copy cannot be written, the subscription returns the error.
	DeadLetterTopic string
	// ReadUncommitted also delivers the messages of open and aborted transactions.
	ReadUncommitted bool
}

// checkForQueue refuses the options that a queue would ignore.
func (o *Options) checkForQueue() error {
	if o.Start != 0 || !o.StartAt.IsZero() || o.DeadLetterTopic != "" || o.ReadUncommitted {
		return errors.New("Options.Start, StartAt, DeadLetterTopic and ReadUncommitted are for SubscribeInOrder; configure a queue with CreateQueue")
	}
	return nil
}

// wrap applies the middleware to a handler.
func (o *Options) wrap(handler Handler) Handler {
	for _, middleware := range slices.Backward(o.Middleware) {
		handler = middleware(handler)
	}
	return handler
}

// closeWithin is how long to wait for the broker's answer to the last acknowledgements.
const closeWithin = 10 * time.Second

var errNoResults = errors.New("its results were not published by AckWith")

// limit applies the time-out to the context of a handler.
func (o *Options) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if o.Timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, o.Timeout)
}

func (o Options) withDefaults(queue string) (Options, error) {
	switch {
	case queue == "":
		return o, errors.New("the name of the queue is empty")
	case o.Concurrency < 0 || o.BatchSize < 0 || o.BatchWait < 0 || o.Grace < 0 || o.Timeout < 0:
		return o, errors.New("an option is negative")
	case slices.ContainsFunc(o.Middleware, func(m Middleware) bool { return m == nil }):
		return o, errors.New("an entry of Options.Middleware is nil")
	}
	if o.Group == "" {
		o.Group = queue
	}
	o.Concurrency = max(o.Concurrency, 1)
	if o.BatchSize == 0 {
		o.BatchSize = 100
	}
	if o.BatchWait == 0 {
		o.BatchWait = 100 * time.Millisecond
	}
	return o, nil
}

// rejection is an error that rejects the message.
type rejection struct{ error }

func (r rejection) Unwrap() error { return r.error }

// Reject returns an error with which a handler gives a message up: it goes to the dead letters,
// with the error's text, and is not tried again. Reject(nil) is nil.
func Reject(err error) error {
	if err == nil {
		return nil
	}
	return rejection{usableError(err)}
}

// postponed is an error that says when the message comes again.
type postponed struct {
	error
	delay time.Duration
}

func (p postponed) Unwrap() error { return p.error }

// RetryAfter returns an error with which a handler says how long the message waits until it
// comes again. RetryAfter(d, nil) is nil.
func RetryAfter(d time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return postponed{usableError(err), max(d, time.Millisecond)}
}

// Subscribe calls handler for each message of a queue, until ctx ends. Then it takes no more
// messages, waits for the handlers that run, and returns nil when the broker knows what they
// have done. While a handler runs, its message stays its own, up to [QueueOptions.MaxRunningTime].
//
// A message whose last two workers were lost may be what crashes them, so it runs alone: all calls of
// Subscribe and SubscribeBatch in the process finish their handlers, and pause until it has run. The pause
// ends after ten seconds at the latest, or after four times as long for each further worker that was lost.
//
// If no broker can be reached, Subscribe waits until there is one. It returns the errors that
// waiting cannot cure: a wrong login, wrong TLS, missing rights, a group that is no share group, a
// queue that was deleted, and a topic that is missing or has been gone for ten seconds.
func (c *Client) Subscribe(ctx context.Context, queue string, handler Handler, options Options) error {
	o, err := options.withDefaults(queue)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	m, err := c.newMember(queue, &o, o.Concurrency)
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", queue, err)
	}
	handler = o.wrap(handler)
	return c.subscribe(ctx, m, &o, func(running context.Context, w *worker, m *Message) {
		if !w.enter(m.in, 1, ctx.Done()) {
			m.decide(verdict{kind: release, delay: notStarted})
			return
		}
		defer m.in.leave()
		if o.Timeout > 0 {
			defer c.failIfHung(&o, m).Stop()
		}
		c.handle(running, m, handler, &o)
	})
}

// subscribe calls work for the messages of a member until ctx ends.
func (c *Client) subscribe(ctx context.Context, m *member, o *Options, work func(context.Context, *worker, *Message)) error {
	if o.Backoff == nil {
		o.Backoff = m.usualBackoff()
	}
	active, beginShutdown := context.WithCancel(ctx)
	defer beginShutdown()
	running, stopHandlers := handlerContext(active)
	defer stopHandlers()
	m.active = active
	m.pool = &pool{ready: m.ready, limit: o.Concurrency, work: func(w *worker, next *Message) {
		if m.abandoned.Load() > 0 && next.in.hangsTooOften(o.Concurrency) {
			next.Release(o.Backoff(next.Attempt()), "the handler of an earlier delivery has run for too long, and has not returned")
			return
		}
		work(w.context(running), w, next)
	}}
	m.ready.more = m.pool.more
	heldjobs.Attach(ctx, func() bool { return slices.ContainsFunc(m.partitions(), (*partition).busy) })
	m.isolator = c.isolator
	defer m.isolator.register(m)()
	c.subscriptions.Add(1)
	defer c.subscriptions.Add(-1)
	if err := m.join(ctx); err != nil {
		if ctx.Err() != nil && !errors.As(err, new(*kgo.ErrFirstReadEOF)) {
			return nil
		}
		return fmt.Errorf("subscribe: %w", err)
	}
	select {
	case <-ctx.Done():
	case <-m.mu.fatal:
	}
	beginShutdown()
	m.stop()
	if o.Grace > 0 {
		defer time.AfterFunc(o.Grace, stopHandlers).Stop()
	}
	m.awaitHandlers(running)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWithin)
	defer cancel()
	m.close(last)
	return m.failure()
}

// failIfHung fails the messages of a handler that ignores Options.Timeout. Otherwise their locks would be extended
// for ever. The caller stops the timer when the handler has returned.
func (c *Client) failIfHung(o *Options, batch ...*Message) *time.Timer {
	return time.AfterFunc(o.Timeout+min(stopWithin, math.MaxInt64-o.Timeout), func() {
		c.log.Error("a handler ignores Options.Timeout; until it returns, the worker has one handler fewer", "message", batch[0])
		for _, m := range batch {
			m.in.giveUp(m.retried(verdict{kind: release, reason: "the handler has exceeded Options.Timeout, and has not returned"}, o))
		}
	})
}

// handle calls the handler for a message, and says what becomes of the message.
func (c *Client) handle(ctx context.Context, m *Message, handler Handler, o *Options) {
	ctx, cancel := o.limit(ctx)
	defer cancel()
	ctx, end := c.begin(ctx, m, o.Group)
	returned := false
	defer func() {
		if returned {
			return
		}
		// The handler has panicked, or has ended its goroutine.
		err := panicError(recover())
		c.log.Error("a handler has panicked", "cause", err.details.Message, "stack", string(debug.Stack()), "message", m)
		c.conclude(ctx, m, err, o)
		end(err)
	}()
	m.in.result.start()
	err := usableError(handler(ctx, m))
	returned = true
	end(err)
	c.conclude(ctx, m, err, o)
	m.awaitLargeResult(ctx)
}

// conclude does what the result of a handler says. ctx is the handler's context.
func (c *Client) conclude(ctx context.Context, m *Message, err error, o *Options) {
	if err == nil && m.isUndone() {
		err = errNoResults
	}
	stopped := m.in.stopped()
	if err == nil && stopped == nil {
		m.decide(verdict{kind: accept})
		return
	}
	if f, ok := err.(commandFailure); ok {
		shutdown, decided, failure := f.FailUnlessShutdown()
		m.in.failUnlessShutdown(verdictOf(failure), shutdown, func(v verdict, _ bool) { decided(v.delay == interrupted) })
		return
	}
	v := verdictOf(cmp.Or(err, stopped))
	switch {
	case v.kind == reject:
	case stopped != nil: // the broker decides, and only waits for an acknowledgement
		v = verdict{kind: release, delay: m.backoff(o), failure: v.failure}
	case v.kind == snooze:
	case errors.Is(context.Cause(ctx), ErrShutdown):
		v = v.asInterruption()
	case v.delay > 0, errors.Is(ctx.Err(), context.DeadlineExceeded): // RetryAfter, or Options.Timeout
		v = m.retried(v, o)
	default:
		shutdown := ShuttingDown(ctx)
		if !isClosed(shutdown) { // the usual backoff may ask a broker
			v = m.retried(v, o)
		}
		m.in.failUnlessShutdown(v, shutdown, func(v verdict, applies bool) {
			if applies {
				c.logFailure(m, v, err)
			}
		})
		return
	}
	if m.decide(v) {
		c.logFailure(m, v, err)
	}
}

// retried returns the verdict for a failure that counts as an attempt.
func (m *Message) retried(failure verdict, o *Options) verdict {
	switch {
	case m.in.retries.Load().isLast(m.Attempt()):
		failure.kind = reject
		failure.delay = 0
	case failure.delay <= 0:
		failure.delay = m.backoff(o)
	}
	return failure
}

func (m *Message) backoff(o *Options) time.Duration {
	if r := m.in.retries.Load(); r != nil && r.backoff != nil {
		return r.backoff(m.Attempt())
	}
	return o.Backoff(m.Attempt())
}

// logFailure reports the verdict that a handler's error has led to. Each counted failure of a task is an error. For other
// messages, a retry that the handler has asked for is not logged.
func (c *Client) logFailure(m *Message, v verdict, err error) {
	_, logged := err.(*panicked)
	switch task := taskOf(m); {
	case task != "" && errors.Is(m.in.stopped(), ErrRanTooLong):
		c.log.Error("a task has failed", "task", task, "cause", ErrRanTooLong, "message", m)
	case task != "" && v.delay != interrupted && v.kind != snooze && m.in.stopped() == nil:
		c.log.Error("a task has failed", "task", task, "cause", err, "rejected", v.kind == reject, "message", m)
	case v.kind == reject:
		c.log.Error("a message was rejected", "cause", err, "message", m)
	case v.delay == interrupted:
		c.log.Warn("a handler has failed during the shutdown; its message will be redelivered, and the attempt does not count", "cause", err, "message", m)
	case !logged && m.in.stopped() == nil && !isVerdict(err):
		c.log.Warn("a handler has failed", "cause", err, "message", m)
	}
}
