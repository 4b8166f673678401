//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/wait"
)

// httpWorkloads measure the HTTP API for queues.
var httpWorkloads = []workload{
	{
		name: "queue-http", title: "64 connections publish, and then take and acknowledge, messages of 1 KiB one by one: HTTP beside Kafka's protocol",
		systems: []string{fanfold}, warm: true, targets: []target{limit(httpPublishRatio, 0.6), limit(httpWorkRatio, 0.4)},
		plots: []string{httpPublishRatio, httpWorkRatio}, bare: true,
		run: func(t *turn) (measured, error) { return queueOverHTTP(t, bench.HTTPQueue.Workers) },
	},
	{
		name: "queue-http-ack-take", title: "As queue-http, but one request acknowledges a job and takes the next",
		systems: []string{fanfold}, warm: true, targets: []target{limit(httpWorkRatio, 0.6)}, plots: []string{httpWorkRatio, httpWorked}, bare: true,
		run: func(t *turn) (measured, error) { return queueOverHTTP(t, bench.HTTPQueue.AckAndTakeWorkers) },
	},
	{
		name: "queue-http-polls", title: "10,000 long polls wait for a job", systems: []string{fanfold}, cold: true, runs: 3,
		targets: []target{limit(residentMiB, 300), limit(idlePercent, 1)}, plots: []string{residentMiB}, run: waitingPolls,
	},
}

func (t *turn) httpQueue(name string) bench.HTTPQueue {
	return bench.HTTPQueue{Address: local(t.server.nodes[0].httpPort), Name: name}
}

// queueOverHTTP does the same work by both protocols, on queues of their own.
func queueOverHTTP(t *turn, connect func(bench.HTTPQueue, context.Context, int) ([]bench.Follower, error)) (measured, error) {
	m, q := measured{Values: sample{}}, t.httpQueue(t.topic+"-http")
	if err := errors.Join(t.createTopic(t.topic, queuePartitions), q.Create(t.ctx, queuePartitions)); err != nil {
		return m, err
	}
	load := t.load(bench.Load{RecordBytes: 1024, Clients: 64})
	byKafka, err := bench.Exchange(t.ctx, load)
	if err != nil {
		return m, fmt.Errorf("publish by Kafka's protocol: %w", err)
	}
	byHTTP, err := bench.ExchangeWith(t.ctx, load, q.Publisher)
	if err != nil {
		return m, fmt.Errorf("publish over HTTP: %w", err)
	}
	m.Values[httpPublished], m.Values[httpPublishRatio] = byHTTP.RecordsPerSecond, byHTTP.RecordsPerSecond/byKafka.RecordsPerSecond

	work := func(published *bench.Sum, workers []bench.Follower) (float64, error) {
		r, err := bench.ConsumeWith(t.ctx, bench.Watch{}, [][]bench.Follower{workers}, published.Records)
		if err == nil && *r.Read != *published {
			err = fmt.Errorf("the workers got %v, but acknowledged were %v", r.Read, published)
		}
		m.Verified = r.Read
		return r.RecordsPerSecond, err
	}
	var kafkaWorked float64
	workers, err := bench.ShareWorkers(t.ctx, bench.Queue{Brokers: t.server.seeds(), Topic: t.topic, Group: t.topic, Workers: 64, Poll: 1})
	if err == nil {
		kafkaWorked, err = work(byKafka.Acked, workers)
	}
	if err == nil {
		workers, err = connect(q, t.ctx, 64)
	}
	if err == nil {
		m.Values[httpWorked], err = work(byHTTP.Acked, workers)
	}
	m.Values[httpWorkRatio] = m.Values[httpWorked] / kafkaWorked
	return m, errors.Join(err, t.deleteTopic(t.topic), t.deleteTopic(q.Name))
}

// waitingPolls measures the whole broker while polls wait on an empty queue.
func waitingPolls(t *turn) (m measured, err error) {
	if err := t.server.start(t.ctx); err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, t.server.stop()) }()
	q, polls, idle := t.httpQueue(t.topic), 10_000, 5*time.Second
	if t.settings.warmRun == 0 {
		polls, idle = 100, 100*time.Millisecond
	}
	if err := q.Create(t.ctx, queuePartitions); err != nil {
		return m, err
	}
	for range polls {
		poll, err := q.Poll(t.ctx)
		if err != nil {
			return m, fmt.Errorf("begin a poll: %w", err)
		}
		defer poll.Close()
	}
	wait.For(t.ctx, idle) // until the last polls have arrived
	before, err := usageOf(t.server.pids()...)
	wait.For(t.ctx, idle)
	after, err2 := usageOf(t.server.pids()...)
	m.Values = sample{residentMiB: float64(after.resident) / mib, idlePercent: 100 * (after.cpu - before.cpu).Seconds() / idle.Seconds()}
	return m, errors.Join(err, err2)
}
