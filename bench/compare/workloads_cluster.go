//go:build linux

package main

import "time"

// clusterSize is how many nodes each system has where it is a cluster.
const clusterSize = 3

// clusterWorkloads are of three nodes each, all on this machine, and topics of
// three replicas. What the nodes use is added up.
var clusterWorkloads = []workload{
	{
		name: "cluster-queue", title: "Three nodes: 64 workers take and acknowledge records of 1 KiB one by one from a queue of 4 partitions",
		systems: replicating, nodes: clusterSize, plots: []string{recordsPerSecond, cpuPerRecord}, run: workOff(64, 1), bare: true,
	},
	{
		name: "cluster-produce", title: "Three nodes: write 1 KiB records, 8 partitions, 1 client", systems: pair,
		nodes: clusterSize, warm: 45 * time.Second, plots: []string{mbPerSecond, cpuPerGB, peakMiB}, run: produce,
	},
	{
		name: "cluster-produce-java", title: "Three nodes: write 1 KiB records with Java's own client, its defaults, 8 partitions", systems: pair,
		nodes: clusterSize, warm: 30 * time.Second,
		duration: producerRound, runs: steadyRuns, plots: []string{mbPerSecond, cpuPerGB}, run: produceJava,
	},
	{
		name: "cluster-produce-librdkafka", title: "Three nodes: write 1 KiB records with librdkafka, its defaults, 8 partitions", systems: pair,
		nodes: clusterSize, warm: 10 * time.Second,
		duration: producerRound, runs: steadyRuns, plots: []string{mbPerSecond, cpuPerGB}, run: produceLibrdkafka,
	},
	{
		name: "zones-latency", title: "Three nodes that are 2 ms apart: 100 jobs a second of 1 KiB over HTTP, from a publisher to a waiting worker",
		systems: []string{fanfold, fanfoldRelease}, nodes: clusterSize, conditions: threeZones, duration: 5 * time.Second,
		bare: true, plots: []string{p50, p99}, run: latencyOverHTTP,
	},
	{
		name: "cluster-latency", title: "Three nodes: 1,000 records a second of 1 KiB, from writer to reader", systems: pair,
		nodes: clusterSize, warm: 100 * time.Second, plots: []string{p50, p99, p999}, run: latency,
	},
	{
		name: "partitions-idle-400", title: "Three nodes: 400 idle partitions, and then one record to each", systems: []string{fanfold},
		nodes: clusterSize, cold: true, runs: 1, plots: []string{firstToEach, secondToEach, residentMiB, cpuCores}, run: fewerIdlePartitions,
	},
	{
		name: "partitions-idle", title: "Three nodes: 4,000 idle partitions, and then one record to each", systems: []string{fanfold},
		nodes: clusterSize, cold: true, runs: 1, plots: []string{firstToEach, secondToEach, residentMiB, cpuCores}, run: idlePartitions,
	},
	{
		name: "failover-kill", title: "Three nodes: kill -9 of a leader, until each of its partitions acknowledges again", systems: pair,
		nodes: clusterSize, runs: usualRuns, plots: []string{gap, gapDefaults}, partitions: failoverPartitions, run: failover(killed, patientWriter, defaultWriter),
	},
	{
		name: "failover-stop", title: "Three nodes: SIGSTOP of a leader, seen by a client whose requests time out after 500 ms", systems: pair,
		nodes: clusterSize, plots: []string{gap}, partitions: failoverPartitions, run: failover(stopped, hastyWriter),
	},
	{
		name: "planned-restart", title: "Three nodes: a leader is told to stop (SIGTERM) and started again", systems: pair,
		nodes: clusterSize, plots: []string{gap, gapOld, gapDefaults}, partitions: failoverPartitions,
		run: failover(restarted, patientWriter, oldWriter, defaultWriter),
	},
}
