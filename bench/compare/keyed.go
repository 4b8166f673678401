//go:build linux

package main

import (
	"fmt"
	"time"
)

// keyedWorkloads have the most usual shape of a stream. Keys spread the records evenly, so each partition gets small batches.
var keyedWorkloads = []workload{
	keyedWorkload("keyed-100", 1, 100, 0),
	keyedWorkload("keyed-1000", 1, 1000, 0),
	keyedWorkload("cluster-keyed", clusterSize, 100, 0),
	keyedWorkload("cluster-keyed-latency", clusterSize, 100, 5000),
}

func keyedWorkload(name string, nodes, partitions, rate int) workload {
	w := workload{
		name: name, title: fmt.Sprintf("Java's own clients write and read keyed records of 1 KiB, %d partitions", partitions),
		systems: with(pair, fanfoldRelease), nodes: nodes, partitions: partitions, warm: 3 * time.Minute, duration: 10 * time.Second,
		plots: []string{mbPerSecond, cpuPerGB, p99}, run: keyedJava(rate),
	}
	if nodes > 1 {
		w.title = "Three nodes: " + w.title
	}
	if rate > 0 {
		w.title += fmt.Sprintf(", %d records a second", rate)
		w.plots = []string{p50, p99, cpuPerGB}
	}
	return w
}
