//go:build ci

package client_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// The most urgent message comes first, in whichever partition it is.
func TestPrioritiesAcrossPartitions(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "mail", client.QueueOptions{Partitions: 4, Priorities: true, Fair: true}))
	var all []client.Message
	for i := range 200 {
		all = append(all, client.Message{Topic: "mail", Key: fmt.Append(nil, i), Priority: uint8(max(0, i-190))})
	}
	for _, err := range c.PublishBatch(t.Context(), all) {
		must(t, err)
	}
	_, err := c.Depth(t.Context(), "mail", "mail") // the broker has loaded all partitions
	must(t, err)
	got := make(chan uint8, 2*len(all))
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "mail", func(_ context.Context, m *client.Message) error {
			got <- m.Priority
			return nil
		}, client.Options{Concurrency: 1})
	})
	var order []uint8
	for range 10 {
		order = append(order, <-got)
	}
	if want := []uint8{9, 8, 7, 6, 5, 4, 3, 2, 1, 0}; !slices.Equal(order, want) {
		t.Errorf("the priorities come in the order %v", order)
	}
}

// Partitions with less urgent messages do not use up what the limit allows.
func TestPrioritiesAcrossPartitionsUnderALimit(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "mail", client.QueueOptions{Partitions: 4, Priorities: true, Concurrency: 1}))
	var all []client.Message
	for i := range 40 {
		all = append(all, client.Message{Topic: "mail", Key: fmt.Append(nil, i), Value: []byte("newsletter")})
	}
	for range 5 {
		all = append(all, client.Message{Topic: "mail", Key: []byte("ada"), Value: []byte("reset"), Priority: 9})
	}
	for _, err := range c.PublishBatch(t.Context(), all) {
		must(t, err)
	}
	_, err := c.Depth(t.Context(), "mail", "mail") // the broker has loaded all partitions
	must(t, err)
	got := collect(t, c, "mail")
	for i := range all {
		if value := <-got; (value == "reset") != (i < 5) {
			t.Fatalf("message %d is a %s", i, value)
		}
	}
}
