//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	amqp "github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// restingQueues are made before and during an upgrade, and are not used until it is over. So it is known exactly
// what they must have then. Leaders move meanwhile, so each step is one that can be repeated.
type restingQueues struct {
	*soakQueues
	release string // its program
	all     []restingQueue
	deleted []string
	parts   bool // the release has left parts of queues

	consumer *amqpwire.Client
	held     uint64 // the tag of its message
}

type restingQueue struct {
	topic, group string
	bound        bool   // to restingExchange
	receipt      string // of a job that is leased
	state        queueState
}

// queueState is a part of the JSON that describes a queue.
type queueState struct {
	Topic, Group  string
	Ready, Locked int
	Partitions    []struct{ Ready *int }
	Configs       []struct{ Name, Value, Source string }
}

const restingExchange = "amq.direct"

func (r *restingQueues) must(what string, try func() error) {
	r.t.Helper()
	var err error
	if !r.eventually(what, func() error { err = try(); return err }) {
		r.t.Fatalf("%s: %v", what, err)
	}
}

// released runs the command line of the release.
func (r *restingQueues) released(args string) string {
	r.t.Helper()
	var out []byte
	r.must(args, func() (err error) {
		out, err = exec.CommandContext(r.life, r.release, append(strings.Fields(args), "--brokers", r.fleet.addresses[0])...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return string(out)
}

// at uses a queue at a node.
func (r *restingQueues) at(node int, p queueProtocol, name string, do func(queueClient) error) {
	r.t.Helper()
	r.must(fmt.Sprintf("queue %s by %s at node %d", name, p.name, node), func() error {
		c, err := p.connect(r.soakQueues, soakQueue{name: name, protocol: p}, r.ports[node-1])
		if err != nil {
			return err
		}
		defer c.close()
		return do(c)
	})
}

// call calls the HTTP API for a queue until it answers with a status.
func (r *restingQueues) call(status int, method string, q restingQueue, verb, body string, answer any) {
	r.t.Helper()
	verb, query, _ := strings.Cut(verb, "?")
	url := fmt.Sprintf("http://%s/v1/queues/%s%s?group=%s&%s", r.ports[0].http, q.topic, verb, q.group, query)
	r.must(url, func() error {
		got, err := httpwire.Call(r.life, r.web, method, url, []byte(body), answer)
		if got != status {
			return errors.Join(err, fmt.Errorf("the status is %d, want %d", got, status))
		}
		return err
	})
}

func (r *restingQueues) stateOf(q restingQueue) (s queueState) {
	r.t.Helper()
	r.must("count queue "+q.topic, func() error {
		s = queueState{}
		r.call(http.StatusOK, http.MethodGet, q, "", "", &s)
		if len(s.Partitions) == 0 || slices.Contains(s.Partitions, struct{ Ready *int }{}) {
			return errors.New("a partition is not counted")
		}
		return nil
	})
	return s
}

// restingJobs is how many jobs each queue gets.
const restingJobs = 5

func (r *restingQueues) fill(topic string) {
	r.fleet.node(1).succeedInOwnVersion(strings.Repeat("job\n", restingJobs), "produce", topic, "--brokers", r.fleet.addresses[0])
}

// lease takes a job for longer than the test lasts.
func (r *restingQueues) lease(q restingQueue) (receipt string) {
	r.t.Helper()
	var answer httpwire.Answer
	r.must("take from queue "+q.topic, func() error {
		r.call(http.StatusOK, http.MethodPost, q, "/take?max=1&wait=5s&visibility=1h", "", &answer)
		if len(answer.Messages) == 0 {
			return errors.New("no job comes")
		}
		return nil
	})
	return answer.Messages[0].Receipt
}

func (r *restingQueues) acknowledge(q restingQueue, receipt string) {
	r.t.Helper()
	r.call(http.StatusOK, http.MethodPost, q, "/ack", `{"receipts":["`+receipt+`"]}`, nil)
}

// rest gives a queue jobs that are done, leased and waiting.
func (r *restingQueues) rest(q restingQueue) {
	r.fill(q.topic)
	r.acknowledge(q, r.lease(q))
	q.receipt = r.lease(q)
	q.state = r.stateOf(q)
	r.all = append(r.all, q)
}

// create has some protocols create two queues each at one node. Another node binds the first, and deletes the second.
func (r *restingQueues) create(node, other int, protocols ...queueProtocol) {
	for _, p := range protocols {
		name := fmt.Sprint("resting-", p.name, "-", len(r.all))
		r.at(node, p, name, queueClient.create)
		r.at(other, overAMQP, name, func(c queueClient) error { return c.(*amqpClient).do(amqpwire.Bind(name, restingExchange)) })
		r.rest(restingQueue{topic: name, group: name, bound: true})

		gone := name + "-deleted"
		r.at(node, p, gone, queueClient.create)
		r.at(other, p, gone, queueClient.create) // so this node knows it
		r.at(other, p, gone, queueClient.remove)
		r.deleted = append(r.deleted, gone)
	}
}

// beginResting needs a cluster of the release, which has that feature level.
func (s *soak) beginResting(release string, level int) *restingQueues {
	s.oldCommandLine = release
	r := &restingQueues{soakQueues: &soakQueues{soak: s}, release: release}
	r.create(1, 2, overKafka, overHTTP, overSQS, overAMQP)
	for _, topic := range []string{"shared-1", "shared-2"} {
		r.released("queue create " + topic + " --group service --no-dead-letters --ttl 24h --rate 1000/s")
		r.rest(restingQueue{topic: topic, group: "service"})
	}
	r.released("queue create kept-topic --no-dead-letters")
	r.fill("kept-topic")
	r.released("queue delete kept-topic --if-exists --yes")
	r.deleted = append(r.deleted, "kept-topic")
	if level <= gatewaysReleaseLevel {
		r.leaveParts()
	}
	return r
}

// leaveParts leaves what interrupted calls leave in a release that changes a queue in several steps.
func (r *restingQueues) leaveParts() {
	r.parts = true
	r.brokers.createTopic("half-made", 1)
	r.must("configure a group", func() error {
		req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "half-made",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: setting.Reset, Value: new("earliest")}, {Name: setting.Spare, Value: new("true")}},
		}}}
		resp, err := req.RequestWith(r.life, r.chaos.client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
	r.at(1, overAMQP, "without-group", queueClient.create)
	r.released("queue create without-topic --no-dead-letters --max-length 2")
	for _, topic := range []string{"half-made", "without-group"} {
		r.fill(topic)
	}
	r.released("group delete without-group --if-exists --yes")
	r.released("topic delete without-topic --if-exists --yes")
	r.released("queue create group-deleted --no-dead-letters --max-length 2")
	r.released("group delete group-deleted --if-exists --yes")
	r.deleted = append(r.deleted, "group-deleted")
}

// upgraded is called during a rolling upgrade, when one more node has today's program.
func (r *restingQueues) upgraded(node int) {
	switch node {
	case 1:
		r.create(3, 1, overSQS)
	case 2:
		r.create(1, 3, overAMQP)
		r.at(3, overAMQP, "consumed", queueClient.create)
		c, err := connectAMQP(r.soakQueues, soakQueue{name: "consumed"}, r.ports[0])
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(c.close)
		r.consumer = c.(*amqpClient).wire
		r.consumer.Send(amqpwire.Consume("consumed", false))
		r.held = r.consume("before")
	}
}

// consume publishes a job, which must be the next that the consumer gets.
func (r *restingQueues) consume(job string) (tag uint64) {
	r.t.Helper()
	r.fleet.node(1).succeedInOwnVersion(job+"\n", "produce", "consumed", "--brokers", r.fleet.addresses[0])
	ctx, cancel := context.WithTimeout(r.life, soakStall)
	defer cancel()
	got, err := r.consumer.Await(ctx, amqp.BasicDeliver, amqp.BasicCancel)
	if err != nil || string(got.Body) != job {
		r.t.Fatalf("the consumer gets %+v, %v; want job %v", got, err, job)
	}
	tag, _ = got.Delivery()
	return tag
}

// checkEntries checks that all queues are listed once the feature level has risen.
func (r *restingQueues) checkEntries() {
	var list string
	r.must("list the queues", func() error { // this waits for the backfill
		result := fanfold(r.t, "", "queue", "list", "--brokers", r.fleet.addresses[0])
		if list = result.stdout; result.status != exitOK {
			return errors.New(result.stderr)
		}
		return nil
	})
	want(r.t, list, "\n"+jobsTopic+" ")
	if r.parts {
		want(r.t, list, "\nwithout-group ", "\nwithout-topic ")
	}
	for _, q := range r.all {
		want(r.t, list, "\n"+q.topic+" ")
	}
}

// checkConsumer checks that the AMQP consumer has kept its delivery while the feature level rose, and gets the
// next job. Only a rolling upgrade has such a consumer, because a full restart closes all connections.
func (r *restingQueues) checkConsumer() {
	if r.consumer == nil {
		return
	}
	r.consumer.Send(amqpwire.Ack(r.held))
	r.consumer.Send(amqpwire.Ack(r.consume("after")))
	r.awaitCounts(restingQueue{topic: "consumed", group: "consumed"}, func(s queueState) bool { return s.Ready+s.Locked == 0 })
}

func (r *restingQueues) awaitCounts(q restingQueue, right func(queueState) bool) {
	r.t.Helper()
	r.must("queue "+q.topic, func() error {
		if s := r.stateOf(q); !right(s) {
			return fmt.Errorf("it has %+v, and had %+v", s, q.state)
		}
		return nil
	})
}

func (r *restingQueues) checkUnchanged() {
	for _, q := range r.all {
		r.awaitCounts(q, func(s queueState) bool {
			return s.Ready == q.state.Ready && s.Locked == q.state.Locked && slices.Equal(s.Configs, q.state.Configs)
		})
	}
	for _, name := range r.deleted {
		r.call(http.StatusNotFound, http.MethodGet, restingQueue{topic: name, group: name}, "", "", nil)
	}
}

// checkAtEnd uses the queues, after all nodes have restarted once more.
func (r *restingQueues) checkAtEnd() {
	r.checkUnchanged()
	r.at(2, overAMQP, "", func(c queueClient) error {
		ctx, cancel := context.WithTimeout(r.life, callWithin)
		defer cancel()
		wire := c.(*amqpClient).wire
		wire.Publish(restingExchange, "", &amqp.Properties{}, []byte("routed"))
		_, err := wire.Await(ctx, amqp.BasicAck)
		return err
	})
	for _, q := range r.all {
		r.acknowledge(q, q.receipt)
		r.awaitCounts(q, func(s queueState) bool { return s.Locked == q.state.Locked-1 && s.Ready > q.state.Ready == q.bound })
	}

	if r.parts {
		r.checkParts()
	}
	r.released("queue create kept-topic --from beginning")
	r.released("queue create later --max-deliveries 7")
	r.fill("later")
	r.checkFilled("kept-topic", "later")
	r.checkReleasedCommands(restingQueue{topic: "later", group: "later"})
	r.checkReleasedCommands(r.all[0])
}

// checkParts makes whole queues of what leaveParts has left.
func (r *restingQueues) checkParts() {
	r.fill("group-deleted") // its length limit has not come back
	r.at(3, overHTTP, "half-made", queueClient.create)
	r.at(3, overHTTP, "without-topic", queueClient.create)
	r.fill("without-topic") // its length limit is gone
	r.checkFilled("half-made", "without-group", "without-topic")
	r.checkReleasedCommands(restingQueue{topic: "without-topic", group: "without-topic"})
}

// checkFilled checks that queues have the jobs of one fill, and deliver them.
func (r *restingQueues) checkFilled(names ...string) {
	for _, name := range names {
		q := restingQueue{topic: name, group: name}
		r.awaitCounts(q, func(s queueState) bool { return s.Ready == restingJobs })
		r.acknowledge(q, r.lease(q))
	}
}

// checkReleasedCommands changes, lists and deletes a queue with the command line of the release.
func (r *restingQueues) checkReleasedCommands(q restingQueue) {
	q.state = r.stateOf(q)
	r.released("queue create " + q.topic + " --max-deliveries 9")
	r.awaitCounts(q, func(s queueState) bool {
		return s.Ready == q.state.Ready && slices.Contains(s.Configs, struct{ Name, Value, Source string }{setting.Deliveries, "9", "group"})
	})
	want(r.t, r.released("queue list"), "\n"+q.topic+" ")
	r.released("queue delete " + q.topic + " --topics --if-exists --yes")
	for _, name := range []string{q.topic, "dlq." + q.topic} {
		r.call(http.StatusNotFound, http.MethodGet, restingQueue{topic: name, group: name}, "", "", nil)
	}
}
