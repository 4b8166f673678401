//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/queuebench"
)

// longRound is long enough for checkpoints, garbage collections and the writing of dirty pages to happen in it.
const longRound = 15 * time.Second

var replicating = []string{fanfold, rabbitmq}

// sustainedWorkloads have long rounds. Each broker has its usual client library, and publishers and workers run at the
// same time. The stream is last, because the disk is slow for a while after it.
var sustainedWorkloads = []workload{
	{
		name: "jobs", title: "64 publishers and 64 workers on one queue, jobs of 1 KiB", systems: amqpSystems,
		duration: longRound, bare: true, plots: []string{recordsPerSecond, cpuPerRecord}, run: publishAndWork(0, 64),
	},
	{
		name: "jobs-latency-cluster", title: "Three nodes: 1,000 jobs a second of 1 KiB, from a publisher to one of 64 workers", systems: replicating,
		nodes: clusterSize, duration: longRound, bare: true, plots: []string{p50, p99, p999}, run: publishAndWork(1000, 64),
	},
	{
		name: "jobs-cluster", title: "Three nodes: 64 publishers and 64 workers on one queue, jobs of 1 KiB", systems: replicating,
		nodes: clusterSize, duration: longRound, bare: true, plots: []string{recordsPerSecond, cpuPerRecord}, run: publishAndWork(0, 64),
	},
	{
		name: "perftest-cluster", title: "Three nodes: AMQP with RabbitMQ's PerfTest, 32 publishers and 32 consumers", systems: replicating,
		nodes: clusterSize, duration: longRound, amqp: true, bare: true, series: true, plots: []string{recordsPerSecond, peakMiB},
		run: func(t *turn) (measured, error) { return t.perfTest(manyClients) },
	},
	{
		name: "stream-latency", title: "A stream of 1,000 records a second of 1 KiB, from writer to reader, 8 partitions", systems: pair,
		duration: longRound, warm: 110 * time.Second, plots: []string{p50, p99, p999}, run: latency,
	},
	{
		name: "stream", title: "A writer and a reader of a stream at full speed, records of 1 KiB, 8 partitions", systems: pair,
		duration: longRound, warm: 50 * time.Second, plots: []string{mbPerSecond, cpuPerGB}, run: writeAndRead,
	},
}

// everydayWorkloads run at a rate at which nothing is batched, so they show the fixed cost of a job.
var everydayWorkloads = []workload{
	everydayWorkload("everyday", "", 1),
	everydayWorkload("everyday-cluster", "Three nodes: ", clusterSize),
}

func everydayWorkload(name, titlePrefix string, nodes int) workload {
	return workload{
		name: name, title: titlePrefix + "200 jobs a second of 1 KiB, from a publisher to one of 8 workers",
		systems: with(replicating, fanfoldRelease), nodes: nodes, duration: 10 * time.Second, bare: true,
		plots: []string{p50, p99, p999, cpuPerRecord, switchesPerJob, callsPerJob}, run: publishAndWork(200, 8),
	}
}

// publishAndWork is the load of `fanfold bench queue`. A rate of 0 is as fast as it goes.
func publishAndWork(rate float64, workers int) func(t *turn) (measured, error) {
	return func(t *turn) (m measured, err error) {
		q, closeClients, err := t.openQueue()
		if err != nil {
			return m, err
		}
		s, w := watch(t.server.pids()...)
		r, err := queuebench.New(q, queuebench.Load{
			Publishers: 64, Workers: workers, Groups: 1, Rate: rate, JobBytes: 1024,
			Warmup: 4 * t.settings.warmup, Duration: t.settings.duration, LostAfter: time.Minute, Begin: w.Begin, End: w.End,
		}).Measure(t.ctx)
		if err := errors.Join(err, s.err, closeClients(), t.deleteTopic(t.topic)); err != nil {
			return m, err
		}
		if r.CutShort || r.Start == nil || r.JobsPerSecond == 0 {
			return m, fmt.Errorf("the broker has stalled, or fallen far behind: %.0f jobs a second", r.JobsPerSecond)
		}
		m = measured{Values: sample{recordsPerSecond: r.JobsPerSecond}, Ack: r.Stored, EndToEnd: r.Start}
		s.into(m.Values, 0)
		m.Values[cpuPerRecord] = m.Values[cpuCores] / r.JobsPerSecond * 1e6
		m.Values[p50] = r.Start.P50
		m.Values[p99] = r.Start.P99
		m.Values[p999] = r.Start.P999
		jobs := r.JobsPerSecond * r.Seconds
		m.Values[switchesPerJob] = float64(s.after.switches-s.before.switches) / jobs
		// Linux does not count the send and recv families, so the figure is not comparable between brokers.
		if !rival(t.server.name()) {
			m.Values[callsPerJob] = float64(s.after.calls-s.before.calls) / jobs
		}
		return m, nil
	}
}

// openQueue creates a queue, and connects the broker's own Go library to it.
func (t *turn) openQueue() (_ queuebench.Queue, closeClients func() error, _ error) {
	if r, ok := t.server.system.(*rabbitServer); ok {
		if err := t.createTopic(t.topic, 1); err != nil {
			return nil, nil, err
		}
		q, err := dialRabbitQueue(t.server.address, r.queue(t.topic, 0))
		return q, q.Close, err
	}
	library, err := queuebench.OpenLibrary(client.Config{Brokers: t.server.seeds()}, t.topic, 1)
	if err != nil {
		return nil, nil, err
	}
	if err := library.Create(t.ctx, 0, client.QueueOptions{Replicas: t.server.replicas()}); err != nil {
		return nil, nil, errors.Join(err, library.Close())
	}
	return library, library.Close, nil
}

// writeAndRead counts the time until the reader has caught up, so a broker gains nothing if it serves only the writer.
func writeAndRead(t *turn) (measured, error) {
	l := t.load(bench.Load{RecordBytes: 1024, Linger: -1})
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := bench.Stream(t.ctx, l, 1)
	if err != nil {
		return measured{}, err
	}
	m := measured{Values: sample{mbPerSecond: float64(r.Bytes) / 1e6 / time.Since(s.before.at).Seconds()}, Verified: r.Read}
	s.into(m.Values, r.Bytes)
	return m, s.err
}
