package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// tracer makes OpenTelemetry spans. The span of a message's publishing travels in its header
// traceparent (W3C Trace Context), and its baggage in the header baggage. Nil makes none.
type tracer struct{ trace.Tracer }

func newTracer(p trace.TracerProvider) *tracer {
	if p == nil {
		return nil
	}
	return &tracer{p.Tracer("github.com/fanfold/fanfold/client")}
}

// headers lets OpenTelemetry read and write the headers of a record.
type headers struct{ all *[]Header }

func (h headers) Get(name string) string {
	for _, header := range *h.all {
		if header.Key == name {
			return string(header.Value)
		}
	}
	return ""
}

func (h headers) Set(name, value string) {
	for i, header := range *h.all {
		if header.Key == name {
			changed := append([]Header(nil), *h.all...) // the message's own stay as they are
			changed[i].Value = []byte(value)
			*h.all = changed
			return
		}
	}
	*h.all = append(*h.all, Header{Key: name, Value: []byte(value)})
}

func (h headers) Keys() []string {
	names := make([]string, len(*h.all))
	for i, header := range *h.all {
		names[i] = header.Key
	}
	return names
}

// attributes returns what OpenTelemetry's conventions for messaging ask of each span. m is nil for
// a batch.
func attributes(operation, topic string, m *Message) []attribute.KeyValue {
	all := []attribute.KeyValue{
		attribute.String("messaging.system", "kafka"), attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.type", operation), attribute.String("messaging.destination.name", topic),
	}
	if m != nil && m.ID != "" {
		all = append(all, attribute.String("messaging.message.id", m.ID))
	}
	return all
}

func placeAttributes(partition int32, offset int64) []attribute.KeyValue {
	return []attribute.KeyValue{
		attribute.String("messaging.destination.partition.id", strconv.Itoa(int(partition))), attribute.Int64("messaging.kafka.offset", offset),
	}
}

// publish begins the span of a message's publishing, and names it in the message's record.
func (t *tracer) publish(ctx context.Context, m *Message, r *kgo.Record) trace.Span {
	ctx, span := t.Start(ctx, "send "+m.Topic, trace.WithSpanKind(trace.SpanKindProducer), trace.WithAttributes(attributes("send", m.Topic, m)...))
	propagation.TraceContext{}.Inject(ctx, headers{&r.Headers})
	propagation.Baggage{}.Inject(ctx, headers{&r.Headers})
	return span
}

// handle begins the span of a handler, linked to the spans that published its messages. With one
// message it is a child of that span too, and the context has the message's baggage.
func (t *tracer) handle(ctx context.Context, group string, batch ...*Message) (context.Context, func(error)) {
	var links []trace.Link
	for _, m := range batch {
		if from := trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), headers{&m.Headers})); from.IsValid() {
			links = append(links, trace.Link{SpanContext: from, Attributes: placeAttributes(m.Partition, m.Offset)})
		}
	}
	m := batch[0]
	all := append(attributes("process", m.Topic, nil), attribute.Int("messaging.batch.message_count", len(batch)))
	if len(batch) == 1 {
		all = append(attributes("process", m.Topic, m), placeAttributes(m.Partition, m.Offset)...)
		all = append(all, attribute.Int("fanfold.delivery.count", m.Deliveries()))
		ctx = propagation.Baggage{}.Extract(ctx, headers{&m.Headers})
		if len(links) == 1 {
			ctx = trace.ContextWithRemoteSpanContext(ctx, links[0].SpanContext)
		}
	}
	all = append(all, attribute.String("messaging.consumer.group.name", group))
	ctx, span := t.Start(ctx, "process "+m.Topic, trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(all...), trace.WithLinks(links...))
	return ctx, func(err error) { finish(span, err) }
}

func finish(span trace.Span, err error) {
	if err != nil {
		span.RecordError(err)
		span.SetAttributes(attribute.String("error.type", errorType(err)))
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
}

// errorType names the class of an error: Kafka's name for it, or the type of its first cause.
func errorType(err error) string {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Message
	}
	if errors.Is(err, errPanic) {
		return "panic"
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return fmt.Sprintf("%T", err)
}
