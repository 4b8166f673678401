//go:build ci

package client_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// A queue gets more partitions while workers are busy with it. They take what is published there,
// the oldest message too.
func TestAddedPartitionsAreWorkedOn(t *testing.T) {
	longtest.FromCI(t, "a worker looks for new partitions every ten seconds")
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen, ordered := b.Client(), newTally(), newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error { seen.add(m); return nil }, client.Options{})
	})
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "jobs", func(_ context.Context, m *client.Message) error { ordered.add(m); return nil }, client.Options{Group: "readers"})
	})
	publish(t, c, "jobs", "before")
	seen.await(t, 1)
	ordered.await(t, 1)
	producer, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer producer.Close()
	_, err = kadm.NewClient(producer).UpdatePartitions(t.Context(), 3, "jobs")
	must(t, err)
	for p := range int32(3) {
		must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Partition: p, Value: fmt.Append(nil, p)}).FirstErr())
	}
	seen.await(t, 4)
	ordered.await(t, 4)
}

// A queue is deleted and made again while a worker waits for messages.
func TestQueueIsMadeAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error { seen.add(m); return nil }, client.Options{})
	})
	publish(t, c, "jobs", "old")
	seen.await(t, 1)
	_, err := kadm.NewClient(c.Kafka()).DeleteTopic(t.Context(), "jobs")
	must(t, err)
	b.MakeQueue("jobs")
	publish(t, b.Client(), "jobs", "new")
	seen.await(t, 2)
}

// One message that is too large is refused at once, and does not hold up others. The error says how to
// publish and handle it all the same.
func TestTooLargeMessage(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	value := make([]byte, 3<<20)
	_, _ = rand.Read(value) // it never fails, and cannot be compressed
	large := client.Message{Topic: "jobs", Value: value}
	small := client.Message{Topic: "jobs", Value: []byte("x")}
	results := b.Client().PublishBatch(t.Context(), []client.Message{small, large, small})
	if results[0] != nil || results[2] != nil || results[1] == nil || !strings.Contains(results[1].Error(), "3145728 bytes") {
		t.Errorf("the results are %v", results)
	}
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Options: []kgo.Opt{kgo.ProducerBatchMaxBytes(4 << 20)}})
	must(t, err)
	defer c.Close()
	limit := "4194304"
	_, err = kadm.NewClient(c.Kafka()).AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: &limit}}, "jobs")
	must(t, err)
	must(t, c.Publish(t.Context(), large))
	seen := newTally()
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error { seen.add(m); return nil }, client.Options{})
	})
	b.AwaitDone("jobs", "jobs")
	if seen.count[string(value)] != 1 {
		t.Error("another message was handled")
	}
}

// Many slow handlers are all at work at the same time, also if all messages are in one partition.
func TestAllHandlersAreAtWork(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	const handlers = 800
	publish(t, c, "jobs", numbered(handlers)...)
	var busy atomic.Int64
	all := make(chan struct{})
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(context.Context, *client.Message) error {
			if busy.Add(1) == handlers {
				close(all)
			}
			<-all
			return nil
		}, client.Options{Concurrency: handlers})
	})
	select {
	case <-all:
	case <-time.After(patience):
		t.Errorf("%d of %d handlers are at work", busy.Load(), handlers)
		close(all)
	}
}
