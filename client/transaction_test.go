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

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// committed counts the values of a topic that readers of committed records see. It waits until all
// transactions that have written to the topic are decided.
func committed(t testing.TB, topic string, options ...kgo.Opt) map[string]int {
	t.Helper()
	cl, err := kgo.NewClient(append(options, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.KeepControlRecords())...)
	must(t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var ends kadm.ListedOffsets
	for { // a new leader does not know the end at once
		ends, err = kadm.NewClient(cl).ListEndOffsets(ctx, topic)
		if err = errors.Join(err, ends.Error()); !kerr.IsRetriable(err) {
			break
		}
		<-time.After(20 * time.Millisecond)
	}
	must(t, err)
	left := map[int32]int64{} // the last offset of each partition that is not read to its end
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			left[o.Partition] = o.Offset - 1
		}
	})
	seen := map[string]int{}
	for len(left) > 0 {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				seen[string(r.Value)]++
			}
			if last, ok := left[r.Partition]; ok && r.Offset >= last {
				delete(left, r.Partition)
			}
		})
		must(t, ctx.Err())
	}
	return seen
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

// Brokers lose their power, and leaders move, while messages are taken and their results published.
// In the end each message has its result once.
func TestResultsOnceWhileBrokersFail(t *testing.T) {
	t.Parallel()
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
