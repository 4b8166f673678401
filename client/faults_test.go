//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
)

// inVirtualTime runs a test of a cluster beside the other tests.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// startCluster starts three nodes with a queue, and returns a client.
func startCluster(t *testing.T, queue string, partitions int32) (*simtest.Cluster, *client.Client) {
	t.Helper()
	return startClusterWith(t, queue, partitions, nil)
}

// startClusterWith is startCluster with more settings for the brokers.
func startClusterWith(t *testing.T, queue string, partitions int32, settings map[string]string) (*simtest.Cluster, *client.Client) {
	t.Helper()
	static := map[string]string{
		"group.share.assignment.interval.ms": "0", "group.share.heartbeat.interval.ms": "100", "group.share.record.lock.duration.ms": "6000",
		"group.share.delivery.count.limit": "1000", "transaction.state.log.num.partitions": "3",
	}
	maps.Copy(static, settings)
	cluster := simtest.New(simtest.Config{Seed: 1, Nodes: 3, Static: static})
	must(t, cluster.Start())
	t.Cleanup(func() { must(t, cluster.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, cluster.AwaitHealthy(ctx))
	admin := cluster.NewClient(1)
	defer admin.Close()
	must(t, admin.CreateTopic(ctx, queue, partitions, 3, nil))
	must(t, cluster.AwaitHealthy(ctx))
	c, err := client.New(client.Config{Brokers: cluster.Addresses(), Options: []kgo.Opt{
		kgo.Dialer(cluster.ClientHost(2).Dialer()), kgo.MetadataMinAge(50 * time.Millisecond), kgo.RequestTimeoutOverhead(2 * time.Second),
	}})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	// franz-go holds a sync.Mutex while it asks for its producer id. Time would stand still if a
	// second publisher waited for that.
	_, _, err = c.Kafka().ProducerID(ctx)
	must(t, err)
	return cluster, c
}

// Brokers are killed, and stopped so that leaders move, while messages are published and handled.
// No message is lost, and what was published is stored once.
func TestWorkGoesOnWhileBrokersFail(t *testing.T) { inVirtualTime(t, workGoesOnWhileBrokersFail) }

func workGoesOnWhileBrokersFail(t *testing.T) {
	cluster, c := startCluster(t, "jobs", 6)
	seen := newTally()
	const count = 1500
	handler := func(_ context.Context, m *client.Message) error {
		if m.Offset%50 == 0 {
			<-time.After(5 * time.Millisecond)
		}
		seen.add(m)
		return nil
	}
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", handler, client.Options{Concurrency: 16})
	})
	var publishers sync.WaitGroup
	for p := range 10 {
		publishers.Go(func() {
			for i := p; i < count; i += 10 {
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				err := c.Publish(ctx, client.Message{Topic: "jobs", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)})
				cancel()
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	failInTurn(t, cluster, seen, count, count/10)
	publishers.Wait()
	seen.await(t, count)
	stop()
	t.Logf("%d of %d messages were handled more than once", seen.repeated(), count)
}

// A broker that loses its power closes no connection. The worker finds the next leader without waiting
// for its requests to time out, and keeps its message.
func TestLeaderGoesSilent(t *testing.T) { inVirtualTime(t, leaderGoesSilent) }

func leaderGoesSilent(t *testing.T) {
	cluster, publisher := startCluster(t, "jobs", 1)
	c, err := client.New(client.Config{Brokers: cluster.Addresses(), Options: []kgo.Opt{
		kgo.Dialer(cluster.ClientHost(3).Dialer()), kgo.RequestTimeoutOverhead(2 * patience),
	}})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	publish(t, publisher, "jobs", "long")
	local := cluster.Node(1).Local()
	var leader *simtest.Node
	result := make(chan error, 1)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			err := m.Extend(ctx, time.Hour)
			if err == nil && leader == nil {
				leader = cluster.Node(local.Leader(local.Image().Topic("jobs").ID, 0).Node)
				leader.Kill(crashfs.DropAll, true)
				err = m.Extend(ctx, time.Hour)
			}
			result <- err
			return nil
		}, client.Options{Concurrency: 1})
	})
	must(t, <-result)
	must(t, leader.Start())
}

// The old coordinator goes on running, so no connection breaks. The worker stays in its group all the
// same, and gets partitions that are added later.
func TestCoordinatorMovesToARunningNode(t *testing.T) {
	inVirtualTime(t, coordinatorMovesToARunningNode)
}

func coordinatorMovesToARunningNode(t *testing.T) {
	cluster, c := startCluster(t, "jobs", 1)
	seen := newTally()
	work(t, func(ctx context.Context) error { return c.Subscribe(ctx, "jobs", seen.handler, client.Options{}) })
	publish(t, c, "jobs", "first")
	seen.await(t, 1)

	moveCoordinators(t, cluster, c)
	added, err := kadm.NewClient(c.Kafka()).UpdatePartitions(t.Context(), 2, "jobs")
	must(t, err)
	must(t, added.Error())
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addresses()...), kgo.Dialer(cluster.ClientHost(3).Dialer()), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer producer.Close()
	must(t, cluster.AwaitHealthy(t.Context()))
	must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Partition: 1, Value: []byte("second")}).FirstErr())
	seen.await(t, 2)
}

// failInTurn has each of three nodes lose its power, or stop, after another fifth of the messages was
// handled. It starts again when so many more were handled without it.
func failInTurn(t *testing.T, cluster *simtest.Cluster, seen *tally, count, without int) {
	t.Helper()
	for round := range 3 {
		node := cluster.Node(int32(round + 1))
		seen.await(t, (round+1)*count/5)
		if round == 1 {
			must(t, node.Stop())
		} else {
			node.Kill(crashfs.DropAll, false)
		}
		seen.await(t, (round+1)*count/5+without)
		must(t, node.Start())
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		must(t, cluster.AwaitHealthy(ctx))
		cancel()
	}
}

// cutter dials, and can break all connections that it has made.
type cutter struct {
	mu    sync.Mutex
	conns []net.Conn
}

func (c *cutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.conns = append(c.conns, conn)
	}
	return conn, err
}

func (c *cutter) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	c.conns = nil
}

// A worker loses its connections again and again, with messages at work and acknowledgements on
// their way. It finishes with the queue all the same.
func TestBrokenConnections(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	// If the new session is there before the broker sees the old connection end, the messages of an
	// answer that was cut off come again when their locks run out.
	b.MakeQueue("jobs", "share.delivery.count.limit=1000", "fanfold.retry.backoff.ms=0", "share.record.lock.duration.ms=5000")
	network := &cutter{}
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Options: []kgo.Opt{kgo.Dialer(network.dial)}})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	const count = 3000
	publish(t, b.Client(), "jobs", numbered(count)...)
	seen := newTally()
	stop := work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
			if m.Offset%10 == 0 {
				<-time.After(time.Millisecond)
			}
			seen.add(m)
			return nil
		}, client.Options{Concurrency: 16})
	})
	for i := range 10 {
		seen.await(t, (i+1)*count/11)
		network.cut()
	}
	seen.await(t, count)
	b.AwaitDone("jobs", "jobs")
	stop()
	if n := seen.repeated(); n > count/3 { // only those that were in a handler have to be
		t.Errorf("%d of %d messages were handled more than once", n, count)
	}
}

// A handler is cut off for longer than its lock lasts. Its context ends. Another one does the work
// when it has returned, and what it returns changes nothing.
func TestHandlerOutlivesItsLock(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	deliveries, finish := make(chan int, 10), make(chan struct{})
	causes := make(chan error, 1)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "jobs", func(ctx context.Context, m *client.Message) error {
			deliveries <- m.Deliveries()
			if string(m.Value) == "one" && m.Deliveries() == 1 {
				<-ctx.Done()
				causes <- context.Cause(ctx)
				<-finish
				return errors.New("it could not finish")
			}
			return nil
		}, client.Options{Concurrency: 2})
	})
	publish(t, c, "jobs", "one")
	if n := <-deliveries; n != 1 {
		t.Errorf("it is delivery %d", n)
	}
	b.Advance(31 * time.Second)
	if cause := <-causes; !errors.Is(cause, client.ErrLost) {
		t.Errorf("the context has ended with %v", cause)
	}
	select {
	case <-deliveries:
		t.Fatal("the message is in two handlers")
	case <-time.After(50 * time.Millisecond):
	}
	close(finish)
	if n := <-deliveries; n != 2 {
		t.Errorf("it is delivery %d", n)
	}
	b.AwaitDone("jobs", "jobs")
	publish(t, c, "jobs", "two")
	if n := <-deliveries; n != 1 {
		t.Errorf("after the late answer comes delivery %d", n)
	}
	b.AwaitDone("jobs", "jobs")
}
