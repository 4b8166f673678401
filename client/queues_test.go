//go:build ci

package client_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// ownConfigs returns the configs that are set for a group.
func ownConfigs(t *testing.T, c *client.Client, group string) map[string]string {
	t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}}
	resp, err := req.RequestWith(t.Context(), c.Kafka())
	must(t, err)
	own := map[string]string{}
	for _, config := range resp.Resources[0].Configs {
		if config.Source == kmsg.ConfigSourceGroupConfig {
			own[config.Name] = *config.Value
		}
	}
	return own
}

// CreateQueue, the test broker and a worker with a new group make the same queue.
func TestNewGroupsAreWholeQueues(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "orders", client.QueueOptions{Partitions: 2}))
	b.MakeGroup("orders", "tested")
	publish(t, c, "orders", "bad")
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "orders", func(context.Context, *client.Message) error {
			return client.Reject(errors.New("no such item"))
		}, client.Options{Group: "billing"})
	})
	eventually(t, "the group begins", func() bool { _, err := c.Depth(t.Context(), "orders", "billing"); return err == nil })
	if l := b.GroupDeadLetters("orders", "billing", 1)[0]; l.Value != "bad" || l.Reason != "no such item" {
		t.Errorf("the dead letter is %+v", l)
	}
	want := map[string]string{
		"share.auto.offset.reset": "earliest", "fanfold.retention.spare": "true", "errors.deadletterqueue.topic.name": "dlq.orders",
		"fanfold.delivery.delays": "true", "fanfold.delivery.delays.invalid": "reject", "fanfold.delivery.paced": "true",
		"share.isolation.level": "read_committed", "fanfold.retry.backoff.ms": "1000", "share.partition.max.record.locks": "120000",
	}
	for _, group := range []string{"orders", "tested", "billing"} {
		if got := ownConfigs(t, c, group); !maps.Equal(got, want) {
			t.Errorf("group %s has %v", group, got)
		}
	}
	if d, err := c.Depth(t.Context(), "orders", ""); err != nil || d.Ready != 1 || d.Oldest.IsZero() {
		t.Errorf("the depth is %+v, %v", d, err)
	}
	if a, err := c.Advice(t.Context(), "billing"); err != nil || a.State == "" || a.Text == "" {
		t.Errorf("the advice is %+v, %v", a, err)
	}
}

func TestExistingQueueKeepsItsSettings(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{Configs: map[string]string{"fanfold.retry.backoff.ms": "0", "fanfold.delivery.paced": "false"}}))
	before := ownConfigs(t, c, "jobs")
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{}))
	if after := ownConfigs(t, c, "jobs"); !maps.Equal(before, after) || after["fanfold.delivery.paced"] == "true" {
		t.Errorf("it had %v, and has %v", before, after)
	}
}

// A program that makes its queue at each start does not run the messages of a deleted one again.
func TestWhereACreatedQueueBegins(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "jobs", "finished")
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "jobs",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new(setting.ResetDeleted)}},
	}}
	_, err := req.RequestWith(t.Context(), c.Kafka())
	must(t, err)
	if err := c.CreateQueue(t.Context(), "jobs", client.QueueOptions{}); queuewire.CauseOf(err) != queuewire.WasDeleted {
		t.Errorf("for a deleted queue, the error is %v", err)
	}
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{Configs: map[string]string{"share.auto.offset.reset": "latest"}}))
	publish(t, c, "jobs", "new")
	if d, err := c.Depth(t.Context(), "jobs", ""); err != nil || d.Ready != 1 {
		t.Errorf("the depth is %+v, %v", d, err)
	}
}

func TestUsualMistakes(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, err := client.New(client.Config{Brokers: []string{"PLAINTEXT://" + b.Addr() + ", " + b.Addr() + ","}})
	must(t, err)
	defer func() { must(t, c.Close()) }()
	if _, err := c.Depth(t.Context(), "jbos", ""); err == nil || !strings.Contains(err.Error(), "CreateQueue") {
		t.Errorf("for a wrong name, the error is %v", err)
	}
}

func TestGroupOfTheOtherKind(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	publish(t, c, "jobs", "one")
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "jobs", seen.handler, client.Options{Group: "readers"})
	})
	seen.await(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := c.Subscribe(ctx, "jobs", seen.handler, client.Options{Group: "readers"}); err == nil || !strings.Contains(err.Error(), "not a share group") {
		t.Errorf("with a consumer group, the error is %v", err)
	}
	if err := c.SubscribeInOrder(ctx, "jobs", seen.handler, client.Options{}); err == nil || !strings.Contains(err.Error(), "Options.Group") {
		t.Errorf("with a share group, the error is %v", err)
	}
}

// The program's backoff counts, else the queue's, else the library's.
func TestWhoseBackoffCounts(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		queue   string
		program func(int) time.Duration
		want    time.Duration
	}{
		"program": {"60000", func(int) time.Duration { return time.Hour }, time.Hour},
		"queue":   {"1800000", nil, 30 * time.Minute},
		"library": {"0", nil, 256 * time.Second}, // after the fifth delivery
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := fanfoldtest.Start(t)
			b.MakeQueue("jobs", "fanfold.retry.backoff.ms="+test.queue, "fanfold.retry.backoff.policy=fixed", "share.delivery.count.limit=10")
			c := b.Client()
			publish(t, c, "jobs", "one")
			var deliveries atomic.Int64
			work(t, func(ctx context.Context) error {
				return c.Subscribe(ctx, "jobs", func(context.Context, *client.Message) error {
					switch n := deliveries.Add(1); {
					case n < 5:
						return client.RetryAfter(0, errors.New("again"))
					case n == 5:
						return errors.New("it fails")
					}
					return nil
				}, client.Options{Backoff: test.program})
			})
			eventually(t, "the fifth delivery", func() bool { return deliveries.Load() >= 5 })
			awaitDelayed(t, b, test.want/2)
			b.AwaitIdle("jobs", "jobs")
			if deliveries.Load() != 5 {
				t.Error("it came early")
			}
			b.Advance(test.want)
			b.AwaitDone("jobs", "jobs")
		})
	}
}

func TestTimeoutEndsTheHandlersContext(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "share.delivery.count.limit=1")
	c := b.Client()
	publish(t, c, "jobs", "hangs")
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, _ *client.Message) error {
			<-ctx.Done()
			return ctx.Err()
		}, client.Options{Timeout: 10 * time.Millisecond})
	})
	if l := b.DeadLetters("jobs", 1)[0]; l.Reason != context.DeadlineExceeded.Error() {
		t.Errorf("the dead letter is %+v", l)
	}
}

// Fast jobs turn slow. What was prefetched goes to another worker, and has used no delivery.
func TestPrefetchedMessagesGoBack(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "share.delivery.count.limit=3") // with a lower limit, workers do not prefetch
	c, seen := b.Client(), newTally()
	const count = 3000
	publish(t, c, "jobs", numbered(count)...)
	var slow atomic.Bool
	finish := make(chan struct{})
	defer close(finish)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			if seen.add(m); m.Offset >= count/2 {
				slow.Store(true)
				<-finish
			}
			return nil
		}, client.Options{})
	})
	eventually(t, "the jobs turn slow", slow.Load)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			if n := m.Deliveries(); n != 1 {
				t.Errorf("message %d is in delivery %d", m.Offset, n)
			}
			return seen.handler(ctx, m)
		}, client.Options{})
	})
	seen.await(t, count)
	if n := seen.repeated(); n > 0 {
		t.Errorf("%d messages were handled twice", n)
	}
}

// A program may exit after it has closed only the client.
func TestClosingTheClientStoresTheAcksOfAReceiver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, publisher := startCluster(t, "jobs", 1)
		must(t, publisher.CreateQueue(t.Context(), "jobs", client.QueueOptions{}))
		publish(t, publisher, "jobs", "one")
		c, _ := loggingClient(t, cluster.Addresses(), kgo.Dialer(cluster.ClientHost(3).Dialer()))
		r, err := c.Receive(t.Context(), "jobs", client.Options{})
		must(t, err)
		m, err := r.Next(t.Context())
		must(t, err)
		m.Ack()
		must(t, c.Close())
		exited, exit := context.WithCancel(t.Context())
		exit()
		_ = r.Close(exited) // it sends nothing more
		job, err := publisher.Jobs("").Get(t.Context(), "jobs:0:0")
		must(t, err)
		if job.State != "finished" {
			t.Errorf("the job is %s", job.State)
		}
	})
}

func TestGiveBackUsesNoDelivery(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "share.delivery.count.limit=1")
	c := b.Client()
	publish(t, c, "jobs", "one")
	r, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	m, err := r.Next(t.Context())
	must(t, err)
	m.GiveBack()
	if n := take(t, r).Deliveries(); n != 1 {
		t.Errorf("it is delivery %d", n)
	}
	must(t, r.Close(t.Context()))
}

// Nobody waits for ever for a topic that is gone.
func TestTopicIsGone(t *testing.T) {
	longtest.FromCI(t, "a worker waits ten seconds before it gives up a topic")
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen, ended := b.Client(), newTally(), make(chan error, 2)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	publish(t, c, "jobs", "one")
	go func() { ended <- c.SubscribeInOrder(ctx, "typo", seen.handler, client.Options{}) }()
	go func() {
		ended <- c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			seen.add(m)
			<-ctx.Done()
			return nil
		}, client.Options{})
	}()
	seen.await(t, 1)
	_, err := kadm.NewClient(c.Kafka()).DeleteTopic(ctx, "jobs")
	must(t, err)
	for range 2 {
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "there is no topic") {
			t.Errorf("the error is %v", err)
		}
	}
}

// kafkaBrokers ignore calls, do not list one config, and refuse another, as Apache Kafka may.
type kafkaBrokers struct{ kmsg.Requestor }

func (o kafkaBrokers) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() == kmsg.DescribeCluster.Int16() { // they ignore its tagged field
		req = kmsg.NewPtrDescribeClusterRequest()
	}
	if alter, ok := req.(*kmsg.IncrementalAlterConfigsRequest); ok {
		for _, config := range alter.Resources[0].Configs {
			if config.Name == "fanfold.delivery.paced" {
				return &kmsg.IncrementalAlterConfigsResponse{Resources: []kmsg.IncrementalAlterConfigsResponseResource{{ErrorCode: kerr.InvalidConfig.Code}}}, nil
			}
		}
	}
	resp, err := o.Requestor.Request(ctx, req)
	if described, ok := resp.(*kmsg.DescribeConfigsResponse); ok {
		r := &described.Resources[0]
		r.Configs = slices.DeleteFunc(r.Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
			return c.Name == "fanfold.delivery.delays.invalid"
		})
	}
	return resp, err
}

func TestDefaultsThatBrokersDoNotKnow(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	made, err := queuemake.Make(t.Context(), kafkaBrokers{c.Kafka()}, queuewire.Spec{Queue: queuewire.Queue{Topic: "jobs", Group: "jobs"}})
	must(t, err)
	if len(made.Notes) != 1 || !strings.Contains(made.Notes[0], "fanfold.delivery.delays.invalid=reject, fanfold.delivery.paced=true") || len(ownConfigs(t, c, "jobs")) != 6 {
		t.Errorf("it has made %+v", made)
	}
}
