//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

func TestStreamRedeliversAllAfterAFailure(t *testing.T) {
	t.Parallel()
	busy := errors.New("the database is busy")
	bad := client.Reject(errors.New("it is bad"))
	for _, test := range []struct {
		name   string
		acked  string           // in the first batch
		failed map[string]error // in the first batch
		want   string           // the later batches, with the attempt of each message
	}{
		{"a failure", "a", map[string]error{"b": busy}, "[b2] [c1 d1 e1]"},
		{"a rejection", "a", map[string]error{"b": bad}, "[c1 d1 e1]"},
		{"two failures", "bce", map[string]error{"a": busy, "d": busy}, "[a2] [b1 c1] [d2] [e1]"},
		{"a rejection after a failure", "ade", map[string]error{"b": busy, "c": bad}, "[b2] [c1] [d1 e1]"},
		{"a snooze", "abc", map[string]error{"d": client.Snooze(time.Millisecond)}, "[d1] [e1]"},
		{"a failure without acks", "", map[string]error{"c": busy}, "[a1 b1] [c2] [d1 e1]"},
		{"a rejection without acks", "", map[string]error{"c": bad}, "[a1 b1] [c1] [d1 e1]"},
		{"a gap in the acks", "ac", map[string]error{"d": busy}, "[b1 c1] [d2] [e1]"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			b := fanfoldtest.Start(t)
			c := b.Client()
			publish(t, c, "events", "a", "b", "c", "d", "e")
			var batches []string
			handler := func(_ context.Context, batch []*client.Message) client.Failed {
				failed := client.Failed{}
				var attempts []string
				for _, m := range batch {
					attempts = append(attempts, fmt.Sprint(string(m.Value), m.Attempt()))
					if err := test.failed[string(m.Value)]; err != nil && batches == nil {
						failed[m] = err
					}
					if strings.Contains(test.acked, string(m.Value)) {
						m.Ack()
					}
				}
				batches = append(batches, fmt.Sprint(attempts))
				return failed
			}
			options := client.Options{BatchSize: 5, BatchWait: time.Hour, Backoff: func(int) time.Duration { return time.Millisecond }}
			stop := work(t, func(ctx context.Context) error { return c.SubscribeBatchInOrder(ctx, "events", handler, options) })
			b.AwaitCaughtUp("events", "events")
			stop()
			if got := strings.Join(batches[1:], " "); got != test.want {
				t.Errorf("the later batches are %s, want %s", got, test.want)
			}
		})
	}
}

// With a queue's default backoff, the last retries would be minutes apart.
func TestStreamRetriesWithinHalfAMinute(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, _ := loggingClient(t, []string{b.Addr()})
	t.Cleanup(func() { must(t, c.Close()) })
	must(t, c.Publish(t.Context(), client.Message{Topic: "events", Key: []byte("k"), Value: []byte("v")}))
	const attempts = 12
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			if m.Attempt() == attempts {
				return client.Reject(errors.New("it is hopeless"))
			}
			b.Advance(30 * time.Second)
			return errors.New("the database is down")
		}, client.Options{DeadLetterTopic: "dead"})
	})
	want := []fanfoldtest.DeadLetter{{Key: "k", Value: "v", Reason: "it is hopeless", Deliveries: attempts}}
	if got := b.DeadLetters("events", 1); !slices.Equal(got, want) {
		t.Errorf("the dead letters are %+v", got)
	}
}

func TestAdvanceEndsASnoozeInAStream(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	publish(t, c, "events", "a")
	calls := make(chan struct{}, 2)
	snoozed := false
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(context.Context, *client.Message) error {
			calls <- struct{}{}
			if snoozed {
				return nil
			}
			snoozed = true
			return client.Snooze(2 * time.Hour)
		}, client.Options{})
	})
	<-calls
	b.Advance(time.Hour)
	select {
	case <-calls:
		t.Fatal("the message is redelivered an hour early")
	case <-time.After(100 * time.Millisecond):
	}
	b.Advance(time.Hour)
	b.AwaitCaughtUp("events", "events")
}

// typedValues returns what a typed handler gets for each message.
func typedValues[T any](messages []*client.Message) (all []string) {
	handler := client.Handle(func(_ context.Context, value T, _ *client.Message) error {
		all = append(all, fmt.Sprintf("%#v", value))
		return nil
	})
	for _, m := range messages {
		if handler(context.Background(), m) != nil {
			all = append(all, "refused")
		}
	}
	return all
}

func TestTypedStreamHandlerSeesTombstones(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	for _, value := range [][]byte{[]byte("{}"), nil, {}} {
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Key: []byte("k"), Value: value}))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var messages []*client.Message
	must(t, c.SubscribeBatchInOrder(ctx, "events", func(_ context.Context, batch []*client.Message) client.Failed {
		messages = batch
		stop()
		return nil
	}, client.Options{BatchSize: 3, BatchWait: time.Hour}))
	for want, got := range map[string][]string{
		`&struct {}{} | (*struct {})(nil) | refused`:       typedValues[*struct{}](messages),
		`map[string]int{} | map[string]int(nil) | refused`: typedValues[map[string]int](messages),
		`map[string]interface {}{} | <nil> | ""`:           typedValues[any](messages),
		`[]byte{0x7b, 0x7d} | []byte(nil) | []byte{}`:      typedValues[[]byte](messages),
		`struct {}{} | refused | refused`:                  typedValues[struct{}](messages),
	} {
		if got := strings.Join(got, " | "); got != want {
			t.Errorf("the handler got %s, want %s", got, want)
		}
	}
}

func TestFailureOfAnUnknownMessageFailsItsBatch(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	publish(t, b.Client(), "events", "a", "b")
	var batches []string
	handler := func(_ context.Context, batch []*client.Message) client.Failed {
		batches = append(batches, valuesOf(batch))
		if len(batches) == 1 {
			return client.Failed{&client.Message{Value: batch[1].Value}: errors.New("the database is busy")}
		}
		return nil
	}
	options := client.Options{BatchSize: 2, BatchWait: time.Hour, Backoff: func(int) time.Duration { return time.Millisecond }}
	stop := work(t, func(ctx context.Context) error {
		return b.Client().SubscribeBatchInOrder(ctx, "events", handler, options)
	})
	b.AwaitCaughtUp("events", "events")
	stop()
	if want := []string{"a b", "a", "b"}; !slices.Equal(batches, want) {
		t.Errorf("the batches are %q, want %q", batches, want)
	}
}
