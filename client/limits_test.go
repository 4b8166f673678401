//go:build ci

package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// collect works on a queue, and returns the values of its messages.
func collect(t *testing.T, c *client.Client, queue string) <-chan string {
	got := make(chan string, 100)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, queue, func(_ context.Context, m *client.Message) error {
			got <- string(m.Value)
			return nil
		}, client.Options{Concurrency: 8})
	})
	return got
}

func TestRateHoldsForKafkasProtocol(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "crm", client.QueueOptions{Partitions: 3, Rate: "4/1h", KeyConcurrency: 1}))
	var all []client.Message
	for i := range 10 {
		all = append(all, client.Message{Topic: "crm", Key: fmt.Append(nil, i)})
	}
	for _, err := range c.PublishBatch(t.Context(), all) {
		must(t, err)
	}
	got := collect(t, c, "crm")
	for range 4 {
		<-got
	}
	for d := (client.Depth{Locked: 1}); d.Locked > 0; {
		var err error
		d, err = c.Depth(t.Context(), "crm", "")
		if must(t, err); d.Ready != 6 {
			t.Fatalf("the queue has %+v", d)
		}
	}
	for range 4 { // a start counts from its report, which may come after a step of the clock
		for len(got) == 0 {
			b.Advance(time.Hour)
		}
		<-got
	}
}

// The aborted record is the first with its id, and the group is set to deliver such records.
func TestAbortedRecordTakesNoID(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "hooks", client.QueueOptions{
		Partitions: 1, DedupWindow: time.Hour, Configs: map[string]string{"share.isolation.level": "read_uncommitted"},
	}))
	producer, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("sender"))
	must(t, err)
	defer producer.Close()
	must(t, producer.BeginTransaction())
	aborted := &kgo.Record{Topic: "hooks", Value: []byte("aborted"), Headers: []kgo.RecordHeader{{Key: "fanfold.id", Value: []byte("a")}}}
	must(t, producer.ProduceSync(t.Context(), aborted).FirstErr())
	must(t, producer.EndTransaction(t.Context(), kgo.TryAbort))
	for _, err := range c.PublishBatch(t.Context(), []client.Message{{Topic: "hooks", ID: "a", Value: []byte("first")}, {Topic: "hooks", ID: "a", Value: []byte("second")}}) {
		must(t, err)
	}
	got := collect(t, c, "hooks")
	first := <-got
	if b.AwaitDone("hooks", "hooks"); first != "first" || len(got) > 0 {
		t.Errorf("%q is delivered, and %d more", first, len(got))
	}
}

// A job from the HTTP API or the command line has its ID in the fanfold.id header, which brokers prefer to ce_id.
func TestReceivedMessageWithNewIDIsNoDuplicate(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "hooks", client.QueueOptions{DedupWindow: time.Hour}))
	must(t, c.Publish(t.Context(), client.Message{Topic: "hooks", Headers: []client.Header{{Key: "fanfold.id", Value: []byte("first")}}}))
	got := make(chan string, 2)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "hooks", func(ctx context.Context, m *client.Message) error {
			if got <- m.ID; m.ID != "first" {
				return nil
			}
			next := *m
			next.ID = "second"
			return c.Publish(ctx, next)
		}, client.Options{Concurrency: 1})
	})
	if b.AwaitDone("hooks", "hooks"); len(got) != 2 {
		t.Errorf("%d of 2 messages are delivered", len(got))
	}
}

func TestNegativeOptionsTurnFeaturesOff(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{TTL: -time.Second, DedupWindow: -time.Second, Concurrency: -1, MaxMessages: -1}))
}
