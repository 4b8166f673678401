//go:build ci

package amqp_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func policy(name, pattern string, priority int64, definition amqp.Table) amqp.Policy {
	return amqp.Policy{VirtualHost: "/", Name: name, Pattern: pattern, ApplyTo: "all", Priority: priority, Definition: definition}
}

var keepDeadLetters = policy("keep", "^q", 0, amqp.Table{"dead-letter-exchange": "", "dead-letter-routing-key": "dead"})

// set sets a policy at node 3, and gives the exclusive queues of the others time to follow.
func (s simulation) set(p amqp.Policy) {
	s.t.Helper()
	must(s.t, errOf(s.Node(3).Exchanges().SetPolicy(s.t.Context(), queueapi.Caller{}, p, false)))
	s.pass(time.Second)
}

func (s simulation) unset(name string) {
	s.t.Helper()
	must(s.t, s.Node(3).Exchanges().DeletePolicy(s.t.Context(), queueapi.Caller{}, amqp.Policy{VirtualHost: "/", Name: name}))
	s.pass(time.Second)
}

func TestPoliciesReachLaterAndPresentQueues(t *testing.T) {
	simulate(t, func(s simulation) {
		s.set(keepDeadLetters)
		inBothKinds(nil, func(c *client) {
			c.send("A B C D")
			c.ok(c.get("A").Reject(false))
			c.dies("A", "rejected")

			s.set(policy("short", "^q$", 1, amqp.Table{"max-length": int64(2)})) // it hides the other one
			c.ready(2)
			c.has("dead", 0)

			s.unset("short")
			c.send("E F")
			c.ready(4)
			c.ok(c.get("C").Reject(false))
			c.dies("C", "rejected")
		})(s.at(1))
	})
}

// Commands are counted, and not time: a janitor that joins in proposes the same steps again, in vain.
func TestOnlyOneCallPassesAPolicyOn(t *testing.T) {
	longtest.FromCI(t, "it makes 130 queues on three nodes")
	simulate(t, func(s simulation) {
		const queues = 130 // two steps
		c := s.at(1)
		for i := range queues {
			c.declare(fmt.Sprint("q", i), nil)
		}
		s.pass(time.Second)
		entriesFor := func(pattern string) uint64 {
			before := s.Node(3).Local().Image().Index()
			s.set(policy("p", pattern, 0, amqp.Table{"message-ttl": int64(60_000)}))
			s.pass(3 * time.Second)
			return s.Node(3).Local().Image().Index() - before
		}
		if alone, all := entriesFor("^none"), entriesFor("^q"); all > alone+4 {
			s.t.Errorf("the metadata's log has got %d entries, and %d without queues; want a barrier and a command for each step", all, alone)
		}
		for i := range queues {
			if ttl := s.Node(2).Queues().Definitions().Named(queueapi.Name{Name: fmt.Sprint("q", i)}).Configs[setting.TTL]; ttl != "60000" {
				s.t.Fatalf("q%d has the time to live %q", i, ttl)
			}
		}
	})
}

// Its node has died after it stored the policy, while programs declare queues at all nodes.
func TestJanitorsFinishAPolicy(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("dead", nil)
		c.fill("A")
		var wg sync.WaitGroup
		for i := range 6 {
			other := s.at(i%3 + 1)
			wg.Go(func() { other.declare(fmt.Sprint("q", i), nil) })
		}
		stored := queueapi.Change{Key: route.PolicyKey(&keepDeadLetters), Value: route.PolicyValue(&keepDeadLetters)}
		must(s.t, errOf(s.Node(3).Queues().Define(s.t.Context(), queueapi.Caller{}, nil, stored)))
		wg.Wait()
		s.cutOff(3)
		s.pass(20 * time.Second)
		for i := range 6 {
			if target := s.Node(2).Queues().Definitions().Named(queueapi.Name{Name: fmt.Sprint("q", i)}).DeadLetterTarget(); target != "dead" {
				s.t.Errorf("the dead letters of q%d go to %q", i, target)
			}
		}
		c.ok(c.get("A").Reject(false))
		c.dies("A", "rejected")
	})
}

func TestNoDeadLetterIsLostWhileItsPolicyChanges(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		for _, name := range []string{"q", "dead0", "dead1"} {
			c.declare(name, nil)
		}
		change := func(i int) {
			p := policy("p", "^q$", 0, amqp.Table{"message-ttl": int64(5), "dead-letter-exchange": "", "dead-letter-routing-key": fmt.Sprint("dead", i%2)})
			must(s.t, errOf(s.Node(3).Exchanges().SetPolicy(s.t.Context(), queueapi.Caller{}, p, false)))
		}
		const rounds = 20
		for i := range rounds {
			c.send("A B C")
			change(i)
		}
		s.pass(20 * time.Second)
		first, err := c.passive("dead0")
		c.ok(err)
		c.has("dead1", 3*rounds-first.Messages)
	})
}

func TestPolicyChangesTheTimeForAMessageThatIsOut(t *testing.T) {
	simulate(t, func(s simulation) {
		allow := func(ms int64) { s.set(policy("p", "q", 0, amqp.Table{"consumer-timeout": ms})) }
		allow(5000)
		c := s.at(1)
		c.fill("A")
		next(s.t, c.consume("worker"))
		allow(86_400_000)
		s.pass(15 * time.Second)
		c.ready(0)
		c.closes(406, func() error {
			allow(5000)
			return nil
		})
	})
}

func TestExpiryOfAPolicyCountsFromTheLastConsumer(t *testing.T) {
	simulate(t, func(s simulation) {
		inBothKinds(nil, func(c *client) {
			c.consume("worker")
			s.set(policy("p", "^q$", 0, amqp.Table{"expires": int64(10_000)}))
			s.pass(17 * time.Second)
			c.ok(c.Cancel("worker", false))
			s.pass(8 * time.Second)
			c.ready(0)
			s.pass(15 * time.Second)
			c.fails(404, errOf(c.channel().passive("q")))
			s.unset("p")
		})(s.at(1))
	})
}

func TestPolicyGivesAnAlternateExchange(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", nil)
		c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
		s.set(policy("p", `^(?!amq\.topic)`, 0, amqp.Table{"alternate-exchange": "amq.fanout"}))
		c.ok(c.ExchangeDeclare("later", "direct", true, false, false, false, nil))
		c.ok(c.ExchangeDeclare("own", "direct", true, false, false, false, rabbit.Table{"alternate-exchange": "missing"}))
		for _, x := range []string{"own", "amq.topic", "later", "amq.direct"} {
			c.ok(c.publish(x, "nowhere", rabbit.Publishing{Body: []byte(x)}))
		}
		c.get("later")
		c.get("amq.direct")
		s.unset("p")
		c.ok(c.publish("later", "nowhere", rabbit.Publishing{}))
		c.ready(0)
	})
}

func TestPoliciesLeaveOtherProtocolsQueuesAlone(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	queueCreate(t, s, "q", "q", nil)
	c.declare("q", rabbit.Table{"x-consumer-timeout": 60_000}) // this gives it a definition
	must(t, errOf(s.Exchanges.SetPolicy(t.Context(), queueapi.Caller{}, policy("p", ".*", 0, amqp.Table{"max-length": int64(0)}), false)))
	c.send("A")
	c.ready(1)
}

func TestPoliciesSetTheRetentionOfStreams(t *testing.T) {
	simulate(t, func(s simulation) {
		keeps := func(topic, want string) {
			s.t.Helper()
			configs := s.Node(2).Queues().Definitions().Topic(topic).Configs
			if got := configs["retention.ms"] + " " + configs["retention.bytes"]; got != want {
				s.t.Errorf("%s keeps %s, want %s", topic, got, want)
			}
		}
		c := s.at(1)
		c.declare("present", rabbit.Table{"x-queue-type": "stream", "x-max-age": "1D"})
		s.set(policy("p", "", 0, amqp.Table{"max-age": "2h", "max-length-bytes": int64(5000), "message-ttl": int64(1)}))
		c.declare("later", rabbit.Table{"x-queue-type": "stream", "x-max-age": "60s"})
		keeps("present", "7200000 5000")
		keeps("later", "60000 5000")
		s.unset("p")
		keeps("present", "86400000 -1")
		c.says("max-age", errOf(s.Node(3).Exchanges().SetPolicy(s.t.Context(), queueapi.Caller{}, policy("p", "", 0, amqp.Table{"max-age": "soon"}), false)))
	})
}

func TestAStoredPatternAboveTheLimitGoesOnWorking(t *testing.T) {
	simulate(t, func(s simulation) {
		old := policy("old", "^q$|(?:"+strings.Repeat("ab", 15)+"){1000}", 0, amqp.Table{"max-length": int64(3)})
		if err := errOf(s.Node(3).Exchanges().SetPolicy(s.t.Context(), queueapi.Caller{}, old, false)); err == nil || !strings.Contains(err.Error(), "too large") {
			s.t.Fatalf("a new policy with this pattern: %v", err)
		}
		stored := queueapi.Change{Key: route.PolicyKey(&old), Value: route.PolicyValue(&old)}
		must(s.t, errOf(s.Node(3).Queues().Define(s.t.Context(), queueapi.Caller{}, nil, stored)))
		s.pass(time.Second)
		c := s.at(1)
		c.fill("A B C D")
		c.ready(3)
		old.Definition = amqp.Table{"max-length": int64(2)}
		s.set(old)
		c.ready(2)
	})
}
