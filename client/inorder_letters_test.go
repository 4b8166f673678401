//go:build ci

package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
)

func TestShutdownDuringADeadLetterOutageSkipsNothing(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "events", "dead"))
	must(t, err)
	defer kafka.Close()
	c, _ := loggingClient(t, kafka.ListenAddrs())
	defer c.Close()
	publish(t, c, "events", "good", "bad", "good")
	var unanswered atomic.Bool
	kafka.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		kafka.KeepControl()
		unanswered.Store(true)
		return nil, nil, true
	})
	stop := work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			if string(m.Value) == "bad" {
				return client.Reject(errors.New("it is bad"))
			}
			return nil
		}, client.Options{DeadLetterTopic: "dead"})
	})
	eventually(t, "the dead letter is sent", unanswered.Load)
	stop()
	if lag, err := c.Lag(t.Context(), "events", ""); err != nil || lag.Messages != 2 {
		t.Errorf("the lag is %+v, %v", lag, err)
	}
}
