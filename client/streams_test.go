//go:build ci

package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// seenValues collects the values that a handler has accepted.
type seenValues struct {
	mu     sync.Mutex
	values []string
}

func (s *seenValues) handler(_ context.Context, m *client.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values = append(s.values, string(m.Value))
	return nil
}

func (s *seenValues) want(t *testing.T, want string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.values, " "); got != want {
		t.Errorf("the handler got %q, want %q", got, want)
	}
}

// catchUp runs a member of a group until the group has no lag, and returns what its handler got.
func catchUp(t *testing.T, b *fanfoldtest.Broker, c *client.Client, o client.Options) *seenValues {
	t.Helper()
	seen := &seenValues{}
	stop := work(t, func(ctx context.Context) error { return c.SubscribeInOrder(ctx, "events", seen.handler, o) })
	b.AwaitCaughtUp("events", o.Group)
	stop()
	return seen
}

// readAll returns a range of a topic.
func readAll(t *testing.T, c *client.Client, topic string, from, until time.Time) (all []*client.Message) {
	t.Helper()
	for m, err := range c.Read(t.Context(), topic, from, until) {
		must(t, err)
		all = append(all, m)
	}
	return all
}

func valuesOf(messages []*client.Message) string {
	var values []string
	for _, m := range messages {
		values = append(values, string(m.Value))
	}
	return strings.Join(values, " ")
}

func TestStreamHidesAbortedTransactions(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{}))
	producer, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("shop"), kgo.DefaultProduceTopic("events"))
	must(t, err)
	defer producer.Close()
	for _, value := range []string{"aborted", "kept", "aborted"} {
		must(t, producer.BeginTransaction())
		must(t, producer.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr())
		must(t, producer.EndTransaction(t.Context(), value == "kept"))
	}
	admin := kadm.NewClient(c.Kafka())
	eventually(t, "the last marker is written", func() bool { return b.Len("events") == 6 })
	for group, want := range map[string]string{"committed": "kept", "all": "aborted kept aborted"} {
		seen := &seenValues{}
		options := client.Options{Group: group, ReadUncommitted: group == "all"}
		stop := work(t, func(ctx context.Context) error { return c.SubscribeInOrder(ctx, "events", seen.handler, options) })
		eventually(t, "the group commits past the last marker", func() bool {
			offsets, err := admin.FetchOffsets(t.Context(), group)
			return err == nil && offsets["events"][0].At == 6
		})
		described, err := admin.DescribeGroups(t.Context(), group)
		must(t, err)
		if id := described[group].Members[0].ClientID; !strings.HasPrefix(id, filepath.Base(os.Args[0])+"@") {
			t.Errorf("the member is called %q", id)
		}
		stop()
		seen.want(t, want)
	}
	if got := valuesOf(readAll(t, c, "events", time.Time{}, time.Time{})); got != "kept" {
		t.Errorf("Read returns %q", got)
	}
	var afterKept kadm.Offsets
	afterKept.AddOffset("events", 0, 3, -1)
	must(t, admin.CommitAllOffsets(t.Context(), "stock", afterKept))
	if lag, err := c.Lag(t.Context(), "events", "stock"); err != nil || lag != (client.Lag{}) {
		t.Errorf("with only markers and aborted records left, the lag is %+v, %v", lag, err)
	}
}

func TestEventTimesAndRanges(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	base := time.Now().Add(-time.Hour).Truncate(time.Second)
	minute := func(n int) time.Time { return base.Add(time.Duration(n) * time.Minute) }
	for i := range 5 {
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Value: fmt.Append(nil, i), EventTime: minute(i)}))
	}
	middle := readAll(t, c, "events", minute(1), minute(3))
	if valuesOf(middle) != "1 2" || !middle[0].Time.Equal(minute(1)) {
		t.Fatalf("the range has %q", valuesOf(middle))
	}
	if got := readAll(t, c, "events", minute(9), time.Time{}); got != nil {
		t.Errorf("after the last message, the range has %q", valuesOf(got))
	}
	if lag, err := c.Lag(t.Context(), "events", "new"); err != nil || lag.Messages != 5 || !lag.Oldest.Equal(base) {
		t.Errorf("the lag is %+v, %v", lag, err)
	}
	catchUp(t, b, c, client.Options{Group: "late", StartAt: minute(3)}).want(t, "3 4")

	middle[0].Topic = "copies"
	must(t, c.Publish(t.Context(), *middle[0]))
	if copied := readAll(t, c, "copies", time.Time{}, time.Time{})[0]; copied.Time.Before(minute(59)) {
		t.Errorf("a message that was published again kept its time, %v", copied.Time)
	}
	if err := c.Publish(t.Context(), client.Message{Topic: "events", EventTime: base, Delay: time.Minute}); err == nil {
		t.Error("an event time was accepted with a delay")
	}
}

// A group that starts at the end must not skip what is published between two runs, although it has handled nothing yet.
func TestStartNowAppliesOnce(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "events", "old")
	options := client.Options{Group: "new", Start: client.StartNow}
	catchUp(t, b, c, options).want(t, "")
	publish(t, c, "events", "between")
	catchUp(t, b, c, options).want(t, "between")
}

func TestStreamWarnsOfDeletedMessages(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, log := loggingClient(t, []string{b.Addr()})
	defer c.Close()
	publish(t, c, "events", "a")
	catchUp(t, b, c, client.Options{Group: "slow"})
	publish(t, c, "events", "b", "c", "d")
	var before kadm.Offsets
	before.AddOffset("events", 0, 3, -1)
	_, err := kadm.NewClient(c.Kafka()).DeleteRecords(t.Context(), before)
	must(t, err)
	catchUp(t, b, c, client.Options{Group: "slow"}).want(t, "d")
	catchUp(t, b, c, client.Options{Group: "new"}).want(t, "d")
	if log.count("deleted before they were read") != 1 || log.count("group=slow partition=0 offset=1 count=2") != 1 {
		t.Errorf("the log has:\n%s", &log.text)
	}
}

func TestStreamDeadLetters(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateTopic(t.Context(), "dead", client.TopicOptions{Configs: map[string]string{"max.message.bytes": "2000"}}))
	var large strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&large, "x%x", i*i*7919)
	}
	publish(t, c, "events", "1", "no JSON", "-1", large.String(), "2")
	seen := &seenValues{}
	handler := client.Handle(func(ctx context.Context, n int, m *client.Message) error {
		if n < 0 {
			return client.Reject(errors.New("it is negative"))
		}
		return seen.handler(ctx, m)
	})
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", handler, client.Options{Group: "sum", DeadLetterTopic: "dead"})
	})
	b.AwaitCaughtUp("events", "sum")
	seen.want(t, "1 2")
	dead := readAll(t, c, "dead", time.Time{}, time.Time{})
	if got := valuesOf(dead); got != "no JSON -1 " {
		t.Fatalf("the dead letters are %q", got)
	}
	if dead[1].Header(queuewire.DeadMessage) != "it is negative" || dead[1].Header(queuewire.DeadGroup) != "sum" {
		t.Errorf("the rejected message has the headers %s", dead[1].Headers)
	}
	if dead[2].Header(queuewire.DeadNoCopy) == "" || dead[2].Header(queuewire.DeadOffset) != "3" {
		t.Errorf("the large message has the headers %s", dead[2].Headers)
	}
}

func TestOffsetWaitsForItsDeadLetter(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	// A compacted topic refuses records without a key.
	must(t, c.CreateTopic(t.Context(), "dead", client.TopicOptions{Configs: map[string]string{"cleanup.policy": "compact"}}))
	publish(t, c, "events", "1", "no JSON", "2")
	handler := client.Handle(func(context.Context, int, *client.Message) error { return nil })
	err := c.SubscribeInOrder(t.Context(), "events", handler, client.Options{Group: "sum", DeadLetterTopic: "dead"})
	if err == nil || !strings.Contains(err.Error(), "dead letter for offset 1") {
		t.Errorf("the subscription ended with %v", err)
	}
	if lag, err := c.Lag(t.Context(), "events", "sum"); err != nil || lag.Messages != 2 {
		t.Errorf("the lag is %+v, %v", lag, err)
	}
}

func TestBatchesInOrder(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "events", "a", "b", "c", "d", "e", "f", "g")
	var batches []string
	handler := func(_ context.Context, batch []*client.Message) client.Failed {
		batches = append(batches, valuesOf(batch))
		slices.Reverse(batch)
		if len(batches) == 1 {
			return client.AllFailed(batch[:2], errors.New("it fails once"))
		}
		return nil
	}
	options := client.Options{Group: "sink", BatchSize: 3, BatchWait: time.Second, Backoff: func(int) time.Duration { return time.Millisecond }}
	stop := work(t, func(ctx context.Context) error { return c.SubscribeBatchInOrder(ctx, "events", handler, options) })
	b.AwaitCaughtUp("events", "sink")
	stop()
	// The handler has not acknowledged "a", so it may have stopped before it reached that message.
	if want := []string{"a b c", "a", "b", "c", "d e f", "g"}; !slices.Equal(batches, want) {
		t.Errorf("the batches are %q, want %q", batches, want)
	}
}

func TestCreateTopic(t *testing.T) {
	t.Parallel()
	c, log := loggingClient(t, []string{fanfoldtest.Start(t).Addr()})
	defer c.Close()
	options := client.TopicOptions{Partitions: 3, Retention: time.Hour}
	must(t, c.CreateTopic(t.Context(), "events", options))
	must(t, c.CreateTopic(t.Context(), "events", options))
	if log.count("differs") > 0 {
		t.Errorf("the same options log:\n%s", &log.text)
	}
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: 4, Retention: -1}))
	if log.count("has 3 partitions, not 4") != 1 || log.count("has retention.ms=3600000") != 1 {
		t.Errorf("other options log:\n%s", &log.text)
	}
	if err := c.CreateTopic(t.Context(), "days", client.TopicOptions{Retention: 7}); err == nil {
		t.Error("a retention of 7 ns was accepted")
	}
	err := c.Subscribe(t.Context(), "events", (&seenValues{}).handler, client.Options{DeadLetterTopic: "dead"})
	if err == nil || !strings.Contains(err.Error(), "are for SubscribeInOrder") {
		t.Errorf("a queue with a stream's option: %v", err)
	}
}

// Otherwise the brokers do not know the lag, and cannot report that the group is stuck.
func TestStreamCommitsItsStartBeforeTheFirstMessage(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: 2}))
	publish(t, c, "events", "a")
	fails := func(context.Context, *client.Message) error { return errors.New("the database is down") }
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", fails, client.Options{Group: "g"})
	})
	eventually(t, "both partitions have an offset", func() bool {
		offsets, err := kadm.NewClient(c.Kafka()).FetchOffsets(t.Context(), "g")
		return err == nil && len(offsets["events"]) == 2 && offsets["events"][0].At+offsets["events"][1].At == 0
	})
}

func TestStartNowInAGroupWithMembers(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "others", "a")
	publish(t, c, "events", "old")
	options := client.Options{Group: "g", Start: client.StartNow}
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "others", (&seenValues{}).handler, client.Options{Group: "g"})
	})
	b.AwaitCaughtUp("others", "g")
	catchUp(t, b, c, options).want(t, "")
	publish(t, c, "events", "between")
	catchUp(t, b, c, options).want(t, "between")
}

func TestStreamWarnsOnceIfAllUnreadMessagesAreDeleted(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, log := loggingClient(t, []string{b.Addr()})
	defer c.Close()
	publish(t, c, "events", "a")
	catchUp(t, b, c, client.Options{Group: "slow"})
	publish(t, c, "events", "b", "c")
	admin := kadm.NewClient(c.Kafka())
	var end kadm.Offsets
	end.AddOffset("events", 0, 3, -1)
	_, err := admin.DeleteRecords(t.Context(), end)
	must(t, err)
	stop := work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", (&seenValues{}).handler, client.Options{Group: "slow"})
	})
	eventually(t, "the group is at the start of the log", func() bool {
		offsets, err := admin.FetchOffsets(t.Context(), "slow")
		return err == nil && offsets["events"][0].At == 3
	})
	stop()
	publish(t, c, "events", "d")
	catchUp(t, b, c, client.Options{Group: "slow"}).want(t, "d")
	if log.count("deleted before they were read") != 1 || log.count("offset=1 count=2") != 1 {
		t.Errorf("the log has:\n%s", &log.text)
	}
}

func TestReadFindsLateEvents(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	now := time.Now()
	minute := func(n int) time.Time { return now.Add(time.Duration(n) * time.Minute) }
	for _, n := range []int{-50, -10, -45, -300} {
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Value: fmt.Append(nil, n), EventTime: minute(n)}))
	}
	if got := valuesOf(readAll(t, c, "events", minute(-60), minute(-30))); got != "-50 -45" {
		t.Errorf("the range has %q", got)
	}
	if err := c.Publish(t.Context(), client.Message{Topic: "events", EventTime: minute(61)}); err == nil || !strings.Contains(err.Error(), "future") {
		t.Errorf("an event of the future: %v", err)
	}
}

func TestLagIncludesAnOpenTransaction(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "events", "a")
	catchUp(t, b, c, client.Options{Group: "g"})
	producer, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("shop"), kgo.DefaultProduceTopic("events"))
	must(t, err)
	defer producer.Close()
	must(t, producer.BeginTransaction())
	must(t, producer.ProduceSync(t.Context(), kgo.StringRecord("open")).FirstErr())
	publish(t, c, "events", "behind")
	if lag, err := c.Lag(t.Context(), "events", "g"); err != nil || lag.Messages != 2 || lag.Oldest.IsZero() {
		t.Errorf("the lag is %+v, %v", lag, err)
	}
}

// Each of these records fits into the dead-letter topic, but two together do not.
func TestDeadLettersOfSeveralPartitionsAreWhole(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: 8}))
	must(t, c.CreateTopic(t.Context(), "dead", client.TopicOptions{Configs: map[string]string{"max.message.bytes": "60000"}}))
	const count, size = 24, 40_000
	for i := range count {
		value := make([]byte, size)
		_, _ = rand.Read(value) // it never fails
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Key: fmt.Append(nil, i), Value: value}))
	}
	rejects := func(context.Context, *client.Message) error { return client.Reject(errors.New("no")) }
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", rejects, client.Options{Group: "g", Concurrency: 8, DeadLetterTopic: "dead"})
	})
	b.AwaitCaughtUp("events", "g")
	dead := readAll(t, c, "dead", time.Time{}, time.Time{})
	if whole := slices.DeleteFunc(dead, func(m *client.Message) bool { return len(m.Value) != size }); len(whole) != count {
		t.Errorf("%d of %d dead letters are whole", len(whole), count)
	}
}

func TestBatchOfLargeMessagesIsLimitedByBytes(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	const count = 60
	for range count {
		value := make([]byte, 500_000)
		_, _ = rand.Read(value) // it never fails
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Value: value}))
	}
	sizes := make(chan int, count)
	handler := func(_ context.Context, batch []*client.Message) client.Failed {
		sizes <- len(batch)
		return nil
	}
	work(t, func(ctx context.Context) error {
		return c.SubscribeBatchInOrder(ctx, "events", handler, client.Options{Group: "g", BatchSize: count, BatchWait: time.Hour})
	})
	if first := <-sizes; first >= count {
		t.Errorf("the first batch has all %d messages", first)
	}
}
