//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/bench"
)

// queueWorkloads have workers take records one by one or many at a time, each record once.
var queueWorkloads = []workload{
	{
		name: "queue-16", title: "16 workers take 500 records of 1 KiB at a time from a queue of 4 partitions", systems: pair,
		warm: 15 * time.Second, plots: []string{recordsPerSecond, cpuPerRecord}, run: workOff(16, 500), bare: true,
	},
	{
		name: "queue-single", title: "64 workers take and acknowledge records of 1 KiB one by one from a queue of 4 partitions", systems: queueSystems,
		warm: 110 * time.Second, plots: []string{recordsPerSecond, cpuPerRecord}, run: workOff(64, 1), bare: true,
	},
	{
		name: "queue-latency", title: "1,000 records a second of 1 KiB to a queue of 4 partitions, from the publisher to one of 16 workers",
		systems: queueSystems, warm: 15 * time.Second, plots: []string{p50, p99, p999}, run: queueLatency, bare: true,
	},
	{
		name: "queue-delayed", title: "A queue of 10 million records, 100,000 of them delayed: until a worker has a new record",
		systems: []string{fanfold}, cold: true, plots: []string{firstRecord, firstOfGroup}, setUp: fillDelayed, run: startDelayed,
	},
	{
		name: "queue-feature", title: "64 workers take records of 1 KiB one by one: what a feature of the queue costs",
		systems: []string{fanfold}, plots: []string{featureRatio}, run: queueFeature, bare: true,
	},
	{
		name: "queues-idle", title: "5,000 idle queues on a node that may open 4,096 files", systems: []string{fanfold},
		cold: true, runs: 1, plots: []string{peakMiB, cpuCores, createGrowth},
		run: manyQueues((*turn).createQueues, (*turn).watchIdle, (*turn).scrape, (*turn).restartQueues),
	},
	{
		name: "queues-start", title: "A start with 5,000 queues, after an orderly stop", systems: []string{fanfold},
		cold: true, runs: 1, plots: []string{readyTime}, run: manyQueues((*turn).createQueuesAtOnce, (*turn).restartQueues),
	},
}

var queueSystems = []string{fanfold, kafka, jetstreamSynced, jetstream, rabbitmq, rabbitmqClassic}

// queuePartitions are those of a queue's topic.
const queuePartitions = 4

// Records that workers find when they begin.
const (
	mostRecords   = 500_000 // writing them takes much longer than taking them
	singleRecords = 30_000  // some seconds of work: a run of one second differs too much from the next
	quickRecords  = 2000    // only to see that it works
)

// queueBatch is how large the record batches of a queue are whose workers take many
// records at a time. They take whole batches.
const queueBatch = 64 << 10

// buffered keeps a backlog from growing much beyond what is asked for.
var buffered = []kgo.Opt{kgo.MaxBufferedRecords(4000)}

// workOff is how fast workers take a backlog that was written before. The backlog is as large as the
// system's last rate lets it finish in the time of a run. A small one finds the first rate.
func workOff(workers, poll int) func(t *turn) (measured, error) {
	return func(t *turn) (measured, error) {
		q := bench.Queue{Workers: workers, Poll: poll}
		if t.kept.rate == 0 {
			probe := *t
			probe.topic += "-probe"
			r, _, err := probe.workOff(q, queuePartitions, min(quickRecords*int64(poll), mostRecords/5))
			if err != nil {
				return measured{}, err
			}
			t.kept.rate = r.RecordsPerSecond
		}
		records := int64(t.kept.rate * t.settings.duration.Seconds())
		r, s, err := t.workOff(q, queuePartitions, min(max(records, quickRecords), mostRecords))
		if err != nil {
			return measured{}, err
		}
		t.kept.rate = r.RecordsPerSecond
		m := measured{Values: sample{}, Verified: r.Read}
		s.into(m.Values, 0)
		m.Values[recordsPerSecond] = r.RecordsPerSecond
		m.Values[cpuPerRecord] = (s.after.cpu - s.before.cpu).Seconds() * 1e6 / float64(r.Records)
		return m, s.err
	}
}

// workOff fills a new queue, and has workers take all of it.
func (t *turn) workOff(q bench.Queue, partitions int, records int64) (r bench.Result, s *span, err error) {
	if t.settings.quick {
		records = min(records, quickRecords)
	}
	if err := t.server.createQueue(t.ctx, t.server, t.topic, partitions); err != nil {
		return r, nil, err
	}
	load, write := bench.Load{Topic: t.topic, RecordBytes: 1024, Linger: -1, BatchBytes: queueBatch, Options: buffered}, t.server.produce
	if q.Poll == 1 { // jobs come one by one, too
		load.Clients, load.Job, write = 128, q.Job, t.server.exchange
	}
	written, err := t.write(load, records*1024, write)
	if err != nil {
		return r, nil, fmt.Errorf("fill the queue: %w", err)
	}
	q.Brokers, q.Topic, q.Group = t.server.seeds(), t.topic, t.topic+"-workers"
	workers, err := t.server.workers(t.ctx, q)
	if err != nil {
		return r, nil, err
	}
	s, w := watch(t.server.pids()...)
	r, err = bench.ConsumeWith(t.ctx, w, [][]bench.Follower{workers}, written.Records)
	if err == nil && *r.Read != written {
		err = fmt.Errorf("the workers got %v, but acknowledged were %v", r.Read, written)
	}
	return r, s, errors.Join(err, t.deleteTopic(t.topic))
}

// queueLatency follows records to the workers that get them.
func queueLatency(t *turn) (measured, error) {
	if err := t.server.createQueue(t.ctx, t.server, t.topic, queuePartitions); err != nil {
		return measured{}, err
	}
	l := t.load(bench.Load{RecordBytes: 1024, Rate: 1000, Clients: 16})
	dial, err := t.server.exchangers(t.ctx, l)
	if err != nil {
		return measured{}, err
	}
	workers, err := t.server.workers(t.ctx, bench.Queue{Brokers: l.Brokers, Topic: t.topic, Group: t.topic + "-workers", Workers: 16, Poll: 500})
	if err != nil {
		return measured{}, err
	}
	m, err := t.followToWorkers(l, dial, workers)
	if err == nil && t.server.name() == fanfold && t.round > 0 { // not while it warms up
		err = m.diskAlone(t.ctx, t.server.dir, l)
	}
	return m, errors.Join(err, t.deleteTopic(t.topic))
}

// followToWorkers publishes a load over the connections of dial, and measures the time until a worker has each record.
func (t *turn) followToWorkers(l bench.Load, dial func(context.Context, int) (bench.Exchanger, error), workers []bench.Follower) (measured, error) {
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := bench.LatencyWith(t.ctx, l, dial, [][]bench.Follower{workers})
	if err != nil {
		return measured{}, err
	}
	return t.followed(r, s)
}

// A queue with delayed records: every so many of all.
const (
	delayedAmong = 10_000_000
	delayedEvery = 100
)

// delayedPoll is how many records the worker takes at a time that fills such a queue.
const delayedPoll = 1500

func (t *turn) delayedQueue(group string) bench.Queue {
	return bench.Queue{Brokers: t.server.seeds(), Topic: t.kept.topic, Group: group, Poll: delayedPoll}
}

// fillDelayed leaves a server stopped that has such a queue.
func fillDelayed(t *turn) error {
	if err := t.server.start(t.ctx); err != nil {
		return err
	}
	t.kept.topic = "delayed"
	records := delayedAmong
	if t.settings.quick {
		records = quickRecords
	}
	err := t.createTopic(t.kept.topic, 1)
	if err == nil {
		err = bench.FillDelayed(t.ctx, t.delayedQueue("workers"), records, delayedEvery)
	}
	return errors.Join(err, t.server.stop())
}

// startDelayed has a worker take a new record right after a start, then another worker, and then
// the first one of a new group.
func startDelayed(t *turn) (measured, error) {
	m := measured{Values: sample{}}
	if err := t.server.start(t.ctx); err != nil {
		return m, err
	}
	for _, first := range []struct{ group, metric string }{
		{"workers", firstOfStart}, {"workers", firstRecord}, {fmt.Sprintf("group-%d", t.round), firstOfGroup},
	} {
		took, err := bench.FirstDelivery(t.ctx, t.delayedQueue(first.group))
		if err != nil {
			return m, errors.Join(fmt.Errorf("take the first record of %s: %w", first.group, err), t.server.stop())
		}
		m.Values[first.metric] = float64(took.Microseconds()) / 1000
	}
	u, err := usageOf(t.server.pids()...)
	m.Values[peakMiB], m.Values[residentMiB] = float64(u.peak)/mib, float64(u.resident)/mib
	return m, errors.Join(err, t.server.stop())
}
