//go:build linux

package main

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// published are the workloads that a user decides by, the most important first. A run without flags
// measures them in this order, and should fit into half an hour on two cores. Their warm-ups
// rely on the order: Kafka gets its longest one in the first workload, and then keeps running.
var published = []string{
	"queue-single", "queue-16", "queue-latency", "amqp-1", "amqp-worker",
	"exchange-64", "produce-1k", "latency-1k", "transactions-16", "sqs-single",
	"cluster-queue", "amqp-1-cluster", "amqp-worker-cluster", "cluster-latency", "cluster-produce", "failover-kill",
	"queue-http", "produce-java", "consume-disk", "amqp-workers-8", "amqp-declare",
	"sqs-single-cluster", "amqp-backlogs", "amqp-fanout", "recovery",
}

// limits are the workloads in which Fanfold has the least lead, or that take it to a large size.
var limits = []string{"cluster-queue", "amqp-prefetch-cluster", "queue-http", "sqs-single", "cluster-latency", "queues-start", "partitions-idle"}

// pageOrder has all workloads that bench/RESULTS.md may have. Some are in it twice, and the first place counts.
func pageOrder() []string {
	var names []string
	for _, row := range readmeRows {
		names = append(names, row.workload)
	}
	return slices.Concat(names, published, limits, libraries)
}

// publish copies results to the published ones. These are about today's Fanfold, so the one of -before is left out.
func (r results) publish(dir string) error {
	r.Runs = slices.DeleteFunc(slices.Clone(r.Runs), func(m measured) bool { return m.System == fanfoldBefore })
	r.Versions = maps.Clone(r.Versions)
	delete(r.Versions, fanfoldBefore)
	if len(r.LeftOut) > 0 {
		return fmt.Errorf("the results are not published, because systems are left out: %v", r.LeftOut)
	}
	if err := r.save(dir); err != nil {
		return err
	}
	return writeReport(dir)
}

// commandOf returns the command that repeats a run in any clone. It leaves out the flags about this machine's files.
func commandOf(flags *flag.FlagSet) string {
	words := []string{wholeRun}
	flags.Visit(func(f *flag.Flag) {
		switch {
		case slices.Contains([]string{"program", "commit", "before", "dir", "out"}, f.Name):
		case f.Value.String() == "true":
			words = append(words, "-"+f.Name)
		default:
			words = append(words, "-"+f.Name+"="+f.Value.String())
		}
	})
	return strings.Join(words, " ")
}

// wholeRun is the command that measures the published workloads.
const wholeRun = "go run ./bench/compare"

// Where results go. Those of a run with flags do not mix with the published ones.
const (
	publishedDir = "bench/results"
	scratchDir   = "bin/results" // Git ignores it
)
