//go:build ci

package client_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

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

// halfClosingConn can break for the client alone, as behind a proxy that keeps its connection to the broker.
type halfClosingConn struct {
	net.Conn
	broken context.Context
}

func (c halfClosingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.broken.Err() != nil {
		return 0, io.EOF
	}
	return n, err
}

func (c halfClosingConn) Close() error {
	if c.broken.Err() != nil {
		return nil //nolint:nilerr // the broker must not learn that the connection has ended
	}
	return c.Conn.Close()
}

func TestWorkerKeepsItsOrderedJobIfOnlyItsEndOfTheConnectionBreaks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, other := startCluster(t, "jobs", 1)
		must(t, other.CreateQueue(t.Context(), "jobs", client.QueueOptions{OrderByKey: true, Visibility: 30 * time.Second, Backoff: -1}))
		broken, breakConnections := context.WithCancel(t.Context())
		defer breakConnections()
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := cluster.ClientHost(3).Dialer()(ctx, network, address)
			if err != nil || broken.Err() != nil {
				return conn, err
			}
			return halfClosingConn{conn, broken}, nil
		}
		c, err := client.New(client.Config{Brokers: cluster.Addresses(), Options: []kgo.Opt{kgo.Dialer(dial)}})
		must(t, err)
		t.Cleanup(func() { must(t, c.Close()) })
		publish(t, other, "jobs", "created")
		started := make(chan context.Context, 8)
		handler := func(ctx context.Context, _ *client.Message) error {
			started <- ctx
			<-t.Context().Done()
			return nil
		}
		work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", handler, client.Options{Concurrency: 2})
		})
		first := <-started
		work(t, func(ctx context.Context) error { return other.Subscribe(ctx, "jobs", handler, client.Options{}) })
		breakConnections()
		wait.For(t.Context(), time.Minute)
		if len(started) > 0 || first.Err() != nil {
			t.Errorf("the job was redelivered %d times, and its first handler's context has the error %v", len(started), context.Cause(first))
		}
	})
}
