package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel/trace"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Names of headers.
const (
	headerAfter = "fanfold.deliver.after"
	headerAt    = "fanfold.deliver.at"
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
	via    *kgo.Client // the producer, if another one may try again
	size   int64
	copied []byte // memory for a copy of the message
}

// listener is told the result of a message.
type listener interface{ result(error) }

// callback is the listener of PublishAsync.
type callback func(error)

func (f callback) result(err error) { f(err) }

// unheard is the listener of PublishAsync without a callback.
type unheard struct{ log *slog.Logger }

func (u unheard) result(err error) {
	if err != nil {
		u.log.Error("a message could not be published", "cause", err)
	}
}

// traced ends the span of a message with its result.
type traced struct {
	span trace.Span
	to   listener
}

func (t *traced) result(err error) {
	finish(t.span, err)
	t.to.result(err)
}

// place is that of a message among results.
type place struct {
	results *results
	index   int

	// Where it is stored, once its result is nil.
	partition int32
	offset    int64
	timestamp int64 // in milliseconds since 1970
}

func (p *place) result(err error) { p.results.set(p.index, err) }

// results are those of messages for which somebody waits.
type results struct {
	client *Client
	over   chan struct{} // closed when there are all
	mu     struct {
		sync.Mutex
		errs    []error // errPending: there is none yet
		left    int
		givenUp bool // nobody waits any more
	}
}

var errPending = errors.New("there is no result yet")

// send hands a message to a producer; nil: to the client's own. Unless it returns an error, the
// listener gets the result. With ownCopy, the caller may change the message before that.
func (c *Client) send(ctx context.Context, producer *kgo.Client, m *Message, to listener, ownCopy bool) error {
	if err := m.check(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("publish to %s: %w", m.Topic, c.dials.explain(err))
	}
	if c.closed.Load() {
		return fmt.Errorf("publish to %s: %w", m.Topic, kgo.ErrClientClosed)
	}
	if used := m.optionalFields(); used != 0 {
		c.checkFields(m.Topic, used)
	}
	o := c.newOutgoing()
	o.client, o.to = c, to
	r := &o.record
	r.Topic, r.Key, r.Value, r.Headers = m.Topic, m.Key, m.Value, m.outgoingHeaders()
	r.Timestamp = m.EventTime
	if c.tracer != nil {
		o.to = &traced{c.tracer.publish(ctx, m, r), to}
	}
	o.size = int64(len(r.Key) + len(r.Value))
	for _, h := range r.Headers {
		o.size += int64(len(h.Key) + len(h.Value))
	}
	if err := c.room.take(ctx, o.size); err != nil {
		o.to.result(fmt.Errorf("publish to %s: too many messages are in flight: %w", m.Topic, c.dials.explain(err)))
		return nil
	}
	if ownCopy {
		o.copyMessage()
	}
	if producer == nil {
		producer = c.producerOf(m.Topic)
		o.via = producer
		c.contact.once.Do(c.watchFirstContact)
	}
	// When the context of a partition's first record ends, franz-go fails all records behind it.
	if ctx.Done() != nil {
		ctx = context.WithoutCancel(ctx)
	}
	producer.Produce(ctx, r, finished)
	return nil
}

// maxEventTimeAhead is the default of message.timestamp.after.max.ms. A broker would refuse all messages in the batch
// of one that exceeds it.
const maxEventTimeAhead = time.Hour

// check refuses a message that no broker would take as it is meant.
func (m *Message) check() error {
	if m.Topic == "" {
		return errors.New("publish: the message has no topic")
	}
	if m.Delay < 0 || m.Delay > maxDelay {
		return fmt.Errorf("publish to %s: a delay of %v: it can be from 0 to 365 days", m.Topic, m.Delay)
	}
	if m.TTL < 0 || m.TTL > queuewire.MaxTTL {
		return fmt.Errorf("publish to %s: a TTL of %v: it can be from 0 to ten years", m.Topic, m.TTL)
	}
	switch {
	case m.EventTime.IsZero():
	case m.EventTime.UnixMilli() < 0:
		return fmt.Errorf("publish to %s: the EventTime %v is before 1970", m.Topic, m.EventTime)
	case time.Until(m.EventTime) > maxEventTimeAhead:
		return fmt.Errorf("publish to %s: the EventTime %v is more than an hour in the future", m.Topic, m.EventTime)
	case m.Delay > 0 || m.TTL > 0:
		return fmt.Errorf("publish to %s: EventTime cannot be combined with Delay or TTL, because those would count from it", m.Topic)
	}
	return nil
}

// outgoingHeaders returns the headers with the message's ID, delay and priority in place of earlier ones, and
// without those that a new message has inherited from a delivered one. The message keeps its own.
func (m *Message) outgoingHeaders() []Header {
	headers := slices.Clip(m.Headers)
	id := m.ID
	if m.in == nil && slices.ContainsFunc(headers, isInherited) {
		headers = slices.DeleteFunc(slices.Clone(headers), isInherited)
		if id == "" && m.Header(headerVersion) != "" && !queuewire.HasID(headers) { // a CloudEvent must have an id
			id = rand.Text()
		}
	}
	if m.in == nil {
		headers = withoutRepeats(headers)
	}
	// Queues deduplicate only by Fanfold's own headers, so an AMQP message id does not stand in for the ID of a new message.
	newID := id != "" && (idOf(headers) != id || m.in == nil && !queuewire.HasID(headers))
	noID := id == "" && m.in != nil && m.in.hadID
	otherPriority := (m.Priority > 0 || m.in != nil && m.in.urgent) && m.Priority != priorityOf(headers)
	outdated := func(h Header) bool {
		return newID && (h.Key == headerID || h.Key == queuewire.HeaderID) || // brokers prefer the second
			noID && isIDHeader(h.Key) ||
			m.Delay > 0 && (h.Key == headerAfter || h.Key == headerAt) ||
			otherPriority && h.Key == queuewire.HeaderPriority ||
			m.TTL > 0 && h.Key == queuewire.HeaderTTL ||
			m.in != nil && len(h.Value) > 0 && &h.Value[0] == m.in.delay
	}
	if slices.ContainsFunc(headers, outdated) {
		headers = slices.DeleteFunc(slices.Clone(headers), outdated)
	}
	if newID {
		headers = append(headers, Header{Key: headerID, Value: []byte(id)})
	}
	if otherPriority && m.Priority > 0 {
		headers = append(headers, Header{Key: queuewire.HeaderPriority, Value: queuewire.FormatPriority(m.Priority)})
	}
	if m.TTL > 0 {
		headers = append(headers, Header{Key: queuewire.HeaderTTL, Value: strconv.AppendInt(nil, max(m.TTL.Milliseconds(), 1), 10)})
	}
	if m.Delay > 0 {
		headers = append(headers, Header{Key: headerAfter, Value: strconv.AppendInt(nil, max(m.Delay.Milliseconds(), 1), 10)})
	}
	return headers
}

// copyMessage makes the record independent of the caller's memory.
func (o *outgoing) copyMessage() {
	o.copied = slices.Grow(o.copied[:0], int(o.size))
	own := func(b []byte) []byte {
		if len(b) == 0 {
			return b // null stays null
		}
		o.copied = append(o.copied, b...)
		return slices.Clip(o.copied[len(o.copied)-len(b):])
	}
	r := &o.record
	r.Key, r.Value, r.Headers = own(r.Key), own(r.Value), slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = own(r.Headers[i].Value)
	}
}

const (
	// outgoingAtOnce is how many are made at a time.
	outgoingAtOnce = 32
	// mostUsed is how many are kept to be used again.
	mostUsed = 10_000
	// mostCopied is how many bytes for a copy each of them keeps.
	mostCopied = 512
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
	if err != nil && o.via != nil && o.sendAgain(err) {
		return
	}
	if contact := &o.client.contact; err == nil && !contact.made.Load() {
		contact.made.Store(true)
		o.client.rotation.accepted.Store(true)
	} else if refusal := contact.refusal.Load(); refusal != nil && errors.Is(err, kgo.ErrAborting) {
		err = *refusal
	}
	if errors.Is(err, kgo.ErrClientClosed) { // franz-go does not tell whether it had sent the record
		err = fmt.Errorf("%w: %w", ErrUncertain, err)
	}
	if errors.Is(err, kerr.PolicyViolation) {
		err = fmt.Errorf("%w: %w", ErrQueueFull, err)
	}
	if errors.Is(err, kerr.InvalidTopicException) { // franz-go drops the broker's reason
		err = fmt.Errorf("the topic is a mirror that is not promoted yet, or belongs to the broker, or its name is not valid: %w", err)
	}
	if errors.Is(err, kerr.MessageTooLarge) {
		err = fmt.Errorf("a message of %d bytes: %w; for larger ones raise max.message.bytes of the topic, and kgo.ProducerBatchMaxBytes in Config.Options", len(r.Key)+len(r.Value), err)
	}
	if err != nil {
		err = fmt.Errorf("publish to %s: %w", r.Topic, withRight(o.client.dials.explain(err), "write", r.Topic, ""))
	}
	if err == nil {
		noteStored(o.to, r)
	}
	to, c, copied := o.to, o.client, o.copied
	c.room.free(o.size)
	*o = outgoing{}
	if err == nil {
		if cap(copied) <= mostCopied {
			o.copied = copied
		}
		c.reuse(o)
	}
	to.result(err)
}

// noteStored tells the listeners that want to know it where a record is stored.
func noteStored(to listener, r *kgo.Record) {
	switch to := to.(type) {
	case *traced:
		to.span.SetAttributes(placeAttributes(r.Partition, r.Offset)...)
		noteStored(to.to, r)
	case *place:
		to.partition, to.offset = r.Partition, r.Offset
		to.timestamp = r.Timestamp.UnixMilli()
	}
}

// sendAgain gives a message to a new producer, once, if its topic was deleted since the last one.
func (o *outgoing) sendAgain(err error) bool {
	c, r := o.client, &o.record
	replaced := errors.Is(err, kgo.ErrClientClosed) && c.producerOf(r.Topic) != o.via
	if !replaced && !errors.Is(err, kerr.UnknownTopicID) {
		return false
	}
	producer := c.replaceProducer(r.Topic, o.via)
	if producer == nil {
		return false
	}
	again := &outgoing{record: kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp}, client: c, to: o.to, size: o.size}
	producer.TryProduce(r.Context, &again.record, finished)
	return true
}

// set notes the result of one message.
func (w *results) set(index int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.givenUp {
		w.client.givenUp.Add(-1)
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
var ErrUncertain = errors.New("no broker responded in time; the message may still be stored")

// Publish stores a message, and returns when it is on the disks of a majority. Until ctx ends it
// tries again after each failure, without ever storing the message twice. If no broker can be
// reached, the error says why. When it has returned, the message's memory is the caller's again.
func (c *Client) Publish(ctx context.Context, m Message) error {
	return c.PublishBatch(ctx, []Message{m})[0]
}

// PublishAsync is like [Client.Publish], but returns at once. It waits only if 50,000 messages
// are on their way, and ctx limits only that wait: the message is still sent if ctx ends later.
// done is called with the result, and must not block. Until then the message must not be changed.
// If done is nil, the message is copied, and a failure is logged.
func (c *Client) PublishAsync(ctx context.Context, m Message, done func(error)) {
	var to listener = callback(done)
	if done == nil {
		to = unheard{c.log}
	}
	if err := c.send(ctx, nil, &m, to, done == nil); err != nil {
		to.result(err)
	}
}

// PublishBatch stores messages together, and returns the result of each, in their order. Some may
// be stored if others are not. errors.Join(results...) is nil if all are.
func (c *Client) PublishBatch(ctx context.Context, messages []Message) []error {
	return c.publishWith(ctx, nil, messages)
}

func (c *Client) publishWith(ctx context.Context, producer *kgo.Client, messages []Message) []error {
	return c.publishAt(ctx, producer, messages, make([]place, len(messages)))
}

// publishAt fills in a place for each message.
func (c *Client) publishAt(ctx context.Context, producer *kgo.Client, messages []Message, places []place) []error {
	w := &results{client: c, over: make(chan struct{})}
	w.mu.errs, w.mu.left = slices.Repeat([]error{errPending}, len(messages)), len(messages)
	if len(messages) == 0 {
		return w.mu.errs
	}
	for i := range messages {
		places[i] = place{results: w, index: i}
		if err := c.send(ctx, producer, &messages[i], &places[i], ctx.Done() != nil); err != nil {
			w.set(i, err)
		}
	}
	select {
	case <-w.over:
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.givenUp = true
	if w.mu.left > 0 {
		c.givenUp.Add(int64(w.mu.left))
	}
	for i, err := range w.mu.errs {
		if err == errPending {
			w.mu.errs[i] = fmt.Errorf("publish to %s: %w", messages[i].Topic, c.dials.explain(fmt.Errorf("%w: %w", ErrUncertain, ctx.Err())))
		}
	}
	return w.mu.errs
}
