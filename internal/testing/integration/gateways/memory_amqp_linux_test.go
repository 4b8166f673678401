//go:build processes && !race

package gateways_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestASlowReaderGetsAllUnderAMemoryCap(t *testing.T) {
	const publishers, each, share = 8, 80, 307
	n := startCapped(t)
	reader := n.channel()
	must(t, errOf(reader.QueueDeclare("slow", false, false, true, false, nil)))
	must(t, reader.Qos(4, 0, false))
	var load sync.WaitGroup
	var confirmed atomic.Int64
	full := make(chan struct{})
	for range publishers {
		ch, m := n.channel(), amqp.Publishing{Body: make([]byte, 1<<20)}
		load.Go(func() {
			for range each {
				n.publish(ch, "", "slow", m, true)
				if confirmed.Add(1) == share {
					close(full)
				}
			}
		})
	}
	select {
	case <-full:
	case <-time.After(2 * time.Minute):
		t.Errorf("the publishers wait after %d MiB", confirmed.Load())
	}
	deliveries, err := reader.Consume("slow", "", false, false, false, false, nil)
	must(t, err)
	for range publishers * each {
		must(t, next(t, deliveries).Ack(false))
	}
	load.Wait()
}

func TestABrokerThatStoodStillClosesNoClient(t *testing.T) {
	const stall = 35 * time.Second // longer than the deadlines of logins, publishes and declarations
	n := startCapped(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dial := func() *amqpwire.Client {
		nc, err := new(net.Dialer).DialContext(ctx, "tcp", n.amqp)
		must(t, err)
		c := amqpwire.New(nc)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	var clients, started sync.WaitGroup
	var thawed atomic.Bool
	// Each client is in the middle of its call when the broker stops, and does one more afterwards.
	repeat := func(name string, flags uint8, heartbeat uint16, call func(c *amqpwire.Client, queue string) error) {
		c := dial()
		must(t, c.Open(ctx, heartbeat))
		started.Add(1)
		clients.Go(func() {
			err := c.Do(ctx, amqpwire.Declare(name, flags, nil))
			started.Done()
			for last := false; err == nil && !last; {
				last = thawed.Load()
				err = call(c, name)
			}
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	repeat("heartbeats", amqpwire.Exclusive, 2, func(c *amqpwire.Client, _ string) error {
		for !thawed.Load() && wait.For(ctx, time.Second) {
			if _, err := c.Write(frame.AppendHeartbeat(nil)); err != nil {
				return err
			}
		}
		return c.Do(ctx, amqpwire.Prefetch(1))
	})
	for i := range 4 {
		repeat(fmt.Sprint("publish", i), amqpwire.Durable, 0, func(c *amqpwire.Client, queue string) error {
			c.Publish("", queue, &frame.Properties{}, nil)
			return c.Do(ctx, amqpwire.Prefetch(1))
		})
		for _, flags := range []uint8{amqpwire.Durable, amqpwire.Exclusive} {
			repeat(fmt.Sprint("declare", i, "-", flags), flags, 0, func(c *amqpwire.Client, queue string) error {
				return c.Do(ctx, amqpwire.Bind(queue, "amq.fanout"), amqpwire.Consume(queue, true), amqpwire.Delete(queue), amqpwire.Declare(queue, flags, nil))
			})
		}
	}
	started.Wait()
	late := dial()
	must(t, dial().Open(ctx, 0)) // so the broker has accepted late
	must(t, syscall.Kill(n.pid, syscall.SIGSTOP))
	wait.For(ctx, stall)
	must(t, syscall.Kill(n.pid, syscall.SIGCONT))
	if err := late.Open(ctx, 0); err != nil {
		t.Errorf("the login: %v", err)
	}
	thawed.Store(true)
	clients.Wait()
}
