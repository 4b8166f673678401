//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var amqpSystems = []string{fanfold, rabbitmq, rabbitmqClassic}

// amqpWorkloads measure the AMQP gateway beside RabbitMQ.
var amqpWorkloads = []workload{
	perfTestWorkload("amqp-1", "one durable queue", 1),
	perfTestWorkload("amqp-100", "100 durable queues", 100),
	perfTestOnNodes("amqp-1-cluster", "32 publishers and 32 consumers, at one of three nodes", 3, manyClients(1), against(recordsPerSecond, rabbitmq, 3)),
	perfTestOnNodes("amqp-worker", "one consumer with prefetch 1", 1, oneAtATime(1), against(recordsPerSecond, rabbitmqClassic, 1)),
	perfTestOnNodes("amqp-workers-8", "eight consumers with prefetch 1", 1, oneAtATime(8), against(recordsPerSecond, rabbitmqClassic, 1.2)),
	perfTestOnNodes("amqp-worker-cluster", "one consumer with prefetch 1, at one of three nodes", 3, oneAtATime(1), against(recordsPerSecond, rabbitmq, 2)),
	growthWorkload("amqp-backlogs", "AMQP: one connection consumes 10 backlogs of 5 MB, and then 100", 10, consumeBacklogs),
	growthWorkload("amqp-fanout", "AMQP: 10,000 messages of 100 bytes go to 20 queues, and then to 200", 20, fanOutSmallMessages),
	{
		name: "amqp-replies", title: "AMQP: 10,000 reply queues on 100 connections, each with a consumer and one reply", systems: []string{fanfold},
		amqp: true, cold: true, runs: 1, targets: []target{limit(residentMiB, 100)}, plots: []string{residentMiB}, run: replyQueues,
	},
	{
		name: "amqp-declare", title: "AMQP: declare and delete a durable queue", systems: amqpSystems,
		amqp: true, warm: true, bare: true, targets: []target{limit(declareAndDelete, 20)}, plots: []string{declareAndDelete}, run: declareQueues,
	},
}

func perfTestWorkload(name, on string, queues int) workload {
	return workload{
		name: name, title: "AMQP with RabbitMQ's PerfTest: 32 connections publish persistent messages of 1 KiB with confirms, and 32 consume them, on " + on,
		systems: amqpSystems, amqp: true, warm: true, bare: true, plots: []string{recordsPerSecond, peakMiB},
		targets: []target{
			against(recordsPerSecond, rabbitmq, 2), against(recordsPerSecond, rabbitmqClassic, 1.5),
			against(peakMiB, rabbitmq, 0.3), against(peakMiB, rabbitmqClassic, 0.3),
		},
		run: func(t *turn) (measured, error) { return t.perfTest(queues, manyClients(queues)) },
	}
}

// perfTestOnNodes is a workload on one queue. Classic queues have no replicas, so they take no part in a cluster.
func perfTestOnNodes(name, title string, nodes int, clients []string, aim target) workload {
	systems := amqpSystems
	if nodes > 1 {
		systems = []string{fanfold, rabbitmq}
	}
	return workload{
		name: name, title: "AMQP with RabbitMQ's PerfTest, persistent messages of 1 KiB with confirms: " + title, nodes: nodes,
		systems: systems, amqp: true, warm: true, bare: true, targets: []target{aim}, plots: []string{recordsPerSecond, cpuPerRecord},
		run: func(t *turn) (measured, error) { return t.perfTest(1, clients) },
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

// replyQueues measures the whole broker.
func replyQueues(t *turn) (m measured, err error) {
	if err := t.server.start(t.ctx); err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, t.server.stop()) }()
	connections, each := 100, 100
	if t.settings.warmRun == 0 {
		connections, each = 5, 5
	}
	failures := make(chan error, connections)
	for range connections {
		c, err := dialAMQP(t.amqpAddress())
		if err != nil {
			return m, err
		}
		defer c.Close()
		go func() { failures <- c.awaitReplies(each) }() // it ends with its connection
	}
	for range connections {
		if err := <-failures; err != nil {
			return m, err
		}
	}
	u, err := usageOf(t.server.pids()...)
	return measured{Values: sample{residentMiB: float64(u.resident) / mib}}, err
}

// awaitReplies declares so many reply queues, and passes a message through each.
func (c amqpClient) awaitReplies(queues int) error {
	for range queues {
		q, err := c.QueueDeclare("", false, true, true, false, nil)
		if err != nil {
			return err
		}
		replies, err := c.Consume(q.Name, "", true, true, false, false, nil)
		if err == nil {
			err = c.Publish("", q.Name, false, false, amqp.Publishing{Body: []byte(q.Name)})
		}
		if err != nil {
			return err
		}
		select {
		case reply := <-replies:
			if string(reply.Body) != q.Name {
				return fmt.Errorf("queue %s has the reply %q", q.Name, reply.Body)
			}
		case <-time.After(amqpWithin):
			return fmt.Errorf("queue %s has no reply", q.Name)
		}
	}
	return nil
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
