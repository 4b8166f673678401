//go:build ci

package client_test

import (
	"context"
	"io"
	"testing"
	"time"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

type order struct {
	Item  string
	Count int
}

// An event names what led to it, and other programs find the headers of CloudEvents.
func TestEvents(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("orders", "share.delivery.count.limit=2", "fanfold.retry.backoff.ms=1")
	b.MakeQueue("shipments")
	c := b.Client()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "orders", client.Handle(func(ctx context.Context, o order, _ *client.Message) error {
			m, err := client.Event(ctx, "shipments", client.Envelope{Type: "order.shipped", Source: "/warehouse"}, o)
			if err != nil {
				return err
			}
			return c.Publish(ctx, m)
		}), client.Options{})
	})
	at := time.Date(2027, 1, 31, 8, 0, 0, 0, time.UTC)
	placed, err := client.Event(t.Context(), "orders", client.Envelope{ID: "o-1", Type: "order.placed", Source: "/shop", Time: at}, order{"book", 2})
	must(t, err)
	must(t, c.Publish(t.Context(), placed))
	publish(t, c, "orders", "this is no JSON")

	r, err := c.Receive(t.Context(), "shipments", client.Options{})
	must(t, err)
	m, err := r.Next(t.Context())
	must(t, err)
	m.Ack()
	must(t, r.Close(t.Context()))
	e := m.Envelope()
	if e.Type != "order.shipped" || e.Source != "/warehouse" || e.Causation != "o-1" || e.Correlation != "o-1" || e.ID == "" || e.Time.IsZero() {
		t.Errorf("the envelope is %+v", e)
	}
	if string(m.Value) != `{"Item":"book","Count":2}` || m.Header("ce_specversion") != "1.0" || m.Header("content-type") != "application/json" || m.Header("ce_id") != m.ID {
		t.Errorf("the event is %s with %v", m.Value, m.Headers)
	}
	if l := b.DeadLetters("orders", 1)[0]; l.Value != "this is no JSON" || l.Deliveries != 2 {
		t.Errorf("the dead letter is %+v", l)
	}
	if got := placed.Envelope(); !got.Time.Equal(at) {
		t.Errorf("the time is %v", got.Time)
	}
}

// The span of handling is linked to that of publishing.
func TestSpansAreLinked(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	provider := &spans{}
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Tracer: provider})
	must(t, err)
	defer c.Close()
	inside := make(chan trace.SpanContext, 1)
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
			if tenant := baggage.FromContext(ctx).Member("tenant").Value(); tenant != "ada" {
				t.Errorf("the baggage has the tenant %q", tenant)
			}
			inside <- trace.SpanContextFromContext(ctx)
			return client.Reject(io.EOF)
		}, client.Options{})
	})
	bag, err := baggage.Parse("tenant=ada")
	must(t, err)
	must(t, c.Publish(baggage.ContextWithBaggage(t.Context(), bag), client.Message{Topic: "jobs"}))
	current := <-inside
	stop()
	if len(provider.all) != 2 {
		t.Fatalf("the spans are %+v", provider.all)
	}
	send, process := provider.all[0], provider.all[1]
	const partition = "messaging.destination.partition.id"
	if send.attributes[partition].AsString() != "0" || process.attributes[partition].AsString() != "0" || process.attributes["error.type"].AsString() != "*errors.errorString" {
		t.Errorf("the attributes are %v and %v", send.attributes, process.attributes)
	}
	if send.name != "send jobs" || process.name != "process jobs" || process.parent.SpanID() != send.self.SpanID() ||
		len(process.links) != 1 || process.links[0].SpanContext.SpanID() != send.self.SpanID() || current.SpanID() != process.self.SpanID() {
		t.Errorf("publishing has the span %+v, and handling %+v", send, process)
	}
}

func structured(event string) *client.Message {
	m := &client.Message{Value: []byte(event)}
	m.SetHeader("content-type", "application/cloudevents+json; charset=UTF-8")
	return m
}

func decoded[T any](m *client.Message) (got T, err error) {
	err = client.Handle(func(_ context.Context, v T, _ *client.Message) error { got = v; return nil })(context.Background(), m)
	return got, err
}

func TestStructuredEvents(t *testing.T) {
	type order struct{ Item string }
	m := structured(`{"specversion":"1.0","id":"7","source":"/shop","type":"placed","data":{"Item":"hat"}}`)
	if e := m.Envelope(); e.ID != "7" || e.Source != "/shop" || e.Type != "placed" {
		t.Errorf("the envelope is %+v", e)
	}
	for _, m := range []*client.Message{m, structured(`{"data_base64":"eyJJdGVtIjoiaGF0In0="}`)} {
		if got, err := decoded[order](m); err != nil || got.Item != "hat" {
			t.Errorf("%s is %+v, %v", m.Value, got, err)
		}
	}
	if got, err := decoded[struct{ Data order }](m); err != nil || got.Data.Item != "hat" {
		t.Errorf("the whole event is %+v, %v", got, err)
	}
	for _, bad := range []string{`{"id":"7"}`, `{"data":"text"}`, `[]`} {
		if _, err := decoded[order](structured(bad)); err == nil {
			t.Errorf("%s is accepted", bad)
		}
	}
}

func FuzzStructuredEvent(f *testing.F) {
	f.Add(`{"id":"7","time":"2030-01-01T00:00:00Z","data":{"data":1},"data_base64":"e30="}`)
	f.Fuzz(func(_ *testing.T, event string) {
		m := structured(event)
		m.Envelope()
		_, _ = decoded[struct{ Data any }](m) // it must not panic
	})
}
