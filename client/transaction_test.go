//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// committed counts the values of a topic that readers of committed records see. It waits until all
// transactions that have written to the topic are decided. It sends its own requests, because time
// stands still in a bubble while the goroutines of franz-go's consumer wait for each other.
func committed(t testing.TB, topic string, options ...kgo.Opt) map[string]int {
	t.Helper()
	cl, err := kgo.NewClient(append(options, kgo.MetadataMinAge(20*time.Millisecond))...)
	must(t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for ; ; <-time.After(20 * time.Millisecond) {
		seen := map[string]int{}
		topics, err := kadm.NewClient(cl).ListTopics(ctx, topic)
		must(t, errors.Join(err, topics.Error(), ctx.Err()))
		for _, p := range topics[topic].Partitions {
			err = errors.Join(err, countCommitted(ctx, cl, topics[topic].ID, p, seen))
		}
		if !kerr.IsRetriable(err) { // a new leader does not serve at once
			must(t, err)
			return seen
		}
	}
}

// countCommitted reads a partition up to its high watermark.
func countCommitted(ctx context.Context, cl *kgo.Client, topic kadm.TopicID, p kadm.PartitionDetail, seen map[string]int) error {
	if p.Err != nil {
		return p.Err
	}
	from := kmsg.NewFetchRequestTopicPartition()
	from.Partition, from.PartitionMaxBytes = p.Partition, 1<<20
	for {
		req := kmsg.NewPtrFetchRequest()
		req.IsolationLevel, req.MinBytes, req.MaxWaitMillis = 1, 1, 20
		req.Topics = []kmsg.FetchRequestTopic{{TopicID: topic, Partitions: []kmsg.FetchRequestTopicPartition{from}}}
		resp, err := req.RequestWith(ctx, cl.Broker(int(p.Leader)))
		if err != nil {
			return err
		}
		opts := kgo.ProcessFetchPartitionOpts{Offset: from.FetchOffset, IsolationLevel: kgo.ReadCommitted()}
		got, next := kgo.ProcessFetchPartition(opts, &resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
		for _, r := range got.Records {
			seen[string(r.Value)]++
		}
		if got.Err != nil || next >= got.HighWatermark {
			return got.Err
		}
		from.FetchOffset = next
	}
}

func wantOnce(t testing.TB, seen map[string]int, count int) {
	t.Helper()
	for i := range count {
		if n := seen[fmt.Sprint("result of ", i)]; n != 1 {
			t.Errorf("message %d has %d results", i, n)
		}
	}
	if len(seen) != count {
		t.Errorf("there are %d different results", len(seen))
	}
}

func result(m *client.Message) client.Message {
	return client.Message{Topic: "results", Value: fmt.Append(nil, "result of ", string(m.Value))}
}

// Messages and their results are one unit: the handler may fail, and may lose its message to
// another.
func TestAckWith(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "share.delivery.count.limit=1000")
	c := b.Client()
	publish(t, c, "jobs", numbered(200)...)
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			if m.Offset%7 == 0 && m.Deliveries() == 1 {
				return client.RetryAfter(time.Millisecond, errors.New("the first time it fails"))
			}
			if m.Offset%11 == 0 && m.Deliveries() == 1 {
				if err := m.AckWith(ctx, result(m), client.Message{}); err == nil {
					t.Error("a result without a topic is published")
				} else {
					return client.RetryAfter(time.Millisecond, err)
				}
			}
			return m.AckWith(ctx, result(m))
		}, client.Options{Concurrency: 8})
	})
	b.AwaitDone("jobs", "jobs")
	stop()
	wantOnce(t, committed(t, "results", kgo.SeedBrokers(b.Addr())), 200)
}

// A worker whose lock ran out publishes nothing, even if the message is finished by then.
func TestAckWithOfLostMessage(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	ctx := t.Context()
	slow, err := c.Receive(ctx, "jobs", client.Options{})
	must(t, err)
	publish(t, c, "jobs", "0")
	late, err := slow.Next(ctx)
	must(t, err)
	b.Advance(31 * time.Second)
	quick, err := b.Client().Receive(ctx, "jobs", client.Options{})
	must(t, err)
	m, err := quick.Next(ctx)
	must(t, err)
	must(t, client.AckAllWith(ctx, []*client.Message{m}, result(m)))
	b.AwaitDone("jobs", "jobs")
	if err := late.AckWith(ctx, result(late)); !errors.Is(err, client.ErrLost) {
		t.Errorf("the late worker is told: %v", err)
	}
	must(t, errors.Join(slow.Close(ctx), quick.Close(ctx)))
	wantOnce(t, committed(t, "results", kgo.SeedBrokers(b.Addr())), 1)
	if err := (&client.Message{}).AckWith(ctx, result(m)); err == nil {
		t.Error("a message that was not delivered is acknowledged")
	}
}

func TestAckAllWithOfCancelledJobCostsTheOthersNoAttempt(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: 1, Partitions: 1, Configs: map[string]string{"fanfold.delivery.paced": "false"}}))
	must(t, c.CreateQueue(t.Context(), "results", client.QueueOptions{}))
	publish(t, c, "jobs", "0", "cancelled", "1")
	stop := work(t, func(ctx context.Context) error {
		return c.SubscribeBatch(ctx, "jobs", func(ctx context.Context, batch []*client.Message) client.Failed {
			var results []client.Message
			for _, m := range batch {
				results = append(results, result(m))
				if string(m.Value) != "cancelled" {
					continue
				}
				if _, err := c.Jobs("").CancelRunning(t.Context(), m.Name()); err != nil || len(batch) != 3 {
					t.Errorf("cancel one of %d jobs: %v", len(batch), err)
				}
			}
			if err := client.AckAllWith(ctx, batch, results...); err != nil {
				return client.AllFailed(batch, err)
			}
			return nil
		}, client.Options{BatchSize: 3, BatchWait: time.Second})
	})
	b.AwaitDone("jobs", "jobs")
	stop()
	wantOnce(t, committed(t, "results", kgo.SeedBrokers(b.Addr())), 2)
}

// Brokers lose their power, and leaders move, while messages are taken and their results published.
// In the end each message has its result once.
func TestResultsOnceWhileBrokersFail(t *testing.T) { inVirtualTime(t, resultsOnceWhileBrokersFail) }

func resultsOnceWhileBrokersFail(t *testing.T) {
	cluster, c := startCluster(t, "jobs", 3)
	admin := cluster.NewClient(1)
	defer admin.Close()
	must(t, admin.CreateTopic(t.Context(), "results", 3, 3, nil))
	const count = 400
	publish(t, c, "jobs", numbered(count)...)
	seen := newTally()
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			if err := m.AckWith(ctx, result(m)); err != nil {
				return client.RetryAfter(10*time.Millisecond, err)
			}
			seen.add(m)
			return nil
		}, client.Options{Concurrency: 8})
	})
	failInTurn(t, cluster, seen, count, count/20)
	dialer := kgo.Dialer(cluster.ClientHost(3).Dialer())
	var results map[string]int
	for over := time.Now().Add(2 * patience); len(results) < count && time.Now().Before(over); {
		results = committed(t, "results", kgo.SeedBrokers(cluster.Addresses()...), dialer)
	}
	stop()
	wantOnce(t, results, count)
}

func TestBatchThatACancellationInterruptsHasUsedItsRatePermits(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{Partitions: 1, Rate: "3/1h", Configs: map[string]string{"fanfold.delivery.paced": "false"}}))
	publish(t, c, "jobs", "cancelled", "1", "2")
	batches := make(chan []*client.Message, 3)
	work(t, func(ctx context.Context) error {
		return c.SubscribeBatch(ctx, "jobs", func(ctx context.Context, batch []*client.Message) client.Failed {
			batches <- batch
			<-ctx.Done()
			return client.AllFailed(batch, ctx.Err())
		}, client.Options{BatchSize: 3, BatchWait: time.Hour})
	})
	batch := <-batches
	_, err := c.Jobs("").CancelRunning(t.Context(), batch[0].Name())
	must(t, err)
	eventually(t, "the other job counts as interrupted, and not as unstarted", func() bool {
		job, err := c.Jobs("").Get(t.Context(), batch[1].Name())
		return err == nil && job.History != nil && len(job.History.Attempts) > 0 && job.History.Attempts[0].Outcome == "interrupted"
	})
}
