//go:build ci

package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// The producer is refused at once, and goes on when messages have expired.
func TestFullQueueAndExpiry(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "late", client.QueueOptions{}))
	must(t, c.CreateQueue(t.Context(), "codes", client.QueueOptions{Partitions: 1, MaxMessages: 2, TTL: time.Hour, TTLHeaders: true, DeadLetterQueue: "late"}))
	send := func(value string, ttl time.Duration) error {
		return c.Publish(t.Context(), client.Message{Topic: "codes", Value: []byte(value), TTL: ttl})
	}
	must(t, send("long", 0))
	must(t, send("short", time.Minute))
	for range 2 {
		if err := send("refused", 0); !errors.Is(err, client.ErrQueueFull) {
			t.Fatalf("the full queue answers %v", err)
		}
	}
	b.Advance(2 * time.Minute)
	if dead := b.DeadLetters("codes", 1); dead[0].Value != "short" {
		t.Errorf("the dead letters are %+v", dead)
	}
	must(t, send("next", 0))
	if n := b.Len("codes"); n != 3 {
		t.Errorf("the topic has %d messages", n)
	}
}
