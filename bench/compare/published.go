//go:build linux

package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// published are all workloads of bench/RESULTS.md, in the order in which they are measured. Workloads that
// share a server are adjacent, so that the server starts once and is rarely idle beside other measurements.
var published = []string{
	// Most workloads without a warm-up come first, so that -within knows how much time is left for warm-ups.
	"everyday-cluster", "zones-latency", "jobs-latency-cluster", "jobs-cluster", "perftest-cluster", "cluster-queue",
	"partitions-idle", "queues-start",
	"library-typescript", "library-python-tasks", "amqp-declare", "amqp-1", "amqp-worker", "jobs",

	// Each workload also warms Kafka up for the next. A heavy load does that much faster than a light one.
	"queue-single", "queue-latency", "exchange-64", "stream-latency", "sqs-single", "cluster-latency",

	// Bulk writes follow all measurements of latency, because the disk is slow for a while afterwards.
	// The stream writes the most, so it is last.
	"cluster-produce-java", "cluster-produce-librdkafka", "failover-kill", "recovery", "transactions-16",
	"produce-java-slow-disk", "produce-java", "produce-librdkafka", "produce-1k", "consume-disk", "stream",
}

// limits are the workloads in which Fanfold has the least lead, or that take it to a large size.
var limits = []string{"cluster-queue", "amqp-prefetch-cluster", "queue-http", "sqs-single", "cluster-latency", "queues-start", "partitions-idle"}

// readmeWorkloads are those of the README's table, in the order in which they are measured.
func readmeWorkloads() []string {
	return slices.DeleteFunc(slices.Clone(published), func(name string) bool { return !isInReadme(name) })
}

func isInReadme(workload string) bool {
	return slices.ContainsFunc(readmeRows, func(row headlineRow) bool { return row.workload == workload })
}

// pageOrder has all workloads that bench/RESULTS.md may have. Some are in it twice, and the first place counts.
func pageOrder() []string {
	var names []string
	for _, row := range readmeRows {
		names = append(names, row.workload)
	}
	names = append(names, "everyday-cluster", "zones-latency")
	for _, row := range shortRows {
		names = append(names, row.workload)
	}
	return append(names, published...)
}

// checkTree fails before anything is measured if the results could not be published from this source tree.
func (o *options) checkTree(ctx context.Context, tree string) error {
	if !o.publish && !o.whole {
		return nil
	}
	if _, err := os.Stat(publishedDir); err != nil {
		return fmt.Errorf("find the published results (run this command in %s): %w", tree, err)
	}
	if !o.publish || o.program != "" {
		return nil
	}
	if version := treeVersion(ctx, tree); strings.Contains(version, " ") {
		return fmt.Errorf("-publish needs a Git commit without changes to Go files, but %s is at %q: commit the changes first", tree, version)
	}
	return nil
}

// publish copies results to the published ones. These are about today's Fanfold, so the one of -before is left out.
func (r results) publish(dir string) error {
	r.Runs = slices.DeleteFunc(slices.Clone(r.Runs), func(m measured) bool { return m.System == fanfoldBefore })
	r.Versions = maps.Clone(r.Versions)
	delete(r.Versions, fanfoldBefore)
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
