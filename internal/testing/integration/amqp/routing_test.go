//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

const delayTopic = "v.fanfold.delayed--.later"

// declareLater declares the delayed exchange later, and binds q to it with the key k.
func (c *client) declareLater(autoDelete bool) {
	c.t.Helper()
	c.ok(c.ExchangeDeclare("later", "x-delayed-message", true, autoDelete, false, false, rabbit.Table{"x-delayed-type": "direct"}))
	c.declare("q", nil)
	c.ok(c.QueueBind("q", "k", "later", false, nil))
}

func delayed(body string, d time.Duration) rabbit.Publishing {
	return rabbit.Publishing{Body: []byte(body), Headers: rabbit.Table{"x-delay": d.Milliseconds()}}
}

func (s simulation) leaderOf(topic string) int32 {
	n := s.Node(1).Local()
	return n.Leader(n.Image().Topic(topic).ID, 0).Node
}

func TestADelayedMessageIsRoutedWhenItIsDue(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declareLater(true)
		c.ok(c.ExchangeBind("later", "", "amq.fanout", false, nil))
		c.declare("beside", nil)
		c.ok(c.QueueBind("beside", "", "amq.fanout", false, nil))
		hidden := delayed("A", 70*time.Second)
		hidden.Headers["BCC"], hidden.Headers["fanfold.ttl"], hidden.Expiration = []any{"k"}, "30s", "30000"
		c.ok(c.publish("amq.fanout", "other", hidden))
		if _, found, err := c.Get("beside", true); err != nil || !found {
			s.t.Fatalf("the queue beside the exchange has nothing: %v", err)
		}
		brief := delayed("expires", 69*time.Second)
		brief.Expiration = "100"
		c.ok(c.publish("later", "k", brief))
		c.ok(errOf(c.QueueDelete("q", false, false, false))) // the exchange goes too
		s.pass(65 * time.Second)
		run := &queuewire.JobCall{Name: queuewire.JobName{Topic: delayTopic}, Group: delayTopic, Action: queuewire.RunJob}
		if _, changed, _ := s.Node(1).Queues().ChangeJob(s.t.Context(), queueapi.Itself("test"), run); changed {
			s.t.Error("an operator has changed the time of a message")
		}
		c.declareLater(true)
		c.get("")
		s.pass(6 * time.Second)
		d := c.get("A")
		if got := fmt.Sprintln(d.Exchange, d.RoutingKey, d.Expiration, d.Headers); got != "amq.fanout other 30000 map[fanfold.ttl:30s x-delay:-70000]\n" {
			s.t.Errorf("the message is %s", got)
		}
		c.get("")
		c.ok(c.ExchangeDelete("later", false, false))
		s.pass(time.Minute)
		if s.Node(1).Local().Image().Topic(delayTopic) != nil {
			s.t.Error("the delay queue stays")
		}
	})
}

func TestADelayIsHonouredOrRefusedHoweverItIsSpelled(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declareLater(false)
		with := func(delay any) rabbit.Publishing {
			return rabbit.Publishing{Body: []byte("A"), Headers: rabbit.Table{"x-delay": delay}}
		}
		minutes := []any{"60000", "60000.0", " 6e4 ", "60s", []byte("60000"), 60000.5, float32(60000), rabbit.Decimal{Scale: 1, Value: 600005}}
		none := []any{nil, "", "0.0", "-60000.0", rabbit.Decimal{Value: -5}}
		for _, delay := range append(minutes, none...) {
			c.ok(c.publish("later", "k", with(delay)))
		}
		for _, delay := range []any{"soon", "60,000", "NaN", "Inf", true, time.Now(), []any{60000}} {
			ch := c.channel()
			ch.closes(rabbit.PreconditionFailed, func() error { return ch.publish("later", "k", with(delay)) })
		}
		s.pass(58 * time.Second)
		c.ready(len(none))
		s.pass(5 * time.Second)
		c.ready(len(none) + len(minutes))
	})
}

func TestArgumentsOfConsumersAreNotIgnoredForTheirTypes(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", rabbit.Table{"x-queue-type": "stream"})
		for _, arguments := range []rabbit.Table{
			{"x-consumer-timeout": -1}, {"x-stream-filter": 7}, {"x-stream-filter": []any{"a", 7}}, {"x-stream-filter": "a", "x-stream-match-unfiltered": "true"},
		} {
			ch := c.channel()
			ch.ok(ch.Qos(1, 0, false))
			ch.fails(rabbit.PreconditionFailed, errOf(ch.Consume("q", "", false, false, false, false, arguments)))
		}
	})
}

func TestARestoredClusterDeliversDelayedMessages(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.ok(errOf(s.Node(1).Queues().Define(s.t.Context(), queueapi.Itself("test"), nil, cluster.HoldAll.Change()...)))
		c.declareLater(true)
		c.ok(c.publish("later", "k", delayed("A", time.Second)))
		s.pass(5 * time.Second)
		c.get("A")
	})
}

func TestAFailoverHoldKeepsDelayedMessages(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		define := func(changes []cluster.DefinitionChange) {
			c.ok(errOf(s.Node(1).Queues().Define(s.t.Context(), queueapi.Itself("test"), nil, changes...)))
		}
		c.declareLater(true)
		for _, next := range []cluster.Hold{cluster.NoHold, cluster.HoldAll} { // a resume, and a restore
			c.ok(c.publish("later", "k", delayed("A", 3*time.Second)))
			define(s.Node(1).Local().Image().FailoverHold())
			s.pass(10 * time.Second)
			c.ready(0)
			define(next.Change())
			s.pass(5 * time.Second)
			c.get("A")
		}
	})
}

func TestDelayedMessagesOutlastCrashes(t *testing.T) {
	simulate(t, func(s simulation) {
		const n = 300
		c := s.at(1)
		c.declareLater(false)
		for i := range n {
			c.ok(c.publish("later", "k", delayed(fmt.Sprint(i), time.Second+time.Duration(i)*100*time.Millisecond)))
		}
		c.ready(0)
		s.pass(2 * time.Second)
		s.Node(s.leaderOf(delayTopic)).Kill(crashfs.DropAll, true)
		s.pass(8 * time.Second)
		s.heal()
		for id := range int32(3) {
			s.Node(id+1).Kill(crashfs.DropAll, true)
		}
		s.heal()
		deliveries := s.at(2).consume("k")
		for got := map[string]bool{}; len(got) < n; {
			got[string(next(s.t, deliveries).Body)] = true
		}
	})
}

func TestADeadLetterWaitsInADelayedExchangeForAnExclusiveQueue(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declareLater(false)
		c.declare("source", rabbit.Table{"x-message-ttl": 1, "x-dead-letter-exchange": "later", "x-dead-letter-routing-key": "k"})
		c.ok(c.publish("", "source", delayed("A", 5*time.Second)))
		s.pass(3 * time.Second)
		c.ok(errOf(c.QueueDelete("q", false, true, false)))
		c.ok(errOf(c.QueueDeclare("q", false, false, true, false, nil)))
		c.ok(c.QueueBind("q", "k", "later", false, nil))
		s.pass(4 * time.Second)
		if d := c.get("A"); d.Headers["x-last-death-queue"] != "source" {
			s.t.Errorf("the headers are %v", d.Headers)
		}
	})
}

// A redrive finds the dead letters of a queue by these headers.
func TestADelayedDeadLetterKeepsItsOrigin(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declareLater(false)
		c.declare("source", rabbit.Table{"x-message-ttl": 1, "x-dead-letter-exchange": "later", "x-dead-letter-routing-key": "k"})
		c.ok(c.publish("", "source", delayed("A", time.Second)))
		s.pass(5 * time.Second)
		c.ready(1)
		take := queueapi.Take{Max: 1, Wait: time.Second, Visibility: time.Minute}
		jobs, err := s.Node(1).Queues().Take(s.t.Context(), queueapi.Itself("test"), queueapi.Name{Name: "q"}.Queue(), take)
		c.ok(err)
		var origins []string
		for _, h := range jobs[0].Headers {
			if string(h.Key) == queuewire.DeadTopic {
				origins = append(origins, string(h.Value))
			}
		}
		if fmt.Sprint(origins) != "[source]" {
			s.t.Errorf("its origins are %q", origins)
		}
	})
}

func TestADelayedMessageGoesToThePartitionOfItsKey(t *testing.T) {
	simulate(t, func(s simulation) {
		c, queues, itself, q := s.at(1), s.Node(1).Queues(), queueapi.Itself("test"), queueapi.Name{Name: "q"}.Queue()
		c.ok(errOf(queues.Create(s.t.Context(), itself, queuewire.Spec{Queue: q, Partitions: 3})))
		c.declareLater(false)
		for i := range 10 {
			m := delayed("", time.Duration(i%2)*time.Second)
			m.Headers["fanfold.key"] = fmt.Sprint(i / 2)
			c.ok(c.publish("later", "k", m))
		}
		s.pass(5 * time.Second)
		c.ready(10)
		partitions := map[string]int32{}
		for range 10 {
			jobs, err := queues.Take(s.t.Context(), itself, q, queueapi.Take{Max: 1, Wait: time.Second, Visibility: time.Minute})
			c.ok(err)
			if other, seen := partitions[string(jobs[0].Key)]; seen && other != jobs[0].Partition {
				s.t.Errorf("key %s is in the partitions %d and %d", jobs[0].Key, other, jobs[0].Partition)
			}
			partitions[string(jobs[0].Key)] = jobs[0].Partition
		}
	})
}

func TestADeletedVirtualHostTakesItsDelayedMessages(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	c := newClient(t, s, 0)
	c.declareLater(false)
	c.ok(c.publish("later", "k", delayed("A", time.Hour)))
	c.ok(errOf(c.QueueDelete("q", false, false, false)))
	const topic = "v.fanfold.delayed.test0--.later"
	before := s.Queues.Definitions().Topic(topic)
	c.ok(s.Exchanges.DeleteVirtualHost(t.Context(), queueapi.Caller{}, "test0"))
	if after := s.Queues.Definitions().Topic(topic); before == nil || after != nil {
		t.Errorf("the topic was %v, and is %v", before, after)
	}
}

// The message passes a queue in the memory of another node, and two stored ones.
func TestDeathsCountOnAndOldOnesAreNoCycle(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		expiresTo := func(queue string) rabbit.Table {
			return rabbit.Table{"x-message-ttl": 500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
		}
		c.declare("first", expiresTo("second"))
		c.ok(errOf(s.at(int(s.leaderOf("first"))%3+1).QueueDeclare("second", false, false, true, false, expiresTo("third"))))
		c.declare("third", expiresTo("fourth"))
		c.declare("fourth", expiresTo("q"))
		c.declare("q", expiresTo("first"))
		deliveries := c.consume("k")
		var headers rabbit.Table
		for round := range int64(3) {
			c.ok(c.publish("", "first", rabbit.Publishing{Headers: headers}))
			headers = next(s.t, deliveries).Headers
			for i, queue := range []string{"fourth", "third", "second", "first"} {
				if death := headers["x-death"].([]any)[i].(rabbit.Table); death["queue"] != queue || death["count"] != round+1 {
					s.t.Fatalf("round %d: %v", round, headers)
				}
			}
		}
		c.ok(c.Cancel("k", false)) // now it is a cycle
		c.ok(c.publish("", "first", rabbit.Publishing{Headers: headers}))
		s.pass(5 * time.Second)
		select {
		case d := <-c.consume("again"):
			s.t.Errorf("the cycle goes on: %v", d.Headers)
		case <-time.After(5 * time.Second):
		}
	})
}

func TestAConsistentHashExchangeRoutesEachMessageByItself(t *testing.T) {
	t.Parallel()
	c := newClient(t, openNode(t, nil), 0)
	declare := func(arguments rabbit.Table) error {
		return c.channel().ExchangeDeclare("x", "x-consistent-hash", true, false, false, false, arguments)
	}
	c.fails(rabbit.PreconditionFailed, declare(rabbit.Table{"hash-property": "type"}))
	c.fails(rabbit.PreconditionFailed, declare(rabbit.Table{"hash-property": "message_id", "hash-header": "h"}))
	c.ok(declare(rabbit.Table{"hash-property": "message_id"}))
	for queue, wrong := range map[string]string{"q": "0", "other": "k"} {
		c.declare(queue, nil)
		c.fails(rabbit.PreconditionFailed, c.channel().QueueBind(queue, wrong, "x", false, nil))
		c.ok(c.QueueBind(queue, "1", "x", false, nil))
	}
	for i := range 40 {
		c.ok(c.publish("x", "", rabbit.Publishing{MessageId: fmt.Sprint(i)}))
	}
	other, err := c.passive("other")
	if err != nil || other.Messages < 10 || other.Messages > 30 {
		t.Fatalf("the other queue is %+v, %v", other, err)
	}
	c.ready(40 - other.Messages)
}
