package client

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"
)

// Failed says which messages of a batch have failed, and why. Those that it does not name are
// done, but see [Client.SubscribeBatchInOrder]. An error of [Reject], [RetryAfter] or [Snooze]
// means the same as in a [Handler].
type Failed map[*Message]error

// AllFailed is for a batch that failed as a whole, such as a transaction that was rolled back.
//
// In a stream, an error of [Reject] does not show which of several messages is bad, so it counts as an ordinary failure.
// Each message is then retried alone, and only the bad one is rejected.
func AllFailed(batch []*Message, err error) Failed {
	if len(batch) > 1 && batch[0].isOfStream() && errors.As(err, new(rejection)) {
		err = errors.New(err.Error())
	}
	failed := Failed{}
	for _, m := range batch {
		failed[m] = err
	}
	return failed
}

// BatchHandler works on several messages together. It returns those that have failed, or nil if
// all are done. A queue redelivers only those. For a stream, see [Client.SubscribeBatchInOrder].
type BatchHandler func(ctx context.Context, batch []*Message) Failed

// forBatches is withDefaults for a subscription with a [BatchHandler].
func (o Options) forBatches(topic string) (Options, error) {
	if len(o.Middleware) > 0 {
		return o, errors.New("Options.Middleware wraps handlers of single messages; wrap the BatchHandler yourself")
	}
	return o.withDefaults(topic)
}

// SubscribeBatch is like [Client.Subscribe] for a handler that works on several messages together.
//
// A message that has failed is handed over alone. So if one bad message makes its whole batch
// fail, the others are done the next time, and only the bad one becomes a dead letter. The
// handler's context ends if any message of its batch is lost or stopped. Returning then acknowledges
// nothing: messages that the handler does not report are redelivered without using an attempt. If
// a message was cancelled, so are those that it reports as failed.
func (c *Client) SubscribeBatch(ctx context.Context, queue string, handler BatchHandler, options Options) error {
	o, err := options.forBatches(queue)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	m, err := c.newMember(queue, &o, o.Concurrency*o.BatchSize)
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", queue, err)
	}
	return c.subscribe(ctx, m, &o, func(running context.Context, w *worker, first *Message) {
		var batch []*Message
		gathered := m.ready.gather(first, &o)
		for _, m := range gathered {
			if !w.enter(m.in, len(gathered), ctx.Done()) {
				m.decide(verdict{kind: release, delay: notStarted})
				continue
			}
			defer m.in.leave()
			batch = append(batch, m)
		}
		if running.Err() != nil {
			giveBack(batch, notStarted)
		} else if len(batch) > 0 {
			defer m.occupy(o.BatchSize - len(batch))()
			if o.Timeout > 0 {
				defer c.failIfHung(&o, batch...).Stop()
			}
			c.handleBatch(running, batch, handler, &o)
		}
	})
}

// gather adds messages to the first of a batch until it is full or the time is over.
func (b *buffer) gather(first *Message, o *Options) []*Message {
	batch := append(make([]*Message, 0, o.BatchSize), first)
	if first.Attempt() > 1 || first.in.alone {
		return batch
	}
	timer := time.NewTimer(o.BatchWait)
	defer timer.Stop()
	for {
		changed := b.takeFresh(&batch, o.BatchSize)
		if changed == nil {
			return batch
		}
		select {
		case <-changed:
		case <-timer.C:
			return batch
		}
	}
}

// handleBatch calls the handler, and says what becomes of each message.
func (c *Client) handleBatch(ctx context.Context, batch []*Message, handler BatchHandler, o *Options) {
	ctx, cancel := o.limit(ctx)
	defer cancel()
	end := noSpan
	if c.tracer != nil {
		ctx, end = c.tracer.handle(ctx, o.Group, batch...)
	}
	returned := false
	defer func() {
		if returned {
			return
		}
		err := panicError(recover())
		c.log.Error("a handler has panicked; every message of its batch has failed", "cause", err.details.Message, "stack", string(debug.Stack()), "messages", len(batch), "first", batch[0])
		for _, m := range batch {
			c.conclude(ctx, m, err, o)
		}
		end(err)
	}()
	for _, m := range batch {
		m.in.result.start()
	}
	reported := handler(ctx, slices.Clone(batch)) // the handler may filter or sort its slice
	returned = true
	failed := c.failuresIn(batch, reported)
	cancelled := errors.Is(context.Cause(ctx), ErrCancelled)
	// The handler may have returned before it reached the messages that it does not report.
	unreached := errors.Is(context.Cause(ctx), ErrLost)
	if batch[0].isOfStream() {
		markUnfinished(batch, failed)
	}
	var errs []error
	for _, m := range batch {
		err, ok := failed[m]
		if ok {
			err = usableError(err)
			errs = append(errs, err)
			if err == nil {
				err = errors.New("it was reported as failed")
			}
		}
		if cancelled && err != nil && !isVerdict(err) && !errors.Is(m.in.stopped(), ErrRanTooLong) { // drivers often do not wrap the context's error
			m.decide(verdict{kind: release, delay: interrupted, reason: otherJobStopped})
		}
		if unreached && err == nil && m.in.stopped() == nil {
			m.decide(verdict{kind: release, delay: interrupted, reason: otherJobStopped})
		}
		c.conclude(ctx, m, err, o)
	}
	end(errors.Join(errs...))
	for _, m := range batch { // only now, so that their acks can share requests
		m.awaitLargeResult(ctx)
	}
}

const otherJobStopped = "another job of its batch was stopped"

// failuresIn returns a handler's failures by the messages of its batch, because the handler may have reported copies.
// If it has reported any other message, it is unknown which ones are done, so all have failed.
func (c *Client) failuresIn(batch []*Message, reported Failed) Failed {
	if len(reported) == 0 {
		return nil
	}
	originals := make(map[*incoming]*Message, len(batch))
	for _, m := range batch {
		originals[m.in] = m
	}
	failed := make(Failed, len(reported))
	for m, err := range reported {
		if m == nil || originals[m.in] == nil {
			c.log.Error("a batch handler reported a failure for a message that is not in its batch, so the whole batch has failed", "queue", batch[0].Topic)
			return AllFailed(batch, errors.New("the handler reported a failure for a message that is not in its batch"))
		}
		failed[originals[m.in]] = err
	}
	return failed
}

// markUnfinished is for a stream's batch. If any of its messages has failed, the handler may have stopped there, and the
// order in which it worked is unknown. So a message without a verdict does not count as done.
func markUnfinished(batch []*Message, failed Failed) {
	hasFailed := func(m *Message) bool {
		_, reported := failed[m]
		isAcked := m.in.state.Load() == decided && m.in.verdict().kind == accept // only the first verdict counts
		return reported && !isAcked || m.in.verdict().kind != accept
	}
	if !slices.ContainsFunc(batch, hasFailed) {
		return
	}
	for _, m := range batch {
		if !hasFailed(m) {
			m.decide(verdict{kind: unfinished})
		}
	}
}

// isVerdict reports whether an error says what becomes of its message.
func isVerdict(err error) bool {
	return errors.As(err, new(rejection)) || errors.As(err, new(postponed)) || errors.As(err, new(snoozing))
}
