//go:build ci

package client_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// silentFor is the longest delay that a silent node may cause.
const silentFor = 3 * time.Second

// usualClient returns a client with franz-go's own time-outs.
func usualClient(t *testing.T, cluster *simtest.Cluster, more ...kgo.Opt) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Brokers: cluster.Addresses(), Options: append(more, kgo.Dialer(cluster.ClientHost(3).Dialer()))})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	return c
}

func leaderOf(t *testing.T, cluster *simtest.Cluster, topic string) *simtest.Node {
	t.Helper()
	local := cluster.Node(1).Local()
	var leader int32
	eventually(t, "there is a leader", func() bool {
		leader = local.Leader(local.Image().Topic(topic).ID, 0).Node
		return leader >= 0
	})
	return cluster.Node(leader)
}

// silenceEach has each node lose its power in turn, so that it hits every leader and coordinator. step
// must not take long then.
func silenceEach(t *testing.T, cluster *simtest.Cluster, within time.Duration, step func()) {
	t.Helper()
	step()
	for id := range int32(3) {
		node := cluster.Node(id + 1)
		node.Kill(crashfs.DropAll, true)
		for range 3 {
			began := time.Now()
			step()
			took := time.Since(began)
			t.Logf("without node %d: %v", node.ID, took)
			if took > within {
				t.Errorf("without node %d it takes %v", node.ID, took)
			}
		}
		must(t, node.Start())
		must(t, cluster.AwaitHealthy(t.Context()))
		step()
	}
}

// wantStoredOnce checks that the topic jobs has the messages of numbered, each once.
func wantStoredOnce(t *testing.T, cluster *simtest.Cluster, count int) {
	t.Helper()
	stored := committed(t, "jobs", kgo.SeedBrokers(cluster.Addresses()...), kgo.Dialer(cluster.ClientHost(4).Dialer()))
	for _, value := range numbered(count) {
		if stored[value] != 1 {
			t.Errorf("message %s is stored %d times", value, stored[value])
		}
	}
}

func TestSilentNodeDelaysLittle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, _ := startCluster(t, "jobs", 1)
		publisher := usualClient(t, cluster)
		worker := usualClient(t, cluster)
		seen := newTally()
		stop := work(t, func(ctx context.Context) error { return worker.Subscribe(ctx, "jobs", seen.handler, client.Options{}) })
		count := 0
		silenceEach(t, cluster, silentFor, func() {
			publish(t, publisher, "jobs", fmt.Sprint(count))
			count++
			seen.await(t, count)
		})
		stop()
		wantStoredOnce(t, cluster, count)
	})
}

// Virtual time stands still in franz-go's consumer, so this runs in real time. The time-outs are so long
// that they cannot be what ends the wait.
func TestSilentNodeDoesNotStopReadingInOrder(t *testing.T) {
	longtest.FromCI(t, "it waits for elections in real time")
	t.Parallel()
	cluster, publisher := startCluster(t, "jobs", 1)
	c := usualClient(t, cluster, kgo.RequestTimeoutOverhead(2*patience))
	seen := newTally()
	stop := work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "jobs", seen.handler, client.Options{})
	})
	publish(t, publisher, "jobs", "0")
	seen.await(t, 1)
	leader := leaderOf(t, cluster, "jobs")
	leader.Kill(crashfs.DropAll, true)
	publish(t, publisher, "jobs", "1")
	seen.await(t, 2)
	must(t, leader.Start())
	must(t, cluster.AwaitHealthy(t.Context()))
	stop()
}

func TestSilentNodeDelaysTransactionsLittle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, publisher := startCluster(t, "jobs", 1)
		admin := cluster.NewClient(1)
		defer admin.Close()
		must(t, admin.CreateTopic(t.Context(), "results", 1, 3, nil))
		const count = 13 // the steps of silenceEach
		publish(t, publisher, "jobs", numbered(count)...)
		r, err := usualClient(t, cluster).Receive(t.Context(), "jobs", client.Options{Concurrency: count})
		must(t, err)
		defer r.Close(t.Context())
		held := make(chan *client.Message, count)
		for range count {
			m, err := r.Next(t.Context())
			must(t, err)
			must(t, m.Extend(t.Context(), time.Hour))
			held <- m
		}
		// The marker of the transaction before may be on its way to the node. The coordinator sends it
		// again when its own link to that node has timed out.
		silenceEach(t, cluster, silentFor+2*time.Second, func() {
			m := <-held
			must(t, m.AckWith(t.Context(), result(m)))
		})
		wantOnce(t, committed(t, "results", kgo.SeedBrokers(cluster.Addresses()...), kgo.Dialer(cluster.ClientHost(4).Dialer())), count)
	})
}

// The leader stores a message, and goes silent before its answer arrives.
func TestSilentNodeStoresNothingTwice(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, other := startCluster(t, "jobs", 1)
		seen := newTally()
		stop := work(t, func(ctx context.Context) error { return other.Subscribe(ctx, "jobs", seen.handler, client.Options{}) })
		c := usualClient(t, cluster)
		publish(t, c, "jobs", "0")
		seen.await(t, 1)
		leader := leaderOf(t, cluster, "jobs")
		cluster.Net.Block(cluster.Net.Host(int(leader.ID)), cluster.ClientHost(3))
		stored := make(chan error, 1)
		c.PublishAsync(t.Context(), client.Message{Topic: "jobs", Value: []byte("1")}, func(err error) { stored <- err })
		seen.await(t, 2)
		leader.Kill(crashfs.DropAll, true)
		began := time.Now()
		must(t, <-stored)
		if took := time.Since(began); took > silentFor {
			t.Errorf("it takes %v", took)
		}
		must(t, cluster.Heal())
		must(t, cluster.AwaitHealthy(t.Context()))
		stop()
		wantStoredOnce(t, cluster, 2)
	})
}

// hangUps counts the connections that franz-go has lost.
type hangUps struct{ atomic.Int32 }

func (h *hangUps) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { h.Add(1) }

func TestSlownessIsNoSilence(t *testing.T) {
	const slow = 4 * time.Second
	faults := map[string]func(*testing.T, *simtest.Cluster){
		"the link to the leader": func(t *testing.T, cluster *simtest.Cluster) {
			cluster.Net.Slow(cluster.Net.Host(int(leaderOf(t, cluster, "jobs").ID)), cluster.ClientHost(3), slow)
		},
		"all links": func(_ *testing.T, cluster *simtest.Cluster) {
			for id := range 3 {
				cluster.Net.Slow(cluster.Net.Host(id+1), cluster.ClientHost(3), slow)
			}
		},
		"all disks": func(_ *testing.T, cluster *simtest.Cluster) {
			for id := range int32(3) {
				cluster.Node(id + 1).Disk().Hang()
			}
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				cluster, _ := startCluster(t, "jobs", 1)
				var lost hangUps
				c := usualClient(t, cluster, kgo.WithHooks(&lost))
				publish(t, c, "jobs", "0")
				fault(t, cluster)
				began := time.Now()
				stored := make(chan error, 1)
				c.PublishAsync(t.Context(), client.Message{Topic: "jobs"}, func(err error) { stored <- err })
				select {
				case err := <-stored:
					t.Fatalf("the fault has delayed the message by only %v: %v", time.Since(began), err)
				case <-time.After(slow - time.Millisecond):
				}
				must(t, cluster.Heal())
				must(t, <-stored)
				if n := lost.Load(); n > 0 {
					t.Errorf("%d connections were closed", n)
				}
			})
		})
	}
}

// The library closes its connections to a node that stands still. That node may wake up as the leader.
func TestJobOutlastsAConnectionThatClosesDuringAStall(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, other := startCluster(t, "jobs", 1)
		publish(t, other, "jobs", "0")
		conns := make(chan net.Conn, 100)
		r, err := usualClient(t, cluster, kgo.WithHooks(connections(conns))).Receive(t.Context(), "jobs", client.Options{})
		must(t, err)
		defer r.Close(t.Context())
		m, err := r.Next(t.Context())
		must(t, err)
		must(t, m.Extend(t.Context(), time.Minute))

		leaderOf(t, cluster, "jobs").Queues().Clock().Beat(time.Now().Add(-3 * time.Second))
		for range len(conns) {
			_ = (<-conns).Close() // some are closed already
		}
		wait.For(t.Context(), 5*time.Second)
		m.Ack()
		must(t, m.Wait(t.Context()))
	})
}

// connections gets those that franz-go makes.
type connections chan net.Conn

func (c connections) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	if err == nil {
		c <- conn
	}
}
