//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/bench"
)

// amqpWithin is how long an answer may take.
const amqpWithin = 30 * time.Second

// amqpClient is a connection with one channel.
type amqpClient struct {
	*amqp.Channel
	conn *amqp.Connection
}

func dialAMQP(address string) (amqpClient, error) {
	conn, err := amqp.DialConfig("amqp://guest:guest@"+address+"/", amqp.Config{Dial: amqp.DefaultDial(amqpWithin)})
	if err != nil {
		return amqpClient{}, err
	}
	channel, err := conn.Channel()
	if err != nil {
		return amqpClient{}, errors.Join(err, conn.Close())
	}
	return amqpClient{channel, conn}, nil
}

// dialConfirmed is for a publisher that wants confirms.
func dialConfirmed(address string) (amqpClient, error) {
	c, err := dialAMQP(address)
	if err != nil {
		return c, err
	}
	if err := c.Confirm(false); err != nil {
		return c, errors.Join(err, c.Close())
	}
	return c, nil
}

// Close closes the connection, and with it the channel.
func (c amqpClient) Close() error { return c.conn.Close() }

func (*rabbitServer) answers(_ context.Context, address string, _ int) error {
	c, err := dialAMQP(address)
	if err != nil {
		return err
	}
	return c.Close()
}

func (r *rabbitServer) createQueue(ctx context.Context, s *server, topic string, partitions int) error {
	return r.createTopic(ctx, s, topic, partitions)
}

func (r *rabbitServer) createTopic(_ context.Context, s *server, topic string, partitions int) error {
	r.queues[topic] = partitions
	return r.each(s.address, topic, func(c amqpClient, queue string) error {
		_, err := c.QueueDeclare(queue, true, false, false, false, amqp.Table{amqp.QueueTypeArg: r.queueType})
		return err
	})
}

func (r *rabbitServer) deleteTopic(_ context.Context, s *server, topic string) error {
	return r.each(s.address, topic, func(c amqpClient, queue string) error {
		_, err := c.QueueDelete(queue, false, false, false)
		return err
	})
}

func (r *rabbitServer) each(address, topic string, do func(c amqpClient, queue string) error) error {
	c, err := dialAMQP(address)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, queue := range streamsOf(topic, r.queues[topic]) {
		if err := do(c, queue); err != nil {
			return err
		}
	}
	return nil
}

// queue is the one that a client with that number uses.
func (r *rabbitServer) queue(topic string, number int) string {
	all := streamsOf(topic, r.queues[topic])
	return all[number%len(all)]
}

func (r *rabbitServer) exchange(ctx context.Context, l bench.Load) (bench.Result, error) {
	dial, err := r.exchangers(ctx, l)
	if err != nil {
		return bench.Result{}, err
	}
	return bench.ExchangeWith(ctx, l, dial)
}

func (r *rabbitServer) exchangers(_ context.Context, l bench.Load) (dialExchanger, error) {
	return func(_ context.Context, number int) (bench.Exchanger, error) {
		c, err := dialConfirmed(l.Brokers[0])
		if err != nil {
			return nil, err
		}
		return rabbitPublisher{c, r.queue(l.Topic, number)}, nil
	}, nil
}

// rabbitPublisher waits for the confirmation of each message.
type rabbitPublisher struct {
	amqpClient
	queue string
}

func (p rabbitPublisher) Exchange(value []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), amqpWithin)
	defer cancel()
	sent, err := p.PublishWithDeferredConfirmWithContext(ctx, "", p.queue, false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: value})
	if err != nil {
		return err
	}
	if stored, err := sent.WaitContext(ctx); err != nil || !stored {
		return errors.Join(err, errors.New("RabbitMQ has not confirmed a message"))
	}
	return nil
}

func (r *rabbitServer) workers(_ context.Context, q bench.Queue) ([]bench.Follower, error) {
	var workers []bench.Follower
	for i := range q.Workers {
		w, err := newRabbitWorker(q.Brokers[0], r.queue(q.Topic, i), q.Poll)
		if err != nil {
			for _, w := range workers {
				w.Close()
			}
			return nil, err
		}
		workers = append(workers, w)
	}
	return workers, nil
}

// rabbitWorker has as many messages at a time as it may poll. It acknowledges each before it
// takes the next one.
type rabbitWorker struct {
	amqpClient
	deliveries <-chan amqp.Delivery
	last       *amqp.Delivery // nil: none yet
}

func newRabbitWorker(address, queue string, poll int) (*rabbitWorker, error) {
	c, err := dialAMQP(address)
	if err != nil {
		return nil, err
	}
	w := &rabbitWorker{amqpClient: c}
	if err = c.Qos(poll, 0, false); err == nil {
		w.deliveries, err = c.Consume(queue, "", false, false, false, false, nil)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return w, nil
}

// Next is the next message's body (bench.Follower).
func (w *rabbitWorker) Next() ([]byte, error) {
	if w.last != nil {
		if err := w.last.Ack(false); err != nil {
			return nil, err
		}
	}
	d, ok := <-w.deliveries
	if !ok {
		return nil, amqp.ErrClosed
	}
	w.last = &d
	return d.Body, nil
}

// errOnlyQueues says that RabbitMQ takes no part in a workload.
var errOnlyQueues = errors.New("RabbitMQ takes part in the workloads of queues alone")

func (*rabbitServer) produce(context.Context, bench.Load) (bench.Result, error) {
	return bench.Result{}, errOnlyQueues
}

func (*rabbitServer) latency(context.Context, bench.Load) (bench.Result, error) {
	return bench.Result{}, errOnlyQueues
}

func (*rabbitServer) consume(context.Context, bench.Reading) (bench.Result, error) {
	return bench.Result{}, errOnlyQueues
}

func (*rabbitServer) firstAck(context.Context, string, string, int32) error {
	return errOnlyQueues
}
