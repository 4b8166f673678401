//go:build linux

package main

import (
	"context"
	"errors"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/fanfold/fanfold/internal/queuebench"
)

// rabbitAhead is as many jobs as Fanfold's library takes ahead for fast workers.
const rabbitAhead = 1000

// rabbitQueue is a queuebench.Queue of one group. Its workers share one connection.
type rabbitQueue struct {
	publishers []rabbitPublisher
	address    string
}

// rabbitChannels is how many channels the publishers share. A quorum queue slows a channel down from 32 unconfirmed messages on.
const rabbitChannels = 4

func dialRabbitQueue(address, name string) (rabbitQueue, error) {
	q := rabbitQueue{address: address}
	for range rabbitChannels {
		c, err := dialConfirmed(address)
		if err != nil {
			return q, errors.Join(err, q.Close())
		}
		q.publishers = append(q.publishers, rabbitPublisher{c, name})
	}
	return q, nil
}

func (q rabbitQueue) Close() (err error) {
	for _, p := range q.publishers {
		err = errors.Join(err, p.Close())
	}
	return err
}

func (q rabbitQueue) Publish(_ context.Context, publisher int, _, value []byte) error {
	return q.publishers[publisher%rabbitChannels].Exchange(value)
}

func (q rabbitQueue) Work(ctx context.Context, _, workers int, handle func(queuebench.Delivery)) error {
	w, err := newRabbitWorker(q.address, q.publishers[0].queue, workers+rabbitAhead)
	if err != nil {
		return err
	}
	defer w.Close()
	var all errgroup.Group
	for range workers {
		all.Go(func() error {
			for {
				select {
				case d, open := <-w.deliveries:
					if !open {
						return amqp.ErrClosed
					}
					handle(&rabbitDelivery{message: d})
				case <-ctx.Done():
					return nil
				}
			}
		})
	}
	return all.Wait()
}

// rabbitDelivery counts as confirmed when its ack is sent: AMQP has no answer to an ack.
type rabbitDelivery struct {
	message amqp.Delivery
	err     error
}

func (d *rabbitDelivery) Value() []byte              { return d.message.Body }
func (d *rabbitDelivery) Ack()                       { d.err = d.message.Ack(false) }
func (d *rabbitDelivery) Nack()                      { d.err = d.message.Nack(false, true) }
func (d *rabbitDelivery) Wait(context.Context) error { return d.err }
