//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// growthWorkload compares the broker's CPU time for some queues with that for ten times as many. work returns
// the span that counts.
func growthWorkload(name, title string, queues int, work func(*turn, amqpClient, []string) (*span, error)) workload {
	return workload{
		name: name, title: title, systems: []string{fanfold}, amqp: true, bare: true,
		runs: 1, plots: []string{cpuGrowth, cpuOfMany},
		run: func(t *turn) (m measured, _ error) {
			var seconds []float64
			for _, n := range []int{queues, 10 * queues} {
				s, err := t.withBoundQueues(n, work)
				if err != nil {
					return m, err
				}
				seconds = append(seconds, max(s.after.cpu-s.before.cpu, time.Millisecond).Seconds())
			}
			return measured{Values: sample{cpuGrowth: seconds[1] / seconds[0], cpuOfMany: seconds[1]}}, nil
		},
	}
}

// withBoundQueues calls work with new queues that are bound to amq.fanout.
func (t *turn) withBoundQueues(n int, work func(*turn, amqpClient, []string) (*span, error)) (*span, error) {
	c, err := dialAMQP(t.amqpAddress())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	queues := make([]string, n)
	for i := range queues {
		queues[i] = fmt.Sprint(t.topic, "-", i+1)
		_, err := c.QueueDeclare(queues[i], true, false, false, false, nil)
		if err := errors.Join(err, c.QueueBind(queues[i], "", "amq.fanout", false, nil)); err != nil {
			return nil, err
		}
	}
	s, err := work(t, c, queues)
	if err != nil {
		return nil, err
	}
	return s, errors.Join(s.err, t.deleteAMQPQueues(n))
}

// fanOut publishes to amq.fanout, and then waits for all confirms.
func (c amqpClient) fanOut(messages, bytes int) error {
	confirms, m := c.NotifyPublish(make(chan amqp.Confirmation, messages)), amqp.Publishing{Body: make([]byte, bytes)}
	err := c.Confirm(false)
	for i := 0; i < messages && err == nil; i++ {
		err = c.Publish("amq.fanout", "", false, false, m)
	}
	for i := 0; i < messages && err == nil; i++ {
		if confirm := <-confirms; !confirm.Ack {
			err = fmt.Errorf("message %d was not confirmed", i+1)
		}
	}
	return err
}

func fanOutSmallMessages(t *turn, c amqpClient, _ []string) (*span, error) {
	s, w := watch(t.server.pids()...)
	w.Begin()
	defer w.End()
	return s, c.fanOut(10_000, 100)
}

func consumeBacklogs(t *turn, c amqpClient, queues []string) (*span, error) {
	const backlog = 50
	if err := c.fanOut(backlog, 100_000); err != nil {
		return nil, err
	}
	s, w := watch(t.server.pids()...)
	w.Begin()
	defer w.End()
	done := make(chan error, len(queues))
	for _, queue := range queues {
		deliveries, err := c.Consume(queue, "", false, false, false, true, nil)
		if err != nil {
			return nil, err
		}
		go func() { done <- acknowledge(deliveries, backlog) }() // it ends with the connection
	}
	for range queues {
		if err := <-done; err != nil {
			return nil, err
		}
	}
	return s, nil
}

func acknowledge(deliveries <-chan amqp.Delivery, n int) (err error) {
	for i := 0; i < n && err == nil; i++ {
		select {
		case d := <-deliveries:
			err = d.Ack(false) // it fails if the channel is closed
		case <-time.After(amqpWithin):
			err = fmt.Errorf("only %d of %d messages have arrived", i, n)
		}
	}
	return err
}
