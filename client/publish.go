package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Names of headers.
const (
	headerAfter = "fanfold.deliver.after"
	headerID    = "ce_id"
)

// maxDelay is the longest delay that brokers keep to.
const maxDelay = 365 * 24 * time.Hour

// outgoing is a message on its way, in the form of franz-go. It is used again when it is stored.
// After an error franz-go may still have it.
type outgoing struct {
	record kgo.Record // the first field: finished finds the rest by it
	client *Client
	to     listener
}

// listener is told the result of a message.
type listener interface{ result(error) }

// callback is the listener of PublishAsync. It may be nil.
type callback func(error)

func (f callback) result(err error) {
	if f != nil {
		f(err)
	}
}

// traced ends the span of a message with its result.
type traced struct {
	end func(error)
	to  listener
}

func (t *traced) result(err error) {
	t.end(err)
	t.to.result(err)
}

// place is that of a message among results.
type place struct {
	results *results
	index   int
}

func (p *place) result(err error) { p.results.set(p.index, err) }

// results are those of messages for which somebody waits.
type results struct {
	over chan struct{} // closed when there are all
	mu   struct {
		sync.Mutex
		errs    []error // errPending: there is none yet
		left    int
		givenUp bool // nobody waits any more
	}
}

var errPending = errors.New("there is no result yet")

// prepare returns the record of a message.
func (c *Client) prepare(ctx context.Context, m *Message, to listener) (*outgoing, error) {
	if m.Topic == "" {
		return nil, errors.New("publish: the message names no topic")
	}
	if m.Delay < 0 || m.Delay > maxDelay {
		return nil, fmt.Errorf("publish to %s: a delay of %v: it can be from 0 to 365 days", m.Topic, m.Delay)
	}
	o := c.newOutgoing()
	o.client, o.to = c, to
	o.record.Topic, o.record.Key, o.record.Value = m.Topic, m.Key, m.Value
	headers := m.Headers[:len(m.Headers):len(m.Headers)] // the message keeps its own
	if m.ID != "" && m.Header(headerID) != m.ID {
		headers = append(headers, Header{Key: headerID, Value: []byte(m.ID)})
	}
	if m.Delay > 0 {
		headers = append(headers, Header{Key: headerAfter, Value: strconv.AppendInt(nil, max(m.Delay.Milliseconds(), 1), 10)})
	}
	o.record.Headers = headers
	if c.tracer != nil {
		o.to = &traced{c.tracer.publish(ctx, &o.record), to}
	}
	return o, nil
}

const (
	// outgoingAtOnce is how many are made at a time.
	outgoingAtOnce = 32
	// mostUsed is how many are kept to be used again.
	mostUsed = 10_000
)

// stack has messages that are not on their way.
type stack struct {
	sync.Mutex
	all []*outgoing
}

// newOutgoing returns an empty one. Publishers take from one stack, and what is stored comes back to
// another, so that they seldom wait for each other.
func (c *Client) newOutgoing() *outgoing {
	c.free.Lock()
	defer c.free.Unlock()
	if len(c.free.all) == 0 {
		c.used.Lock()
		c.free.all, c.used.all = c.used.all, c.free.all
		c.used.Unlock()
	}
	if len(c.free.all) == 0 {
		some := make([]outgoing, outgoingAtOnce)
		for i := range some {
			c.free.all = append(c.free.all, &some[i])
		}
	}
	last := len(c.free.all) - 1
	o := c.free.all[last]
	c.free.all = c.free.all[:last]
	return o
}

// reuse keeps a message that is stored.
func (c *Client) reuse(o *outgoing) {
	c.used.Lock()
	defer c.used.Unlock()
	if len(c.used.all) < mostUsed {
		c.used.all = append(c.used.all, o)
	}
}

// finished is called by franz-go with the result of a record.
func finished(r *kgo.Record, err error) {
	o := (*outgoing)(unsafe.Pointer(r))
	if errors.Is(err, kerr.MessageTooLarge) {
		err = fmt.Errorf("a message of %d bytes: %w; for larger ones raise max.message.bytes of the topic, and kgo.ProducerBatchMaxBytes in Config.Options", len(r.Key)+len(r.Value), err)
	}
	if err != nil {
		err = fmt.Errorf("publish to %s: %w", r.Topic, withRight(o.client.dials.explain(err), "write", r.Topic, ""))
	}
	to, c := o.to, o.client
	*o = outgoing{}
	if err == nil {
		c.reuse(o)
	}
	to.result(err)
}

// set notes the result of one message.
func (w *results) set(index int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.givenUp {
		return
	}
	w.mu.errs[index] = err
	if w.mu.left--; w.mu.left == 0 {
		close(w.over)
	}
}

// ErrUncertain says that the time was over before a broker had answered. The message may be
// stored, or still be on its way. Give it an ID if you publish it again, so that [Idempotent]
// handles it once.
var ErrUncertain = errors.New("no broker has answered in time; the message may arrive all the same")

// Publish stores a message, and returns when it is on the disks of a majority. Until ctx ends it
// tries again after each failure, without ever storing the message twice. If no broker can be
// reached, the error says why.
func (c *Client) Publish(ctx context.Context, m Message) error {
	return c.PublishBatch(ctx, []Message{m})[0]
}

// PublishAsync is like [Client.Publish], but returns at once. It waits only if 50,000 messages
// are on their way. done is called with the result, and must not block. It may be nil. Until the
// result is known, the message's value must not be changed.
func (c *Client) PublishAsync(ctx context.Context, m Message, done func(error)) {
	o, err := c.prepare(ctx, &m, callback(done))
	if err != nil {
		callback(done).result(err)
		return
	}
	c.producer.Produce(ctx, &o.record, finished)
}

// PublishBatch stores messages together, and returns the result of each, in their order. Some may
// be stored if others are not. errors.Join(results...) is nil if all are.
func (c *Client) PublishBatch(ctx context.Context, messages []Message) []error {
	return c.publishWith(ctx, c.producer, messages)
}

func (c *Client) publishWith(ctx context.Context, producer *kgo.Client, messages []Message) []error {
	w := &results{over: make(chan struct{})}
	w.mu.errs = make([]error, len(messages))
	places, all := make([]place, len(messages)), make([]*outgoing, 0, len(messages))
	for i := range messages {
		places[i] = place{w, i}
		o, err := c.prepare(ctx, &messages[i], &places[i])
		if w.mu.errs[i] = err; err == nil {
			w.mu.errs[i] = errPending
			all = append(all, o)
		}
	}
	if w.mu.left = len(all); len(all) == 0 {
		return w.mu.errs
	}
	for _, o := range all {
		producer.Produce(ctx, &o.record, finished)
	}
	select {
	case <-w.over:
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.givenUp = true
	for i, err := range w.mu.errs {
		if err == errPending {
			w.mu.errs[i] = fmt.Errorf("publish to %s: %w", messages[i].Topic, c.dials.explain(fmt.Errorf("%w: %w", ErrUncertain, ctx.Err())))
		}
	}
	return w.mu.errs
}
