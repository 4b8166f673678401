//go:build linux

package main

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/bench"
)

// workload is a named measurement.
type workload struct {
	name, title string
	systems     []string
	plots       []string // metrics that get a plot
	setUp       func(t *turn) error
	run         func(t *turn) (measured, error)

	// duration is that of a round, unless the command line says another; zero is usualRound.
	duration time.Duration
	// warm is how long a broker in Java may repeat the workload before the first round.
	warm time.Duration
	// series says that one call of run measures all rounds, because its client is slow to start.
	series bool
	// conditions slow the disk or the network down.
	conditions conditions

	cold       bool // the workload starts the server itself
	bare       bool // run makes its topics itself
	sqs        bool // the first node listens for clients of SQS
	amqp       bool // the same for AMQP
	encrypted  bool // the loads' clients use TLS; of one node alone
	partitions int  // of the turn's topic; zero is 8
	nodes      int  // of each system; zero is 1
	runs       int  // rounds, unless the command line says another number; zero is usualRuns
}

// turn is one run of one system.
type turn struct {
	ctx      context.Context
	server   *server
	settings settings
	topic    string // of this turn alone; created before, unless the workload is cold
	round    int    // 0 is the warm-up
	kept     *kept  // of this system
	producer *producerProcess
}

// kept is what a system's turns of a workload hand on.
type kept struct {
	topic string // filled once, and read in each turn
	sum   bench.Sum
	rate  float64 // jobs a second in the last turn
}

// settings of all runs.
type settings struct {
	runs             int
	duration, warmup time.Duration // of one run; the warm-up within a run
	warmRun          time.Duration // of the run that only warms a system up
	fillBytes        int64         // for recovery
	readBytes        int64         // for reading
	queues           int           // for many idle queues
	partitions       int           // for many idle partitions
	idle             time.Duration // until they count as idle
	feature          feature
	quick            bool // only to see that it works
}

const partitions = 8

func with[T any](first []T, more ...T) []T { return append(slices.Clone(first), more...) }

var (
	pair = []string{fanfold, kafka}
	// What is read does not depend on how it was synced.
	readers = with(pair, jetstream)
	writers = with(readers, kafkaSynced, jetstreamSynced)
)

// workloads are all that there are.
var workloads = slices.Concat(sustainedWorkloads, everydayWorkloads, singleWorkloads, keyedWorkloads, queueWorkloads, httpWorkloads, sqsWorkloads, amqpWorkloads, clusterWorkloads, libraryWorkloads)

// singleWorkloads use the topics of one node as streams.
var singleWorkloads = []workload{
	{
		name: "produce-1k", title: "Write 1 KiB records, 8 partitions, 1 client", systems: with(writers, floor),
		warm: 15 * time.Second, plots: []string{mbPerSecond, cpuPerGB, peakMiB}, run: produce,
	},
	{
		name: "produce-java", title: "Write 1 KiB records with Java's own client, its defaults, 8 partitions", systems: pair,
		warm: 45 * time.Second, duration: producerRound, runs: steadyRuns, plots: []string{mbPerSecond, cpuPerGB}, run: produceJava,
	},
	{
		name: "produce-java-slow-disk", title: "Write 1 KiB records with Java's own client, with 2 ms added to each sync",
		systems: []string{fanfold, fanfoldRelease}, conditions: slowDisk,
		duration: producerRound, runs: steadyRuns, plots: []string{mbPerSecond, cpuPerGB}, run: produceJava,
	},
	{
		name: "produce-librdkafka", title: "Write 1 KiB records with librdkafka, its defaults, 8 partitions", systems: pair,
		warm: 10 * time.Second, duration: producerRound, runs: steadyRuns, plots: []string{mbPerSecond, cpuPerGB}, run: produceLibrdkafka,
	},
	{
		name: "exchange-64", title: "64 connections with one record of 1 KiB in flight each, no linger", systems: with(writers, fanfoldUnsynced),
		warm: 25 * time.Second, plots: []string{recordsPerSecond, ackP99}, run: exchange,
	},
	{
		name: "consume-disk", title: "Read 1 KiB records that are not in memory, 8 partitions, 1 reader", systems: readers,
		warm: 5 * time.Second, plots: []string{cpuPerGB, mbPerSecond}, setUp: fillForReaders, run: consumeFromDisk,
	},
	{
		name: "consume-tls", title: "Read 1 KiB records, TLS 1.3 with TLS_AES_128_GCM_SHA256, 8 partitions, 1 connection", systems: pair,
		warm: time.Minute, plots: []string{mbPerSecond, cpuPerGB}, setUp: fillForReaders, run: consumeTLS, encrypted: true,
	},
	{
		name: "latency-1k", title: "1,000 records a second of 1 KiB, from writer to reader", systems: writers,
		warm: 20 * time.Second, plots: []string{p50, p99, p999}, run: latency,
	},
	{
		name: "producers-1000", title: "1,000 connected producers at 1 record a second each", systems: writers,
		warm: time.Minute, plots: []string{ackP99, peakMiB}, run: producers1000,
	},
	{
		name: "groups-many", title: "10,000 groups with an offset, and a group of 5,000 members (KIP-848) on 1,000 partitions that send heartbeats every 5 s",
		systems: pair, plots: []string{cpuCores, peakMiB}, run: groupsMany, partitions: groupPartitions,
	},
	{
		name: "transactions-16", title: "Transactions of 100 records of 1 KiB over 8 partitions, 16 producers", systems: with(pair, kafkaSynced),
		warm: 25 * time.Second, plots: []string{transactionsRate, commitP99}, run: transactions(16),
	},
	{
		name: "recovery", title: "Start after kill -9 under load, to the first acknowledgement", systems: readers,
		cold: true, runs: 1, plots: []string{firstAck}, setUp: fillForRecovery, run: recoverFull,
	},
}
