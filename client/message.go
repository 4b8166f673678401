package client

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Header is a name and a value that travel with a message.
type Header = kgo.RecordHeader

// Message is a message to publish, or one that a queue has delivered.
type Message struct {
	// Topic is where the message goes, or where it is from.
	Topic string
	// Key decides on the partition: messages with the same key are in the same one. It may be
	// nil.
	Key []byte
	// Value may be kept after the handler has returned, like the rest of a delivered message. But
	// it shares its memory with others that came with it, up to some megabytes, and they all stay
	// in memory. So what is kept for long is better copied.
	Value []byte
	// Headers of a delivered message may be passed on to new messages. Those that belong to the delivered
	// message alone, such as its ID, priority and delay, are then left out.
	Headers []Header

	// ID names the message. If a message is published twice with the same ID, [Idempotent]
	// handles it once, and a queue with a DedupWindow delivers it once. It travels as the header ce_id.
	// A delivered message has the id that its producer gave it, also over HTTP, SQS or AMQP.
	ID string
	// Delay holds a message back for so long after it was published. New queues allow that,
	// others with the config fanfold.delivery.delays. Delivered messages do not have it, and are
	// not delayed again if they are published again.
	Delay time.Duration
	// Priority lets a message pass those with a lower one, in a queue with [QueueOptions.Priorities].
	// It travels as the header fanfold.priority.
	Priority uint8
	// TTL is how long the message may wait for a worker, after its delay. Then it expires, in a queue
	// with [QueueOptions].TTLHeaders. 0 leaves that to the queue. It travels as the header fanfold.ttl,
	// and delivered messages only have that.
	TTL time.Duration
	// EventTime is the timestamp to store the message with. Zero means the time of publishing. Retention counts from
	// the timestamp, so a message with an old EventTime may be deleted soon. It can be at most an hour in the future.
	// Delivered messages have it in Time instead.
	EventTime time.Time

	// Partition, Offset and Time say where a delivered message is stored, and its timestamp. Publishing ignores them.
	Partition int32
	Offset    int64
	Time      time.Time

	in *incoming // nil: it was not delivered
}

// incoming is the state of a delivered message. Copies of a [Message] share it.
type incoming struct {
	source  source
	at      int64 // the offset
	tries   int32
	state   atomic.Uint32              // one of the constants
	result  *pendingResult             // nil: its queue keeps no results
	retries atomic.Pointer[ownRetries] // of its task; nil: it has none
	said    *verdict                   // nil: accept without a result. It is set in the state deciding, and read from decided on
	kept    time.Duration              // the end of a lock that was extended by itself, from when the message came; guarded by the source
	delay   *byte                      // where the value of its header fanfold.deliver.after begins; nil: it came without
	undone  atomic.Uint32              // 1 after AckWith has failed, or if it was released or rejected after it was lost
	hadID   bool                       // it came with an ID
	urgent  bool                       // it came with a priority above 0

	unsnoozed bool          // its snooze was sent as a release; guarded by the source
	stop      atomic.Uint32 // an index in stops
	uncounted int8          // earlier deliveries that do not count towards the delivery limit
	alone     bool          // it is suspected of crashing workers, and the process pauses for it (isolation.go)
	began     time.Duration // when the work on it was first seen, from when it came; 0: not yet; guarded by the source
}

// source is where a message was delivered from.
type source interface {
	owner() *Client
	group() string
	topicID() [16]byte
	deadline(m *incoming) time.Time
	report(m *incoming) // it is decided
	extend(ctx context.Context, m *incoming, d time.Duration) error
	wait(ctx context.Context, m *incoming) error
}

// States of a delivered message.
const (
	held      uint32 = iota // nobody has begun with it; its lock is extended
	working                 // a handler works on it; its lock is extended
	given                   // the program has it from a Receiver, and extends its lock itself
	deciding                // somebody is writing its verdict
	decided                 // the verdict has to be sent
	sending                 // it is on its way
	confirmed               // the broker has stored it
	lost                    // the message was no longer this worker's
)

// kind is what becomes of a message, with Kafka's numbers.
type kind int8

const (
	gap     kind = 0 // there is no message at this offset
	accept  kind = 1
	release kind = 2
	reject  kind = 3
	renew   kind = 4

	acceptIn = kind(queuewire.AcceptIn) // if a transaction commits
	snooze   = kind(queuewire.Snooze)

	unfinished kind = -1 // another message of its batch has failed; only streams have this kind, so it is never sent
)

// verdict is what a worker says about a message.
type verdict struct {
	kind    kind
	company company                 // of renew
	delay   time.Duration           // of release and snooze; 0: as the group has it; atOnce, notStarted, interrupted: none
	reason  string                  // of release and reject
	failure *queuewire.JobError     // of release and reject, for the history; nil: the reason says everything
	in      *transaction            // of acceptIn
	result  *queuewire.ResultReport // of accept; nil: the broker records none
}

// company is what a renewal says about the other messages of the process (isolation.go). Most renewals say nothing.
type company int8

const (
	startsAlone company = iota + 1 // the message starts as the only one
	notAlone                       // other messages are about to start beside it
)

const (
	atOnce      time.Duration = -1 // releases a message without the group's backoff
	notStarted  time.Duration = -2 // the same, and its delivery does not count
	interrupted time.Duration = -3 // the same, but the work had begun
)

// noteHeaders takes what the headers of a delivered message say about it.
func (m *Message) noteHeaders() {
	m.Priority = priorityOf(m.Headers)
	m.in.urgent = m.Priority > 0
	m.ID = idOf(m.Headers)
	m.in.hadID = m.ID != ""
	for i := len(m.Headers) - 1; i >= 0; i-- {
		switch h := &m.Headers[i]; {
		case h.Key == headerAfter && len(h.Value) > 0:
			m.in.delay = &h.Value[0]
		case h.Key == queuewire.DeadHistory: // it is the broker's, and a handler could forward it
			m.Headers = slices.Delete(m.Headers, i, i+1)
		}
	}
}

// priorityOf returns the priority as brokers read it: the last header counts, and it is 0 if that
// cannot be read.
func priorityOf(headers []Header) (priority uint8) {
	for i := range headers {
		if headers[i].Key == queuewire.HeaderPriority {
			priority, _ = queuewire.ParsePriority(headers[i].Value)
		}
	}
	return priority
}

// Header returns the value of the first header with that name, or "".
func (m *Message) Header(name string) string {
	for i := range m.Headers {
		if m.Headers[i].Key == name {
			return string(m.Headers[i].Value)
		}
	}
	return ""
}

// SetHeader sets a header, in place of any with that name.
func (m *Message) SetHeader(name, value string) {
	kept := make([]Header, 0, len(m.Headers)+1)
	for _, h := range m.Headers {
		if h.Key != name {
			kept = append(kept, h)
		}
	}
	m.Headers = append(kept, Header{Key: name, Value: []byte(value)})
	if name == headerID && !isInherited(Header{Key: name}) {
		m.ID = value
	} else if m.in != nil && isIDHeader(name) {
		m.ID = idOf(m.Headers)
	}
}

// Deliveries returns how often the message was delivered, this time included. In a consumer
// group it counts the tries of this program.
func (m *Message) Deliveries() int {
	if m.in == nil {
		return 0
	}
	return int(m.in.tries)
}

// Attempt returns the number of this attempt, from 1, as the queue's delivery limit counts it. Unlike
// [Message.Deliveries], it leaves out deliveries that a shutdown has interrupted, or whose worker was lost
// through no fault of the message. With Apache Kafka or Fanfold 0.5, the two are equal.
func (m *Message) Attempt() int {
	if m.in == nil {
		return 0
	}
	return m.in.attempt()
}

func (m *incoming) attempt() int { return max(int(m.tries)-int(m.uncounted), 1) }

// Deadline returns until when the message is this worker's alone. While a handler runs, it is
// extended before that. It is zero for a message that no queue has delivered.
func (m *Message) Deadline() time.Time {
	if m.in == nil {
		return time.Time{}
	}
	return m.in.source.deadline(m.in)
}

// Ack says that the message is done. It never comes again. Like Nack and Reject it returns at
// once, and what many messages say is sent together: [Message.Wait] tells when it counts. Only
// the first of these calls counts. A handler need not call them: what it returns decides.
func (m *Message) Ack() { m.decide(verdict{kind: accept}) }

// Nack gives the message back, and it comes again after the delay, for any worker. 0 leaves
// the delay to the queue: that is at once, unless it has a backoff. In a consumer group, 0
// means [Options.Backoff].
func (m *Message) Nack(delay time.Duration) { m.Release(delay, "") }

// Release is Nack with a reason. If this was the message's last delivery, the dead letter has it.
func (m *Message) Release(delay time.Duration, reason string) {
	m.decide(verdict{kind: release, delay: max(delay, 0), reason: reason})
}

// GiveBack returns a message on which no work has begun. It is available again at once, and this
// delivery does not count. Apache Kafka counts it.
func (m *Message) GiveBack() {
	if m.in != nil && errors.Is(m.in.stopped(), ErrRanTooLong) { // the broker would believe that it has only waited
		m.Nack(0)
		return
	}
	m.decide(verdict{kind: release, delay: notStarted})
}

// Reject gives the message up. It goes to the queue's dead letters, with the reason.
func (m *Message) Reject(reason string) { m.decide(verdict{kind: reject, reason: reason}) }

// isUndone reports whether the work on a message does not count, whatever its handler returns.
func (m *Message) isUndone() bool { return m.in != nil && m.in.undone.Load() == 1 }

// decide sets what becomes of the message. It returns false if that was known already.
func (m *Message) decide(v verdict) bool { return m.in != nil && m.in.decide(v) }

func (m *incoming) decide(v verdict) bool {
	if v.kind == accept && v.result == nil && m.result != nil {
		v.result = m.result.report()
	}
	for {
		now := m.state.Load()
		if now > given {
			if now == lost && (v.kind == release || v.kind == reject || v.kind == snooze) {
				m.undone.Store(1)
			}
			return false
		}
		if v.kind == accept && v.result == nil {
			if m.state.CompareAndSwap(now, decided) {
				break
			}
		} else if m.state.CompareAndSwap(now, deciding) {
			said := v
			m.said = &said
			m.state.Store(decided)
			break
		}
	}
	m.source.report(m)
	return true
}

// verdict returns what was said about a message that is decided.
func (m *incoming) verdict() verdict {
	if m.said == nil {
		return verdict{kind: accept}
	}
	return *m.said
}

// ErrLost says that an acknowledgement did not count: the message was no longer this worker's.
// Its lock had run out, or the connection to a running broker had closed. It comes again, unless
// another worker has finished it. It is also the [context.Cause] of a handler whose message is lost.
var ErrLost = errors.New("this worker no longer holds the message")

// errNotDelivered is for messages that no queue has delivered.
var errNotDelivered = errors.New("the message was not delivered by a queue")

// Extend keeps the message for this worker for so long from now on, up to 12 hours. Handlers
// need it only if the worker may be cut off from the brokers for longer than the queue's lock
// time. It waits for the broker's answer, which may be [ErrLost], also with [ErrCancelled] or [ErrRanTooLong].
func (m *Message) Extend(ctx context.Context, d time.Duration) error {
	if m.in == nil {
		return errNotDelivered
	}
	return m.in.source.extend(ctx, m.in, d)
}

// Wait waits until the broker has stored what was said about the message. It returns [ErrLost]
// if that did not count. As in Kafka, a late ack is not refused if that message and all earlier
// ones are finished by then. In a handler, call Ack, Nack or Reject first.
func (m *Message) Wait(ctx context.Context) error {
	if m.in == nil {
		return errNotDelivered
	}
	return m.in.source.wait(ctx, m.in)
}

// LogValue lets slog name the message.
func (m *Message) LogValue() slog.Value {
	all := []slog.Attr{slog.String("topic", m.Topic), slog.Int("partition", int(m.Partition)), slog.Int64("offset", m.Offset)}
	if m.ID != "" {
		all = append(all, slog.String("id", m.ID))
	}
	if m.in != nil {
		all = append(all, slog.Int("delivery", int(m.in.tries)))
	}
	return slog.GroupValue(all...)
}
