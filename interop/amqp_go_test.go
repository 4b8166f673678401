package interop

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// goChannel is a channel of amqp091-go, on a connection of its own. Its helpers end the test at an error.
type goChannel struct {
	*amqp.Channel
	t   *testing.T
	ctx context.Context
}

func openGoChannel(t *testing.T, b amqpBroker) goChannel {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), programTime/4)
	t.Cleanup(cancel)
	c := goChannel{t: t, ctx: ctx}
	conn, err := amqp.Dial(b.url())
	c.must(err)
	t.Cleanup(func() { c.must(conn.Close()) })
	c.Channel, err = conn.Channel()
	c.must(err)
	return c
}

func (c goChannel) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c goChannel) declare(name string, arguments amqp.Table) {
	c.t.Helper()
	_, err := c.QueueDeclare(name, true, false, false, false, arguments)
	c.must(err)
}

func (c goChannel) consume(queue string) <-chan amqp.Delivery {
	c.t.Helper()
	deliveries, err := c.ConsumeWithContext(c.ctx, queue, "", false, false, false, false, nil)
	c.must(err)
	return deliveries
}

// confirmed publishes, and reports whether the broker has taken the message.
func (c goChannel) confirmed(queue string, message amqp.Publishing) bool {
	c.t.Helper()
	sent, err := c.PublishWithDeferredConfirm("", queue, false, false, message)
	c.must(err)
	ok, err := sent.WaitContext(c.ctx)
	c.must(err)
	return ok
}

// goJobs uses RabbitMQ's client for Go.
func goJobs(t *testing.T, b amqpBroker) {
	t.Run("workers share confirmed jobs", func(t *testing.T) {
		const jobs = 1000
		sender, done := openGoChannel(t, b), make(chan string, 2*jobs)
		sender.declare("go.jobs", amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum})
		var workers sync.WaitGroup
		t.Cleanup(workers.Wait)
		for range 4 {
			worker := openGoChannel(t, b)
			worker.must(worker.Qos(10, 0, false))
			deliveries := worker.consume("go.jobs")
			workers.Go(func() {
				for d := range deliveries {
					if err := d.Ack(false); err != nil {
						t.Error(err)
					}
					done <- string(d.Body)
				}
			})
		}
		sender.must(sender.Confirm(false))
		confirms := sender.NotifyPublish(make(chan amqp.Confirmation, jobs))
		for i := range jobs {
			sender.must(sender.Publish("", "go.jobs", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: fmt.Append(nil, i)}))
		}
		seen, confirmed := map[string]bool{}, 0
		for len(seen) < jobs || confirmed < jobs {
			select {
			case c := <-confirms:
				if confirmed++; !c.Ack {
					t.Fatalf("job %d is not confirmed", c.DeliveryTag)
				}
			case job := <-done:
				if seen[job] {
					t.Fatalf("job %s came twice", job)
				}
				seen[job] = true
			case <-sender.ctx.Done():
				t.Fatalf("%d jobs are confirmed, and %d are done", confirmed, len(seen))
			}
		}
	})
	t.Run("priorities and a length limit", func(t *testing.T) {
		c := openGoChannel(t, b)
		c.declare("go.urgent", amqp.Table{"x-max-priority": 5, amqp.QueueMaxLenArg: 3, amqp.QueueOverflowArg: amqp.QueueOverflowRejectPublish})
		c.must(c.Confirm(false))
		for i, priority := range []uint8{0, 5, 2, 1} {
			if got := c.confirmed("go.urgent", amqp.Publishing{Priority: priority, Body: fmt.Append(nil, priority)}); got != (i < 3) {
				t.Errorf("message %d is confirmed: %v", i, got)
			}
		}
		if q, err := c.QueueDeclarePassive("go.urgent", false, false, false, false, nil); err != nil || q.Messages != 3 { // as KEDA asks
			t.Errorf("%+v, %v", q, err)
		}
		deliveries := c.consume("go.urgent")
		if got := string((<-deliveries).Body) + string((<-deliveries).Body) + string((<-deliveries).Body); got != "520" {
			t.Errorf("the priorities came as %s", got)
		}
	})
	t.Run("a deleted queue ends its consumer", func(t *testing.T) {
		c, other := openGoChannel(t, b), openGoChannel(t, b)
		c.declare("go.short", nil)
		deliveries := c.consume("go.short")
		_, err := other.QueueDelete("go.short", false, false, false)
		other.must(err)
		if _, open := <-deliveries; open || c.ctx.Err() != nil {
			t.Fatal("the consumer was not cancelled")
		}
		_, _, err = c.Get("go.short", true)
		if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.NotFound || !strings.HasPrefix(e.Reason, "NOT_FOUND - no queue 'go.short' in vhost '/'") {
			t.Errorf("get from a deleted queue: %v", err)
		}
	})
}
