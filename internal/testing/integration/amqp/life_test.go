//go:build ci

package amqp_test

import (
	"strings"
	"testing"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

func deleteGroup(t *testing.T, operator *admin.Client, name string) {
	t.Helper()
	_, failures, err := admin.DeleteGroups(t.Context(), operator, []string{name}, false)
	must(t, failures.First(err))
}

// queueCreate does what `fanfold queue create` does.
func queueCreate(t *testing.T, s servertest.Server, topic, group string, configs map[string]string) {
	t.Helper()
	must(t, errOf(s.Queues.Create(t.Context(), queueapi.Itself("test"), queuewire.Spec{Queue: queueapi.Queue{Topic: topic, Group: group}, Configs: configs, Partitions: 1})))
}

// publisher returns a function that publishes a mandatory message, and reports whether the queue has it.
func (c *client) publisher(queue string) func() bool {
	own := c.connect()
	own.ok(own.Confirm(false))
	returns := own.NotifyReturn(make(chan rabbit.Return, 1))
	return func() bool {
		confirm, err := own.PublishWithDeferredConfirm("", queue, true, false, rabbit.Publishing{Body: []byte("A")})
		confirmed := err == nil && confirm.Wait()
		select {
		case <-returns:
			return false
		default:
			return confirmed
		}
	}
}

func (c *client) has(queue string, want int) {
	c.t.Helper()
	q, err := c.passive(queue)
	c.ok(err)
	if q.Messages != want {
		c.t.Fatalf("%s has %d messages, want %d", queue, q.Messages, want)
	}
}

func (c *client) isCancelled(deliveries <-chan rabbit.Delivery) {
	c.t.Helper()
	if d := next(c.t, deliveries); d.DeliveryTag != 0 {
		c.t.Fatalf("the consumer of a deleted queue has got %q", d.Body)
	}
}

func TestGroupDeleteTakesTheQueueAndSkipsNoMessage(t *testing.T) {
	t.Parallel()
	operator, c := operatorAndClient(t, openNode(t, nil))
	c.fill("A")
	c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
	deleteGroup(t, operator, "q")
	if c.publisher("q")() {
		t.Error("a deleted queue takes a message")
	}
	c.ok(errOf(c.QueueDelete("q", false, true, false)))
	c.declare("q", nil)
	c.ok(c.publish("amq.fanout", "", rabbit.Publishing{}))
	c.get("A")
	c.get("")
}

func TestAQueueInheritsNothingAfterTopicDelete(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	operator, c := operatorAndClient(t, s)
	queueCreate(t, s, "q", "q", map[string]string{setting.MaxJobs: "1", setting.Paused: "true"})
	old := c.channel().consume("old")
	c.declare("other", nil) // the gateway sees the queue in another version of the metadata
	_, failures, err := admin.DeleteTopics(t.Context(), operator, []string{"q"}, false)
	must(t, failures.First(err))
	c.isCancelled(old)
	c.fill("A B")
	c.get("A")
	c.get("B")
}

func TestALaterQueueOnTheSameTopicIsAnotherOne(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	queueCreate(t, s, "q", "q", nil)
	old, tx := c.channel().consume("old"), c.channel()
	returns := tx.NotifyReturn(make(chan rabbit.Return, 1))
	tx.ok(tx.Tx())
	tx.ok(tx.Publish("", "q", true, false, rabbit.Publishing{Body: []byte("for the old one")}))
	tx.ready(0)
	must(t, errOf(s.Queues.Delete(t.Context(), queueapi.Itself("test"), queueapi.Deletion{Delete: queuewire.Delete{Queue: queueapi.Name{Name: "q"}.Queue()}})))
	c.fill("A")
	tx.ok(tx.TxCommit())
	next(t, returns)
	c.isCancelled(old)
	c.get("A")
	c.get("")
}

func TestADeclarationOverwritesNothing(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	queueCreate(t, s, "q", "q", map[string]string{setting.MaxJobs: "5"})
	c.send("A B C")
	before := s.Queues.Definitions().Named(queueapi.Name{Name: "q"})
	for name, value := range (rabbit.Table{
		"x-max-length": 1, "x-max-length-bytes": 1, "x-message-ttl": 1, "x-expires": 1, "x-max-priority": 1, "x-delivery-limit": 1,
		"x-overflow": "drop-head", "x-dead-letter-exchange": "x", "x-single-active-consumer": true,
	}) {
		_, err := c.channel().QueueDeclare("q", true, false, false, false, rabbit.Table{name: value})
		c.fails(rabbit.PreconditionFailed, err)
		if !strings.Contains(err.Error(), "'"+name+"'") {
			t.Errorf("%s: %v", name, err)
		}
	}
	c.declare("q", rabbit.Table{"x-max-length": 5, "x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dlq.q"})
	c.declare("q", nil)
	c.ready(3)
	if after := s.Queues.Definitions().Current(before); after.Version != before.Version {
		t.Errorf("the configs were %v, and are %v", before.Configs, after.Configs)
	}
}

func TestQueuesWithAGroupOfTheirOwn(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	c.declare("dead", nil)
	c.ok(c.QueueBind("dead", "#", "amq.topic", false, nil))
	for _, group := range []string{"a", "b"} {
		queueCreate(t, s, "orders", group, map[string]string{setting.DeadLetters: "amq.topic", setting.DeadLettersTo: setting.ToRouter})
		c.declare("orders~"+group, nil)
		c.ok(c.QueueBind("orders~"+group, "", "amq.fanout", false, nil))
	}
	if all := s.Exchanges.Queues(queueapi.Itself("test"), "/"); len(all) != 3 || all[2].Name != "orders~b" {
		t.Errorf("the list is %v", all)
	}
	c.ok(c.publish("amq.fanout", "", rabbit.Publishing{Body: []byte("A")}))
	c.has("orders~a", 1)
	d, _, err := c.Get("orders~a", false)
	c.ok(err)
	c.ok(d.Reject(false))
	c.dies("A", "rejected")
	c.ok(errOf(c.QueueDelete("orders~a", true, false, false)))
	c.ok(c.publish("amq.fanout", "", rabbit.Publishing{}))
	c.ok(c.publish("", "orders~b", rabbit.Publishing{}))
	if n, err := c.QueuePurge("orders~b", false); n != 3 {
		t.Errorf("%d messages were purged: %v", n, err)
	}
	deliveries, err := c.Consume("orders~b", "", true, false, false, false, nil)
	c.ok(err)
	c.declare("q", rabbit.Table{"x-message-ttl": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders~b"})
	c.send("B")
	if d := next(t, deliveries); string(d.Body) != "B" {
		t.Errorf("the dead letter is %q", d.Body)
	}
}

func TestAGroupThatHasJoinedIsAQueue(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	c.declare("q", nil)
	member, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Addr("PLAINTEXT").String()), kgo.ShareGroup("g"), kgo.ConsumeTopics("q"))
	must(t, err)
	defer member.Close()
	for changed := s.Queues.Changed(); errOf(c.channel().passive("q~g")) != nil; changed = s.Queues.Changed() {
		next(t, changed)
	}
	if _, found, err := c.Get("q~g", true); found || err != nil {
		t.Errorf("before the first fetch: found %v, %v", found, err)
	}
	c.fails(rabbit.PreconditionFailed, errOf(c.QueueDelete("q~g", false, false, false))) // its member works on it
}

func TestAQueueInheritsNoLimitIfItsTopicComesBackFirst(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	operator, c := operatorAndClient(t, s)
	c.declare("dead", nil)
	for _, byAMQP := range [][2]bool{{true, true}, {true, false}, {false, true}, {false, false}} {
		if byAMQP[0] {
			c.declare("q", rabbit.Table{"x-max-length": 1})
		} else {
			queueCreate(t, s, "q", "q", map[string]string{setting.MaxJobs: "1", setting.Reset: "latest"})
		}
		must(t, errOf(operator.Admin.DeleteTopic(t.Context(), "q")))
		must(t, errOf(operator.Admin.CreateTopic(t.Context(), 1, 1, nil, "q")))
		c.send("A")
		held := c.get("A")
		switch byAMQP {
		case [2]bool{true, true}:
			c.declare("q", withDeadLetters(rabbit.Table{"x-single-active-consumer": true}))
			c.ok(held.Reject(false))
			c.dies("A", "rejected")
		case [2]bool{false, true}:
			c.declare("q", nil)
		default:
			queueCreate(t, s, "q", "q", nil)
		}
		c.send("B C D")
		c.ready(3)
		queueCreate(t, s, "q", "q", map[string]string{setting.MaxJobs: "7"})
		queueCreate(t, s, "q", "q", nil)
		if limit := s.Queues.Config(queueapi.Name{Name: "q"}.Queue()).MaxJobs; limit != 7 {
			t.Errorf("%v: a later creation leaves the limit %d", byAMQP, limit)
		}
		must(t, errOf(operator.Admin.DeleteTopic(t.Context(), "q")))
	}
}

func TestADeclarationStillFitsAfterAnOperatorsChange(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	for _, limit := range []string{"5", "9"} {
		queueCreate(t, s, "q", "q", map[string]string{setting.MaxJobs: limit, setting.TTL: "60000", setting.OnExpiry: "drop"})
		c.declare("q", rabbit.Table{"x-max-length": 5})
	}
	c.declare("q", rabbit.Table{"x-max-length": 9})
	expectsDeadLetters := rabbit.Table{"x-message-ttl": 60_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dlq.q"}
	c.fails(rabbit.PreconditionFailed, errOf(c.QueueDeclare("q", true, false, false, false, expectsDeadLetters)))
}

func TestDeletedDeadLettersDoNotComeBack(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	c.fill("old new")
	queueCreate(t, s, "q", "q", map[string]string{setting.Deliveries: "3"}) // a first limit brings dead letters
	for _, body := range []string{"old", "new"} {
		c.ok(c.get(body).Reject(false))
		c.declare("dlq.q", nil)
		deliveries, err := c.Consume("dlq.q", "", true, false, false, false, nil)
		c.ok(err)
		if d := next(t, deliveries); string(d.Body) != body {
			t.Errorf("the dead letter is %q, want %q", d.Body, body)
		}
		c.ok(errOf(c.QueueDelete("dlq.q", false, false, false)))
	}
}

func TestADeclarationProtectsAGroupThatHasOnlyJoined(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	operator, c := operatorAndClient(t, s)
	must(t, errOf(operator.Admin.CreateTopic(t.Context(), 1, 1, nil, "q")))
	member, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Addr("PLAINTEXT").String()), kgo.ShareGroup("q"), kgo.ConsumeTopics("q"))
	must(t, err)
	for changed := s.Queues.Changed(); errOf(c.channel().passive("q")) != nil; changed = s.Queues.Changed() {
		next(t, changed)
	}
	member.Close()
	c.ok(errOf(c.QueueDeclare("q", false, false, false, false, nil)))
	c.fill("A")
	for range 10 {
		c.ok(c.get("A").Reject(true))
	}
}
