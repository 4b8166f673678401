// Package fanfoldtest runs a real broker in the process of a test. Its files are in memory, and it
// is gone when the test ends.
//
//	func TestWelcome(t *testing.T) {
//		b := fanfoldtest.Start(t)
//		b.MakeQueue("emails")
//		c := b.Client()
//		...
//		b.Advance(30 * time.Second) // locks run out, delays are over; it takes no time
//	}
//
// The broker listens on a port of this machine, [Broker.Addr], so that any Kafka client can use
// it. Tests can run in parallel, each with a broker of its own.
package fanfoldtest

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// Broker is a broker that runs until its test ends.
type Broker struct {
	t     testing.TB
	addr  string
	clock *schedule.Scheduler
	// streamClock measures the backoffs of stream readers, which wait in the client.
	streamClock *wait.Clock
}

// settings are for a broker that begins anew each time and holds little.
var settings = map[string]string{
	"offsets.topic.num.partitions":                     "1",
	"share.coordinator.state.topic.num.partitions":     "1",
	"transaction.state.log.num.partitions":             "1",
	"offsets.topic.replication.factor":                 "1",
	"share.coordinator.state.topic.replication.factor": "1",
	"transaction.state.log.replication.factor":         "1",
	"num.partitions":                                   "1",
	"group.initial.rebalance.delay.ms":                 "0",
	"group.share.assignment.interval.ms":               "0",
	"group.share.heartbeat.interval.ms":                "100",
}

// Start starts a broker. If that fails, the test ends.
func Start(t testing.TB) *Broker {
	t.Helper()
	b, err := start(t)
	if err != nil {
		t.Fatalf("start a broker: %v", err)
	}
	return b
}

func start(t testing.TB) (*Broker, error) {
	ctx := context.Background()
	fs := crashfs.NewMem(crashfs.MemOptions{})
	if err := fs.MkdirAll("/data"); err != nil {
		return nil, err
	}
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, err
	}
	addr := ln.Addr().(*net.TCPAddr)
	s, err := server.Open(ctx, server.Config{
		Broker: broker.Config{Listeners: []broker.ListenerConfig{{Listener: ln}}, MaxOpenFiles: -1, DrainTimeout: 100 * time.Millisecond},
		Node: node.Options{
			DataDir: "/data", NodeID: 1, Version: "test", Static: settings, FS: fs,
			Listeners: []cluster.Listener{{Name: broker.DefaultListener, Host: addr.IP.String(), Port: int32(addr.Port)}},
		},
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		closing, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err := s.Close(closing); err != nil {
			t.Errorf("stop the broker: %v", err)
		}
	})
	streamClock, remove := wait.NewClock(addr.String())
	t.Cleanup(remove)
	return &Broker{t: t, addr: addr.String(), clock: s.Broker.Queues(queue.Internal{}).Schedules, streamClock: streamClock}, nil
}

// Addr returns the address for Kafka clients.
func (b *Broker) Addr() string { return b.addr }

// Client returns a client of the broker. It is closed when the test ends.
func (b *Broker) Client() *client.Client {
	b.t.Helper()
	c, err := client.New(client.Config{Brokers: []string{b.addr}})
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			b.t.Errorf("close the client: %v", err)
		}
	})
	return c
}

// Advance moves the clock of the queues on. Locks run out as if their workers had hung for so
// long, and messages come that were delayed. The delay of a message that is published afterwards
// begins at the new time. When it returns, each schedule has published the jobs of its ticks in that
// time, or of the last 1,000. Backoffs and snoozes also end sooner in the stream readers of this
// process that connect to [Broker.Addr]. Everything else keeps the time of the machine.
func (b *Broker) Advance(d time.Duration) {
	b.clock.Advance(d)
	b.streamClock.Advance(d)
}
