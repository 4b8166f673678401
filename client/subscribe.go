package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"time"
)

// Handler works on a message. If it returns nil, the message is done. After an error it comes
// again, later each time. After an error of [Reject] it becomes a dead letter.
//
// The context has the values of the one that Subscribe was called with. It does not end with
// that one, but when [Options.Grace] is over.
type Handler func(ctx context.Context, m *Message) error

// Options say how to work on a queue. The zero value is ready to use.
type Options struct {
	// Group is the share group that works on the queue. Each group gets all messages of a
	// topic, and its members share them. Empty means a group with the name of the queue, as
	// `fanfold queue create` makes it.
	Group string
	// Concurrency is how many handlers run at a time. Zero means 1.
	Concurrency int
	// Backoff says how long a message waits after a failed delivery. It is told which one that
	// was, from 1 on. Nil means 1 s, 4 s, 16 s and so on, up to 10 minutes. [QueueBackoff]
	// leaves it to the queue.
	Backoff func(delivery int) time.Duration
	// Grace is how long handlers may go on after the context of Subscribe has ended. Then their
	// own context ends. Zero means that it never does.
	Grace time.Duration
	// BatchSize and BatchWait are for SubscribeBatch: the most messages of a batch, and how long
	// to wait for more after the first one. Zero means 100 messages and 100 ms.
	BatchSize int
	BatchWait time.Duration
}

const (
	firstBackoff = time.Second
	mostBackoff  = 10 * time.Minute
	// closeWithin is how long to wait for the broker's answer to the last acknowledgements.
	closeWithin = 10 * time.Second
)

// QueueBackoff leaves the delay of failed messages to the queue's own settings.
func QueueBackoff(int) time.Duration { return 0 }

// growing is the usual backoff. A part is taken off at random, so that messages that failed
// together do not come again together.
func growing(delivery int) time.Duration {
	d := min(firstBackoff<<min(2*(delivery-1), 20), mostBackoff)
	return d - time.Duration(rand.Int64N(int64(d/5)))
}

func (o Options) withDefaults(queue string) (Options, error) {
	switch {
	case queue == "":
		return o, errors.New("the name of the queue is empty")
	case o.Concurrency < 0 || o.BatchSize < 0 || o.BatchWait < 0 || o.Grace < 0:
		return o, errors.New("an option is below zero")
	}
	if o.Group == "" {
		o.Group = queue
	}
	if o.Backoff == nil {
		o.Backoff = growing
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
	return rejection{err}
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
	return postponed{err, max(d, time.Millisecond)}
}

// Subscribe calls handler for each message of a queue, until ctx ends. Then it takes no more
// messages, waits for the handlers that run, and returns nil when the broker knows what they
// have done. While a handler runs, its message stays its own, however long that takes.
//
// If no broker can be reached, Subscribe waits until there is one. It returns an error if the
// queue does not exist, or if the brokers refuse it.
func (c *Client) Subscribe(ctx context.Context, queue string, handler Handler, options Options) error {
	o, err := options.withDefaults(queue)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	m, err := c.newMember(queue, o.Group, o.Concurrency)
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", queue, err)
	}
	return c.subscribe(ctx, m, o, func(ctx context.Context, m *Message) { c.handle(ctx, m, handler, &o) })
}

// subscribe calls work for the messages of a member until ctx ends.
func (c *Client) subscribe(ctx context.Context, m *member, o Options, work func(context.Context, *Message)) error {
	running, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()
	p := &pool{ready: m.ready, limit: o.Concurrency, work: func(m *Message) { work(running, m) }}
	m.ready.more = p.more
	if err := m.join(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("subscribe: %w", err)
	}
	select {
	case <-ctx.Done():
	case <-m.mu.fatal:
	}
	m.stop()
	if o.Grace > 0 {
		defer time.AfterFunc(o.Grace, kill).Stop()
	}
	p.wg.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWithin)
	defer cancel()
	m.close(last)
	return m.failure()
}

// handle calls the handler for a message, and says what becomes of the message.
func (c *Client) handle(ctx context.Context, m *Message, handler Handler, o *Options) {
	returned := false
	defer func() {
		if returned {
			return
		}
		// The handler has panicked, or has ended its goroutine.
		c.log.Error("a handler has panicked; its message comes again", "cause", recover(), "stack", string(debug.Stack()), "message", m)
		m.decide(verdict{kind: release, delay: o.Backoff(m.Deliveries()), reason: "the handler has panicked"})
	}()
	ctx, end := c.begin(ctx, m, o.Group)
	err := handler(ctx, m)
	returned = true
	end(err)
	c.conclude(m, err, o)
}

// conclude does what the result of a handler says.
func (c *Client) conclude(m *Message, err error, o *Options) {
	var later postponed
	switch {
	case err == nil:
		m.decide(verdict{kind: accept})
	case errors.As(err, new(rejection)):
		if m.decide(verdict{kind: reject, reason: err.Error()}) {
			c.log.Error("a message is rejected", "cause", err, "message", m)
		}
	case errors.As(err, &later):
		m.decide(verdict{kind: release, delay: later.delay, reason: err.Error()})
	default:
		if m.decide(verdict{kind: release, delay: o.Backoff(m.Deliveries()), reason: err.Error()}) {
			c.log.Warn("a handler has failed; its message comes again", "cause", err, "message", m)
		}
	}
}
