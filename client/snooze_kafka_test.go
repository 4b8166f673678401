//go:build ci

package client_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/fanfold/fanfold/client"
)

func TestSnoozeOnKafkaIsANack(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "q"))
	must(t, err)
	defer kafka.Close()
	c, err := client.New(client.Config{Brokers: kafka.ListenAddrs(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	must(t, err)
	defer c.Close()
	ctx := t.Context()
	must(t, c.Publish(ctx, client.Message{Topic: "q", Value: []byte("job")}))
	receiver, err := c.Receive(ctx, "q", client.Options{})
	must(t, err)
	defer receiver.Close(ctx)

	m, err := receiver.Next(ctx)
	must(t, err)
	m.Snooze(time.Hour)
	if err := m.Wait(ctx); !errors.Is(err, errors.ErrUnsupported) || errors.Is(err, client.ErrBrokerTooOld) {
		t.Fatalf("Wait returns %v, want ErrUnsupported", err)
	}
	m, err = receiver.Next(ctx) // Kafka ignores the delay
	must(t, err)
	if m.Deliveries() != 2 {
		t.Errorf("the redelivery is number %d, want 2", m.Deliveries())
	}
}
