//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/bench"
)

// httpWorkloads measure the HTTP API for queues.
var httpWorkloads = []workload{{
	name: "queue-http", title: "64 connections publish, and then take and acknowledge, messages of 1 KiB one by one: HTTP beside Kafka's protocol",
	systems: []string{fanfold, fanfoldRelease}, plots: []string{httpPublished, httpWorked, httpAckTake}, bare: true, run: queueOverHTTP,
}}

const httpConnections = 64

// jobRates are jobs a second.
type jobRates struct{ published, worked float64 }

// queueOverHTTP does the same work in three ways, on queues of their own.
func queueOverHTTP(t *turn) (measured, error) {
	load := t.load(bench.Load{RecordBytes: 1024, Clients: httpConnections})
	load.Warmup, load.Duration = load.Warmup/2, load.Duration/2 // the workers need about twice as long
	native, err1 := t.ratesByKafka(load)
	apart, err2 := t.ratesByHTTP(load, "apart", bench.HTTPQueue.Workers)
	together, err3 := t.ratesByHTTP(load, "together", bench.HTTPQueue.AckAndTakeWorkers)
	return measured{Values: sample{
		httpPublished: apart.published, httpPublishRatio: apart.published / native.published,
		httpWorked: apart.worked, httpWorkRatio: apart.worked / native.worked,
		httpAckTake: together.worked, httpAckTakeRatio: together.worked / native.worked,
	}}, errors.Join(err1, err2, err3)
}

func (t *turn) ratesByKafka(load bench.Load) (jobRates, error) {
	if err := t.createTopic(t.topic, queuePartitions); err != nil {
		return jobRates{}, err
	}
	sent, err := bench.Exchange(t.ctx, load)
	if err != nil {
		return jobRates{}, fmt.Errorf("publish by Kafka's protocol: %w", err)
	}
	workers, err := bench.ShareWorkers(t.ctx, bench.Queue{Brokers: t.server.seeds(), Topic: t.topic, Group: t.topic, Workers: httpConnections, Poll: 1})
	if err != nil {
		return jobRates{}, err
	}
	return t.drain(t.topic, sent, workers)
}

func (t *turn) ratesByHTTP(load bench.Load, name string, connect func(bench.HTTPQueue, context.Context, int) ([]bench.Follower, error)) (jobRates, error) {
	q := bench.HTTPQueue{Address: local(t.server.nodes[0].httpPort), Name: t.topic + "-" + name}
	if err := q.Create(t.ctx, queuePartitions); err != nil {
		return jobRates{}, err
	}
	sent, err := bench.ExchangeWith(t.ctx, load, q.Publisher)
	if err != nil {
		return jobRates{}, fmt.Errorf("publish over HTTP: %w", err)
	}
	workers, err := connect(q, t.ctx, httpConnections)
	if err != nil {
		return jobRates{}, err
	}
	return t.drain(q.Name, sent, workers)
}

// drain has the workers take all that was sent, and deletes the topic.
func (t *turn) drain(topic string, sent bench.Result, workers []bench.Follower) (jobRates, error) {
	r, err := bench.ConsumeWith(t.ctx, bench.Watch{}, [][]bench.Follower{workers}, sent.Acked.Records)
	if err == nil && *r.Read != *sent.Acked {
		err = fmt.Errorf("the workers got %v, but acknowledged were %v", r.Read, sent.Acked)
	}
	return jobRates{sent.RecordsPerSecond, r.RecordsPerSecond}, errors.Join(err, t.deleteTopic(topic))
}

// latencyOverHTTP follows jobs to waiting workers. Publishers and workers are spread over all nodes, as behind a load
// balancer. Each turn has a new queue, so that the rounds sample where its partition and its state are led.
func latencyOverHTTP(t *turn) (measured, error) {
	const connectionsPerNode = 3
	var atNodes []bench.HTTPQueue
	for _, n := range t.server.nodes {
		atNodes = append(atNodes, bench.HTTPQueue{Address: local(n.httpPort), Name: t.topic})
	}
	if err := atNodes[0].Create(t.ctx, 1); err != nil {
		return measured{}, err
	}
	var workers []bench.Follower
	for _, q := range atNodes {
		more, err := q.AckAndTakeWorkers(t.ctx, connectionsPerNode)
		if err != nil {
			return measured{}, err
		}
		workers = append(workers, more...)
	}
	dial := func(ctx context.Context, number int) (bench.Exchanger, error) {
		return atNodes[number%len(atNodes)].Publisher(ctx, number)
	}
	l := t.load(bench.Load{RecordBytes: 1024, Rate: 100, Clients: connectionsPerNode * len(atNodes)})
	if !t.settings.quick {
		l.Warmup = max(l.Warmup, settledWarmup)
	}
	m, err := t.followToWorkers(l, dial, workers)
	return m, errors.Join(err, t.deleteTopic(t.topic))
}
