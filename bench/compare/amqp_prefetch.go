//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/bench"
)

// comparePrefetch has one consumer take a backlog with a small prefetch, and another with a larger one.
func comparePrefetch(t *turn) (measured, error) {
	small, err1 := t.consumeBacklog(8)
	large, err2 := t.consumeBacklog(64)
	return measured{Values: sample{prefetch8: small.RecordsPerSecond, prefetch64: large.RecordsPerSecond}, Verified: large.Read}, errors.Join(err1, err2)
}

func (t *turn) consumeBacklog(prefetch int) (r bench.Result, err error) {
	c, err := dialConfirmed(t.amqpAddress())
	if err != nil {
		return r, err
	}
	defer c.Close()
	queue := fmt.Sprint(t.topic, "-", prefetch)
	if _, err := c.QueueDeclare(queue, true, false, false, false, amqp.Table{amqp.QueueTypeArg: t.queueType()}); err != nil {
		return r, err
	}
	written, err := t.fillBacklog(c, queue)
	if err != nil {
		return r, fmt.Errorf("fill the queue: %w", err)
	}
	w, err := newRabbitWorker(t.amqpAddress(), queue, prefetch)
	if err != nil {
		return r, err
	}
	if r, err = bench.ConsumeWith(t.ctx, bench.Watch{}, [][]bench.Follower{{w}}, written.Records); err != nil {
		return r, err
	}
	if *r.Read != written {
		return r, fmt.Errorf("the consumer got %v, but confirmed were %v", r.Read, written)
	}
	_, err = c.QueueDelete(queue, false, false, false)
	return r, err
}

// fillBacklog publishes 10,000 messages for each second of a round.
func (t *turn) fillBacklog(c amqpClient, queue string) (sum bench.Sum, err error) {
	messages := int64(10_000 * t.settings.duration.Seconds())
	if t.settings.quick {
		messages = quickRecords
	}
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 1024)}
	sent := make([]*amqp.DeferredConfirmation, 500)
	for sum.Records < messages {
		for i := range sent {
			binary.BigEndian.PutUint64(m.Body, uint64(sum.Records))
			sum.Add(m.Body)
			if sent[i], err = c.PublishWithDeferredConfirmWithContext(t.ctx, "", queue, false, false, m); err != nil {
				return sum, err
			}
		}
		for _, one := range sent {
			if stored, err := one.WaitContext(t.ctx); !stored {
				return sum, errors.Join(err, errors.New("a message was not confirmed"))
			}
		}
	}
	return sum, nil
}
