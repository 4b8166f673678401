package sqs

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The headers of a record that have system attributes.
const (
	headerID     = queuewire.HeaderSQSID
	headerSender = queuewire.HeaderSQSSender
	headerTrace  = "aws.trace"
)

var keyID, keySender, keyTrace = []byte(headerID), []byte(headerSender), []byte(headerTrace)

// Message is a message to send.
type Message struct {
	Body                     []byte
	Attributes               []aws.Attribute // checked already
	GroupID, DeduplicationID string
	TraceHeader              string
	Delay                    *time.Duration // nil: the queue's
	// AnyContent lifts SQS's rules for body, size and number of attributes. The message is then received
	// like a record of another producer.
	AnyContent bool
}

func (m *Message) size() int { return len(m.Body) + aws.AttributeBytes(m.Attributes) }

// maxTraceBytes keeps a message of the largest size within what a topic takes.
const maxTraceBytes = 4 << 10

// The errors that fail a whole batch.
var (
	errNoGroup           = missing("MessageGroupId")
	errNoDeduplicationID = invalidValue.Errorf("The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly")
)

const (
	notForThisQueue = "The request include parameter that is not valid for this queue type."
	idRule          = "%s can only include alphanumeric and punctuation characters. 1 to 128 in length."
)

// check returns why the queue does not take a message, or nil.
func (q *Queue) check(m *Message) error {
	switch {
	case q.FIFO && m.GroupID == "":
		return errNoGroup
	case q.FIFO && m.DeduplicationID == "" && !q.contentBased:
		return errNoDeduplicationID
	case m.AnyContent:
	case len(m.Body) == 0:
		return missing("MessageBody")
	case m.size() > q.maxBytes:
		return invalidValue.Errorf("One or more parameters are invalid. Reason: Message must be shorter than %d bytes.", q.maxBytes)
	case len(m.Attributes) > aws.MaxAttributes:
		return invalidValue.Errorf("Number of message attributes [%d] exceeds the allowed maximum [%d].", len(m.Attributes), aws.MaxAttributes)
	case !aws.IsText(m.Body):
		return invalidMessageContents.Errorf("Invalid characters found. Valid unicode characters are #x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF")
	}
	switch {
	case m.GroupID != "" && !aws.IsGroupID(m.GroupID):
		return invalid(m.GroupID, "MessageGroupId", idRule, "MessageGroupId")
	case m.DeduplicationID != "" && !q.FIFO && q.rules.DedupMillis == 0:
		return invalid(m.DeduplicationID, "MessageDeduplicationId", notForThisQueue)
	case m.DeduplicationID != "" && !aws.IsGroupID(m.DeduplicationID):
		return invalid(m.DeduplicationID, "MessageDeduplicationId", idRule, "MessageDeduplicationId")
	case q.FIFO && m.Delay != nil && *m.Delay != 0:
		return invalid(m.Delay.Seconds(), attrDelay, notForThisQueue)
	case len(m.TraceHeader) > maxTraceBytes:
		return invalid(m.TraceHeader, "AWSTraceHeader", "It has more than %d bytes.", maxTraceBytes)
	case q.FIFO && (!q.rules.OrderByKey || q.rules.DedupMillis == 0):
		return unsupportedOperation.Errorf("This queue has the name of a FIFO queue, but not its rules. Run: fanfold queue create %s --order-by-key --dedup-window 5m", q.Args())
	}
	return nil
}

// Record checks a message, and returns it as the queue stores it. The result shares the message's bytes.
func (q *Queue) Record(sender queueapi.Caller, m *Message) (queueapi.Message, error) {
	if err := q.check(m); err != nil {
		return queueapi.Message{}, err
	}
	r := queueapi.Message{Value: m.Body, Delay: q.delay}
	if m.Delay != nil && !q.FIFO {
		r.Delay = *m.Delay
	}
	if r.Delay > 0 && !q.rules.Delays {
		return queueapi.Message{}, unsupportedOperation.Errorf("This queue would ignore the delay. Run: fanfold queue create %s --delays", q.Args())
	}
	if m.GroupID != "" {
		r.Key = []byte(m.GroupID)
	}
	switch {
	case m.DeduplicationID != "":
		r.ID = []byte(m.DeduplicationID)
	case q.contentBased:
		sum := sha256.Sum256(m.Body)
		r.ID = hex.AppendEncode(nil, sum[:])
	default:
		r.Headers = append(r.Headers, newIDHeader())
	}
	r.Headers = appendSender(r.Headers, sender)
	if r.ID != nil && sender.Principal == principal.Anonymous {
		r.Headers = append(r.Headers, queueapi.Header{Key: keySender, Value: []byte{}})
	}
	if m.TraceHeader != "" {
		r.Headers = append(r.Headers, queueapi.Header{Key: keyTrace, Value: []byte(m.TraceHeader)})
	}
	r.Headers = aws.AppendHeaders(r.Headers, m.Attributes)
	return r, nil
}

func appendSender(headers []queueapi.Header, sender queueapi.Caller) []queueapi.Header {
	if sender.Principal == principal.Anonymous {
		return headers
	}
	return append(headers, queueapi.Header{Key: keySender, Value: []byte(sender.Principal.Name)})
}

func newIDHeader() queueapi.Header { return queueapi.Header{Key: keyID, Value: []byte(aws.NewID())} }

// derivedID returns the MessageId of a record that has none in its headers.
func derivedID(first queuewire.Origin, deduplicationID []byte) string {
	return aws.IDOf(queuewire.DerivedID(first, deduplicationID))
}

func (q *Queue) place(partition int32, offset, timestamp int64) queuewire.Origin {
	publishedTo := q.ancestry.PublishedTo(q.Entry.Log.ID, partition, offset)
	return queuewire.Origin{Topic: q.Entry.Topic, TopicID: queuewire.TopicIDText(publishedTo), Partition: partition, Offset: offset, Timestamp: timestamp}
}

// sequenceNumber has 20 digits, as at AWS, so that it also grows as text.
func sequenceNumber(partition int32, offset int64) string {
	return strconv.FormatUint(1e19+uint64(offset)*1000+uint64(partition)%1000, 10)
}

// received is what the headers of a job say.
type received struct {
	id                             string
	sender, trace, deduplicationID []byte
	letter                         jobs.Letter // if it is a dead letter
	sent                           int64       // in milliseconds since 1970
	receives                       int64       // in this queue and earlier ones
}

// read looks at the headers of any record.
func (q *Queue) read(j *queueapi.Job) received {
	m := received{sent: max(j.Timestamp, 0), receives: int64(j.Deliveries)}
	var trail queuewire.Trail
	var origin []byte
	hasTrail, first := false, q.place(j.Partition, j.Offset, j.Timestamp)
	for _, h := range j.Headers {
		switch string(h.Key) {
		case headerID:
			m.id = string(h.Value)
		case headerSender:
			m.sender = h.Value
		case headerTrace:
			m.trace = h.Value
		case queuewire.HeaderID:
			m.deduplicationID = h.Value
		case queuewire.HeaderRedriven: // a copy keeps the id
			first.Offset = queuewire.OriginalOffset(h.Value, first.Offset)
		case queuewire.HeaderOrigin:
			origin = h.Value
		case queuewire.DeadTopic, queuewire.DeadGroup:
			m.letter.ReadHeader(string(h.Key), h.Value)
		case queuewire.DeadTrail:
			trail, hasTrail = queuewire.ParseTrail(h.Value, j.Timestamp)
		}
	}
	if m.receives += trail.Deliveries; hasTrail && !q.FIFO {
		m.sent = max(trail.First.Timestamp, 0)
	}
	switch {
	case aws.IsName(m.id, 100):
	case hasTrail:
		m.id = derivedID(trail.First, m.deduplicationID)
	default:
		m.id = derivedID(first.Unchanged(origin), m.deduplicationID)
	}
	return m
}

// asGroupID returns a key or an id of any producer as SQS can show it.
func asGroupID(b []byte) string {
	if text := string(b); aws.IsGroupID(text) {
		return text
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}
