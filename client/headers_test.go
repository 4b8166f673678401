//go:build ci

package client_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// headers makes headers from names and values.
func headers(pairs ...string) (all []client.Header) {
	for pair := range slices.Chunk(pairs, 2) {
		all = append(all, client.Header{Key: pair[0], Value: []byte(pair[1])})
	}
	return all
}

// receive takes and acknowledges messages of a queue.
func receive(t *testing.T, c *client.Client, queue string, count int) (all []*client.Message) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	r, err := c.Receive(ctx, queue, client.Options{})
	must(t, err)
	for range count {
		m, err := r.Next(ctx)
		must(t, err)
		m.Ack()
		all = append(all, m)
	}
	must(t, r.Close(ctx))
	return all
}

func TestHeadersThatArePassedOn(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("orders")
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "invoices", client.QueueOptions{Partitions: 1, DedupWindow: time.Hour}))
	must(t, c.Publish(t.Context(), client.Message{Topic: "orders", ID: "order-1", Priority: 9, Headers: headers("tenant", "7", "amqp.message-id", "m")}))
	order := receive(t, c, "orders", 1)[0]

	forwarded := *order
	forwarded.Topic = "invoices"
	oneByOne := client.Message{Topic: "invoices"}
	for _, h := range order.Headers {
		oneByOne.SetHeader(h.Key, string(h.Value))
	}
	for _, m := range []client.Message{
		oneByOne,
		{Topic: "invoices", Headers: order.Headers},
		{Topic: "invoices", Headers: slices.Clone(order.Headers)},
		{Topic: "invoices", Headers: order.Headers, ID: "own"},
		{Topic: "invoices", Headers: slices.Concat(order.Headers, headers("ce_id", "explicit"))},
		forwarded,
	} {
		must(t, c.Publish(t.Context(), m))
	}
	var got []string
	for _, m := range receive(t, c, "invoices", 6) {
		got = append(got, fmt.Sprintf("%s/%d/%s", m.ID, m.Priority, m.Header("tenant")))
	}
	if want := []string{"/0/7", "/0/7", "/0/7", "own/0/7", "explicit/0/7", "order-1/9/7"}; !slices.Equal(got, want) {
		t.Errorf("ID, priority and tenant are %q, want %q", got, want)
	}
}

func TestPassedHeadersDoNotReplaceThoseOfTheMessage(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	m, err := client.JSON("jobs", 1)
	must(t, err)
	m.Headers = append(m.Headers, headers("ce_type", "own", "Content-Type", "application/gzip", "ce_type", "passed", "tenant", "7")...)
	must(t, c.Publish(t.Context(), m))
	if got, want := receive(t, c, "jobs", 1)[0].Headers, headers("content-type", "application/json", "ce_type", "own", "tenant", "7"); !reflect.DeepEqual(got, want) {
		t.Errorf("the headers are %s, want %s", got, want)
	}
}

func TestACloudEventWithPassedHeadersGetsANewID(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c := b.Client()
	event, err := client.Event(t.Context(), "events", client.Envelope{ID: "first", Type: "order.placed", Source: "/shop"}, 1)
	must(t, err)
	must(t, c.Publish(t.Context(), event))
	must(t, c.Publish(t.Context(), client.Message{Topic: "events", Headers: receive(t, c, "events", 1)[0].Headers}))
	if e := receive(t, c, "events", 1)[0].Envelope(); e.ID == "" || e.ID == "first" || e.Type != "order.placed" {
		t.Errorf("the envelope is %+v", e)
	}
}

// Each header is how another library or protocol sends an id.
func TestIdempotentSeesEveryID(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "payments", client.QueueOptions{Partitions: 1}))
	send := func(value string, pairs ...string) {
		must(t, c.Publish(t.Context(), client.Message{Topic: "payments", Value: []byte(value), Headers: headers(pairs...)}))
	}
	store := client.KeyStore{Keys: &keys{all: map[string]string{}}}
	mark := func(id string) { must(t, store.Once(t.Context(), id, func(context.Context) error { return nil })) }

	// Fanfold 0.5 knew the first job by its position, and the second one by its ce_id.
	send("marked by position", "fanfold.id", "old")
	send("marked by ce_id", "fanfold.id", "new", "ce_id", "event")
	topics, err := kadm.NewClient(c.Kafka()).ListTopics(t.Context(), "payments")
	must(t, err)
	first, err := c.Jobs("").Get(t.Context(), "payments:0:0")
	must(t, err)
	for _, name := range []string{
		fmt.Sprintf(`place "payments" %x 0 0 %d`, [16]byte(topics["payments"].ID), first.Message.Time.UnixMilli()),
		`id "payments" "" "event"`,
	} {
		sum := sha256.Sum256([]byte(name))
		mark(fmt.Sprintf("payments/#%x", sum[:16]))
	}

	for _, name := range []string{"fanfold.id", "ce_id", "aws.message.id", "amqp.message-id"} {
		send("one payment", name, "1")
	}
	for range 2 {
		send("equal bodies in SQS", "fanfold.id", fmt.Sprintf("%x", sha256.Sum256([]byte("equal bodies in SQS"))))
	}
	for range 2 {
		send("equal deduplication ids in SQS", "fanfold.id", "2", "aws.sender", "")
	}
	seen := newTally()
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "payments", client.Idempotent(store, seen.handler), client.Options{})
	})
	b.AwaitSuccess("payments", "payments")
	stop()
	if want := map[string]int{"one payment": 1, "equal bodies in SQS": 2, "equal deduplication ids in SQS": 2}; !maps.Equal(seen.count, want) {
		t.Errorf("handled were %v, want %v", seen.count, want)
	}
}

func TestHandleTakesValuesThatAreNotJSON(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value, contentType string
		want               any // nil: the message fails
	}{
		{"17", "", 17.0},
		{"to: ada", "", "to: ada"},
		{"to: ada", "text/plain", "to: ada"},
		{"null", "text/plain", "null"},
		{"17", "application/octet-stream", []byte("17")},
		{"", "", ""},
		{"\xff", "", []byte{0xff}},
		{"to: ada", "Application/JSON", nil},
	} {
		var got any
		m := &client.Message{Value: []byte(c.value), Headers: headers("content-type", c.contentType)}
		err := client.Handle(func(_ context.Context, value any, _ *client.Message) error {
			got = value
			return nil
		})(t.Context(), m)
		if !reflect.DeepEqual(got, c.want) || (err != nil) != (c.want == nil) {
			t.Errorf("%q as %q: got %#v and %v, want %#v", c.value, c.contentType, got, err, c.want)
		}
	}
}

func TestAStreamSkipsWhatCannotBeDecoded(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, seen := b.Client(), newTally()
	must(t, c.CreateQueue(t.Context(), "readings", client.QueueOptions{Partitions: 1}))
	publish(t, c, "readings", "warm", "21")
	handler := client.Handle(func(ctx context.Context, _ int, m *client.Message) error { return seen.handler(ctx, m) })
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "readings", handler, client.Options{Group: "charts"})
	})
	seen.await(t, 1)
}
