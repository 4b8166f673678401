//go:build ci

package client_test

import (
	"context"
	"testing"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/heldjobs"
)

func TestSuspectThatWaitsForItsTurnCountsAsHeld(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		publishSuspect(t, cluster, c)
		must(t, c.CreateQueue(t.Context(), "other", client.QueueOptions{Partitions: 1}))
		publish(t, c, "other", "long")
		seen := newTally()
		long, endLong := context.WithCancel(t.Context())
		defer endLong()
		work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "other", func(_ context.Context, m *client.Message) error {
				seen.add(m)
				<-long.Done()
				return nil
			}, client.Options{})
		})
		seen.await(t, 1)

		var held heldjobs.Probe
		work(t, func(ctx context.Context) error {
			return c.Subscribe(held.Context(ctx), "jobs", func(_ context.Context, m *client.Message) error {
				if long.Err() == nil {
					t.Error("the suspect has started before it was reported as held")
				}
				seen.add(m)
				return nil
			}, client.Options{})
		})
		eventually(t, "the suspect is held", held.Any)
		endLong()
		seen.await(t, 2)
		eventually(t, "nothing is held", func() bool { return !held.Any() })
	})
}
