//go:build ci

package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
)

// The brokers forget transactional ids and producer ids that a quiet client still has.
func TestClientWorksAfterTheBrokersHaveForgottenIt(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startClusterWith(t, "jobs", 1, map[string]string{
			"transactional.id.expiration.ms": "20000", "transaction.remove.expired.transaction.cleanup.interval.ms": "1000",
			"producer.id.expiration.ms": "20000",
		})
		admin := cluster.NewClient(1)
		defer admin.Close()
		must(t, admin.CreateTopic(t.Context(), "results", 1, 3, nil))
		seen := newTally()
		stop := work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
				if err := m.AckWith(ctx, result(m)); err != nil {
					t.Errorf("job %s fails: %v", m.Value, err)
					return err
				}
				seen.add(m)
				return nil
			}, client.Options{})
		})
		const rounds = 3
		for round := range rounds {
			publish(t, c, "jobs", fmt.Sprint(round))
			seen.await(t, round+1)
			wait.For(t.Context(), time.Minute)
		}
		stop()
		wantOnce(t, committed(t, "results", kgo.SeedBrokers(cluster.Addresses()...), kgo.Dialer(cluster.ClientHost(3).Dialer())), rounds)
	})
}
