//go:build linux

package main

import (
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var amqpSystems = []string{fanfold, rabbitmq, rabbitmqClassic}

// amqpWorkloads measure the AMQP gateway beside RabbitMQ.
var amqpWorkloads = []workload{
	perfTestWorkload("amqp-1", "32 publishers and 32 consumers", 1, manyClients, peakMiB),
	perfTestWorkload("amqp-1-cluster", "32 publishers and 32 consumers, at one of three nodes", clusterSize, manyClients, peakMiB),
	perfTestWorkload("amqp-worker", "one consumer with prefetch 1", 1, oneAtATime(1), cpuPerRecord),
	perfTestWorkload("amqp-workers-8", "eight consumers with prefetch 1", 1, oneAtATime(8), cpuPerRecord),
	perfTestWorkload("amqp-worker-cluster", "one consumer with prefetch 1, at one of three nodes", clusterSize, oneAtATime(1), cpuPerRecord),
	{
		name: "amqp-prefetch-cluster", title: "Three nodes, AMQP: one connection takes a backlog of messages of 1 KiB, and acks each", systems: replicating,
		nodes: clusterSize, amqp: true, bare: true, plots: []string{prefetch64, prefetch8}, run: comparePrefetch,
	},
	growthWorkload("amqp-backlogs", "AMQP: one connection consumes 10 backlogs of 5 MB, and then 100", 10, consumeBacklogs),
	growthWorkload("amqp-fanout", "AMQP: 10,000 messages of 100 bytes go to 20 queues, and then to 200", 20, fanOutSmallMessages),
	{
		name: "amqp-declare", title: "AMQP: declare and delete a durable queue", systems: amqpSystems,
		amqp: true, bare: true, plots: []string{declareAndDelete}, run: declareQueues,
	},
}

// perfTestWorkload is a workload on one queue. Classic queues have no replicas, so they take no part in a cluster.
func perfTestWorkload(name, title string, nodes int, clients []string, cost string) workload {
	systems := amqpSystems
	if nodes > 1 {
		systems = replicating
	}
	return workload{
		name: name, title: "AMQP with RabbitMQ's PerfTest, persistent messages of 1 KiB with confirms: " + title, nodes: nodes,
		systems: systems, amqp: true, bare: true, series: true, plots: []string{recordsPerSecond, cost},
		run: func(t *turn) (measured, error) { return t.perfTest(clients) },
	}
}

func (t *turn) amqpAddress() string { return local(t.server.nodes[0].amqpPort) }

// queueType is what RabbitMQ is measured with. To Fanfold the types are the same.
func (t *turn) queueType() string {
	if r, ok := t.server.system.(*rabbitServer); ok {
		return r.queueType
	}
	return amqp.QueueTypeClassic
}

// declareQueues takes the medians of 30 queues.
func declareQueues(t *turn) (m measured, err error) {
	c, err := dialAMQP(t.amqpAddress())
	if err != nil {
		return m, err
	}
	defer c.Close()
	var declaring, both []float64
	for i := range 30 {
		name, began := fmt.Sprint(t.topic, "-", i), time.Now()
		if _, err := c.QueueDeclare(name, true, false, false, false, amqp.Table{amqp.QueueTypeArg: t.queueType()}); err != nil {
			return m, err
		}
		declaring = append(declaring, time.Since(began).Seconds()*1000)
		if _, err := c.QueueDelete(name, false, false, false); err != nil {
			return m, err
		}
		both = append(both, time.Since(began).Seconds()*1000)
	}
	return measured{Values: sample{declareTime: median(declaring), declareAndDelete: median(both)}}, nil
}
