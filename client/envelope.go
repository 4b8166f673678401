package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"
)

// Names of headers, as the Kafka binding of CloudEvents 1.0 has them.
const (
	headerVersion     = "ce_specversion"
	headerType        = "ce_type"
	headerSource      = "ce_source"
	headerTime        = "ce_time"
	headerCorrelation = "ce_correlationid"
	headerCausation   = "ce_causationid"
	headerContent     = "content-type"
)

// Envelope says what an event is and where it comes from. It travels in headers with the names
// of CloudEvents (ce_id, ce_type and so on), which programs in other languages know too.
type Envelope struct {
	ID     string    // empty: [Event] takes a random one
	Type   string    // such as order.placed
	Source string    // who says so, as a URI: /shop
	Time   time.Time // when it happened. Zero: [Event] takes the present
	// Correlation is the same for all events of one flow, and Causation is the ID of the event
	// that led to this one. If they are empty, [Event] takes them from the message that is being
	// handled.
	Correlation, Causation string
}

// Envelope returns what the headers of a message say, or its value if it is an event in CloudEvents'
// structured mode. Fields that are not there are empty.
func (m *Message) Envelope() Envelope {
	if m.structured() {
		event, _ := m.structuredEvent() // one that cannot be read has no attributes
		return event.envelope(m.ID)
	}
	e := Envelope{
		ID: m.ID, Type: m.Header(headerType), Source: m.Header(headerSource),
		Correlation: m.Header(headerCorrelation), Causation: m.Header(headerCausation),
	}
	e.Time, _ = time.Parse(time.RFC3339Nano, m.Header(headerTime)) // a wrong one counts as none
	return e
}

// JSON returns a message with the value in JSON.
func JSON(topic string, value any) (Message, error) {
	b, err := json.Marshal(value)
	if err != nil {
		return Message{}, fmt.Errorf("make message for %s: %w", topic, err)
	}
	return Message{Topic: topic, Value: b, Headers: []Header{{Key: headerContent, Value: []byte("application/json")}}}, nil
}

// Event returns a message that is a CloudEvent, with the value in JSON. In a handler it is given
// the handler's context, so that the event names the message that led to it.
func Event(ctx context.Context, topic string, e Envelope, value any) (Message, error) {
	if e.Type == "" || e.Source == "" {
		return Message{}, fmt.Errorf("make event for %s: it needs a type and a source", topic)
	}
	m, err := JSON(topic, value)
	if err != nil {
		return m, err
	}
	if cause, _ := ctx.Value(handledKey{}).(*Message); cause != nil {
		from := cause.Envelope()
		e.Causation = cmp.Or(e.Causation, from.ID)
		e.Correlation = cmp.Or(e.Correlation, from.Correlation, from.ID)
	}
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	m.ID = cmp.Or(e.ID, rand.Text())
	for _, h := range [][2]string{
		{headerVersion, "1.0"}, {headerID, m.ID}, {headerType, e.Type}, {headerSource, e.Source},
		{headerTime, e.Time.UTC().Format(time.RFC3339Nano)},
		{headerCorrelation, e.Correlation}, {headerCausation, e.Causation},
	} {
		if h[1] != "" {
			m.Headers = append(m.Headers, Header{Key: h[0], Value: []byte(h[1])})
		}
	}
	return m, nil
}

// Handle returns a handler for messages in JSON. If T is string, []byte or any, a value arrives as it was
// published if it has another content type, or has none and is not JSON. Of an event in CloudEvents' structured
// mode the handler gets the data, unless T is a struct for the whole event, with a field for its data or its specversion.
//
// In a stream, Handle[[]byte] always gets the value as it is. A tombstone, which has a nil value and deletes its key,
// arrives as nil if T is a pointer, map, slice or interface.
//
// A message that cannot be decoded fails like any other: a newer worker may understand it, and a queue without dead
// letters would drop it if it were rejected. Only [Client.SubscribeInOrder] rejects it, because there it stays in the
// topic, and a failure would block its partition.
func Handle[T any](handler func(ctx context.Context, value T, m *Message) error) Handler {
	canBeNil := slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Map, reflect.Slice, reflect.Interface}, reflect.TypeFor[T]().Kind())
	isBytes := reflect.TypeFor[T]() == reflect.TypeFor[[]byte]()
	return func(ctx context.Context, m *Message) error {
		var value T
		if canBeNil && m.Value == nil && m.isOfStream() {
			return handler(ctx, value, m)
		}
		if isBytes && m.isOfStream() || m.isPlain(&value) {
			m.decodePlain(&value)
			return handler(ctx, value, m)
		}
		err := m.decodeJSON(&value)
		if err == nil {
			return handler(ctx, value, m)
		}
		err = fmt.Errorf("cannot decode the message as JSON into %T: %w", value, err)
		if m.isOfStream() {
			return Reject(err)
		}
		return err
	}
}

// isPlain reports whether a value is not meant to be JSON, and the target can hold it as it is.
func (m *Message) isPlain(target any) bool {
	switch target.(type) {
	case *string, *[]byte, *any:
	default:
		return false
	}
	if kind := m.contentType(); len(kind) > 0 {
		return !bytes.Contains(bytes.ToLower(kind), []byte("json"))
	}
	return !json.Valid(m.Value)
}

// decodePlain stores the value in a target that isPlain has accepted.
func (m *Message) decodePlain(target any) {
	switch to := target.(type) {
	case *string:
		*to = string(m.Value)
	case *[]byte:
		*to = m.Value
	case *any:
		*to = m.Value
		kind := bytes.ToLower(m.contentType())
		if utf8.Valid(m.Value) && (len(kind) == 0 || bytes.HasPrefix(kind, []byte("text/"))) {
			*to = string(m.Value)
		}
	}
}

// isOfStream reports whether the message was read from a stream, and not delivered by a queue.
func (m *Message) isOfStream() bool {
	if m.in == nil {
		return false
	}
	_, ofLog := m.in.source.(*logSource)
	return ofLog
}

// handledKey is the key of the message in the context of its handler.
type handledKey struct{}

func noSpan(error) {}

// begin returns the context for a handler, and what to call when it has returned.
func (c *Client) begin(ctx context.Context, m *Message, group string) (context.Context, func(error)) {
	if m.ID != "" || m.structured() {
		ctx = context.WithValue(ctx, handledKey{}, m)
	}
	if c.tracer == nil {
		return ctx, noSpan
	}
	return c.tracer.handle(ctx, group, m)
}
