//go:build ci

package client_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestCutOffWorkerStopsBeforeItsJobIsRedelivered(t *testing.T) {
	for _, runs := range []time.Duration{0, 11 * time.Second} { // before and after the first renewal
		t.Run(fmt.Sprint(runs), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				cluster, other := startCluster(t, "jobs", 1)
				must(t, other.CreateQueue(t.Context(), "jobs", client.QueueOptions{OrderByKey: true, Visibility: 30 * time.Second, Backoff: -1}))
				c := usualClient(t, cluster)
				publish(t, other, "jobs", "created")
				started := make(chan context.Context, 2)
				handler := func(ctx context.Context, m *client.Message) error {
					started <- ctx
					if m.Deliveries() == 1 {
						<-ctx.Done()
					}
					return ctx.Err()
				}
				work(t, func(ctx context.Context) error { return c.Subscribe(ctx, "jobs", handler, client.Options{}) })
				first := <-started
				wait.For(t.Context(), runs)
				cluster.Net.Freeze(cluster.ClientHost(3))
				defer cluster.Net.HealAll()
				work(t, func(ctx context.Context) error { return other.Subscribe(ctx, "jobs", handler, client.Options{}) })
				<-started
				if first.Err() == nil {
					t.Error("the job is redelivered while its first handler's context is valid")
				}
			})
		})
	}
}
