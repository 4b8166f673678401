//go:build linux

package main

import (
	"context"

	"github.com/fanfold/fanfold/bench"
)

// protocol is how clients speak with a system. Brokers and Topic of loads and
// readings say where; what stands for a topic may be several things.
type protocol interface {
	// answers tells whether the server at an address does its work, with so
	// many nodes.
	answers(ctx context.Context, address string, nodes int) error
	// createTopic returns once all of it can be written to.
	createTopic(ctx context.Context, s *server, topic string, partitions int) error
	deleteTopic(ctx context.Context, s *server, topic string) error

	produce(ctx context.Context, l bench.Load) (bench.Result, error)
	// exchange has each connection wait for one acknowledgement before the next record.
	exchange(ctx context.Context, l bench.Load) (bench.Result, error)
	latency(ctx context.Context, l bench.Load) (bench.Result, error)
	consume(ctx context.Context, r bench.Reading) (bench.Result, error)
	// exchangers returns what connects those of exchange.
	exchangers(ctx context.Context, l bench.Load) (dialExchanger, error)
	// createQueue is createTopic for records that workers take.
	createQueue(ctx context.Context, s *server, topic string, partitions int) error
	// workers take the records of a topic between them, each record once.
	workers(ctx context.Context, q bench.Queue) ([]bench.Follower, error)
	// firstAck tries until one record is acknowledged, by a server that may not
	// even listen yet.
	firstAck(ctx context.Context, address, topic string, partition int32) error
}

type dialExchanger = func(ctx context.Context, number int) (bench.Exchanger, error)

// kafkaProtocol is that of Kafka; see topics.go, too.
type kafkaProtocol struct{}

func (kafkaProtocol) produce(ctx context.Context, l bench.Load) (bench.Result, error) {
	return bench.Produce(ctx, l)
}

func (kafkaProtocol) exchange(ctx context.Context, l bench.Load) (bench.Result, error) {
	return bench.Exchange(ctx, l)
}

func (kafkaProtocol) latency(ctx context.Context, l bench.Load) (bench.Result, error) {
	return bench.Latency(ctx, l, 1)
}

func (kafkaProtocol) consume(ctx context.Context, r bench.Reading) (bench.Result, error) {
	return bench.Consume(ctx, r)
}

func (kafkaProtocol) firstAck(ctx context.Context, address, topic string, partition int32) error {
	return bench.FirstAck(ctx, address, topic, partition, false)
}

func (kafkaProtocol) workers(ctx context.Context, q bench.Queue) ([]bench.Follower, error) {
	return bench.ShareWorkers(ctx, q)
}

func (k kafkaProtocol) createQueue(ctx context.Context, s *server, topic string, partitions int) error {
	return k.createTopic(ctx, s, topic, partitions)
}

func (kafkaProtocol) exchangers(ctx context.Context, l bench.Load) (dialExchanger, error) {
	return bench.Exchangers(ctx, l)
}
