//go:build linux

package main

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

// wholeRun is the command that measures them.
const wholeRun = "go run ./bench/compare"

// Where results go. Those of a run with flags do not mix with the published ones.
const (
	publishedDir = "bench/results"
	scratchDir   = "bin/results" // Git ignores it
)
