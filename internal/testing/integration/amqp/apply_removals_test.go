//go:build ci

package amqp_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// risks expects a risk with these words in the plan of a file, or none.
func (s simulation) risks(file, want string) {
	s.t.Helper()
	plan, _ := s.plan(file, false)
	if got := strings.Join(plan.Risks(), "; "); (got == "") != (want == "") || !strings.Contains(got, want) {
		s.t.Errorf("%.300s has the risks %.300q, want %q", file, got, want)
	}
}

// withThreeRecords applies a file that creates the topic q.
func (s simulation) withThreeRecords(file string) {
	s.applies(file, false, "")
	must(s.t, errOf(s.Node(1).Queues().Publish(s.t.Context(), queueapi.Caller{}, "q", make([]queueapi.Message, 3))))
	s.pass(2 * time.Second)
}

func TestApplyCountsIndirectRemovals(t *testing.T) {
	const (
		topic  = "topics: [{name: q}]"
		short  = "topics: [{name: q, configs: {retention.ms: 1s}}]\n"
		absent = "queues: [{name: q, absent: true}]"
	)
	for name, c := range map[string]struct{ first, second, risk string }{
		"a new queue":              {topic, "queues: [{name: q, ttl: 1s}]", "removes 3 jobs"},
		"a harmless new queue":     {topic, "queues: [{name: q, ttl: 1h}]", ""},
		"a new queue at the end":   {topic, "queues: [{name: q, ttl: 1s, from: end}]", ""},
		"skipped records":          {"topics: [{name: q, configs: {fanfold.delete.finished: true}}]", "queues: [{name: q, from: end}]", "3 records"},
		"a deletion":               {short + "queues: [{name: q}]", absent, ""},
		"a deletion and retention": {"queues: [{name: q}]", short + absent, "3 records"},
		"a neighbour":              {short + "queues: [{name: q}, {name: q, group: b, configs: {fanfold.retention.spare: false}}]", absent, "3 records"},
		"an earlier expiry":        {"queues: [{name: q, ttl: 55s}]", "queues: [{name: q, ttl: 20s}]", "up to 3 jobs"},
		"a single consumer":        {"amqp_queues: [{name: q, arguments: {x-single-active-consumer: true}}]", "topics: [{name: q, partitions: 3}]", "single active"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				s.withThreeRecords(c.first)
				s.applies(c.second, false, c.risk)
			})
		})
	}
}

func TestApplyCountsHeldJobs(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies("queues: [{name: q, max_deliveries: 1}]", false, "")
		c := s.at(1)
		c.send("a b")
		c.get("a")
		c.get("b")
		s.risks("queues: [{name: q, max_deliveries: 5, max_length: 1, overflow: drop-oldest}]", `up to 1 job of queue "q" (length limit)`)
		s.risks("queues: [{name: q, max_running_time: 1s}]", `up to 2 jobs of queue "q" (running time)`)
		s.risks("queues: [{name: q, max_running_time: 1h}]", "")
	})
}

func TestApplyCountsForAQueueThatCameAfterThePlan(t *testing.T) {
	simulate(t, func(s simulation) {
		_, carryOut := s.plan("queues: [{name: q, ttl: 1s}]", false)
		s.withThreeRecords("queues: [{name: q}]")
		if err := carryOut(); !strings.Contains(fmt.Sprint(err), "removes 3 jobs") || s.waitingIn("q") != 3 {
			t.Errorf("%d jobs are left after %v", s.waitingIn("q"), err)
		}
	})
}

func TestRemovalsFollowTheConfigsOfTheLeader(t *testing.T) {
	simulate(t, func(s simulation) {
		s.withThreeRecords("topics: [{name: q, replicas: 1}]")
		asked := s.Node(1).Queues().Definitions().Topic("q").Partitions[0].Replicas[0].Node%3 + 1
		api := s.Node(asked).Queues()
		before, err := api.Definitions().With(&cluster.AlterBrokerConfigs{Node: asked, Ops: []cluster.ConfigOp{{Name: "log.retention.ms", Value: "-1"}}})
		must(t, err)
		after, err := before.With(&cluster.AlterBrokerConfigs{Node: cluster.AllNodes, Ops: []cluster.ConfigOp{{Name: "log.retention.ms", Value: "1000"}}})
		must(t, err)
		s.removes(api.WouldRemove(s.t.Context(), queueapi.Caller{}, before, after), `3 records of topic "q" (retention)`)
	})
}

func TestApplyCountsDeadLettersThatLoseTheirRoute(t *testing.T) {
	const (
		to    = "policies: [{name: p, pattern: ^q$, definition: {message-ttl: 50000, dead-letter-exchange: %s}}]\n"
		route = "exchanges: [{name: %[1]s, type: fanout}]\namqp_queues: [{name: q}, {name: %[1]s}]\nbindings: [{source: %[1]s, queue: %[1]s}]"
		lost  = `up to 3 jobs of queue "q" (expiry)`
	)
	simulate(t, func(s simulation) {
		s.withThreeRecords(fmt.Sprintf(to+route, "x"))
		s.risks(fmt.Sprintf(to, "typo"), lost)
		s.risks("exchanges: [{name: x, absent: true}]", lost)
		s.risks("amqp_queues: [{name: x, absent: true}]", lost)
		s.risks("bindings: [{source: x, queue: x, absent: true}]", lost)
		s.risks("amqp_queues: [{name: w}]\nbindings: [{source: x, queue: x, absent: true}, {source: x, queue: w}]", "")
		s.risks(fmt.Sprintf(to+route, "new"), "")
		s.risks(fmt.Sprintf(to, `"", dead-letter-routing-key: w`), lost)
		s.risks(fmt.Sprintf(to, `"", dead-letter-routing-key: w`)+"amqp_queues: [{name: w}]", "")
	})
}

func TestApplyCountsWhatGoesWithTheLastBinding(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies(`exchanges: [{name: later, type: x-delayed-message, auto_delete: true, arguments: {x-delayed-type: fanout}}]
amqp_queues: [{name: q}]
bindings: [{source: later, queue: q}]`, false, "")
		must(t, s.at(1).publish("later", "", rabbit.Publishing{Headers: rabbit.Table{"x-delay": 3_600_000}}))
		s.pass(5 * time.Second)
		s.risks("amqp_queues: [{name: q, absent: true}]", "1 delayed message")
		s.risks("bindings: [{source: later, queue: q, absent: true}]", "1 delayed message")
	})
}

func TestApplyCountsALargeFile(t *testing.T) {
	simulate(t, func(s simulation) {
		var groups []string
		for i := range 300 {
			groups = append(groups, fmt.Sprintf("{name: g%0200d, configs: {consumer.session.timeout.ms: 50000}}", i))
		}
		s.risks("groups: ["+strings.Join(groups, ",")+"]", "")
	})
}

func TestApplyCountsJobsThatRunEarly(t *testing.T) {
	const off = "queues: [{name: q, configs: {fanfold.delivery.delays: false}}]"
	simulate(t, func(s simulation) {
		s.withThreeRecords("queues: [{name: q}]")
		s.risks(off, "")
		must(s.t, errOf(s.Node(1).Queues().Publish(s.t.Context(), queueapi.Caller{}, "q", []queueapi.Message{{Delay: time.Hour}})))
		s.applies(off, false, `so 1 job of queue "q" will run early`)
	})
}

func TestApplyCountsWhatADeletionContains(t *testing.T) {
	const (
		jobs    = "3 jobs"
		records = "3 records"
	)
	for name, c := range map[string]struct{ first, list, want string }{
		"a topic":         {"topics: [{name: q, partitions: 3}]", "topics", records},
		"a queue's topic": {"queues: [{name: q}]", "topics", "3 jobs and 3 records"},
		"an AMQP queue":   {"amqp_queues: [{name: q}]", "amqp_queues", jobs},
		"a stream":        {"amqp_queues: [{name: q, arguments: {x-queue-type: stream}}]", "amqp_queues", records},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				s.withThreeRecords(c.first)
				plan, carryOut := s.plan(c.list+": [{name: q, absent: true}]", false)
				if plan[0].Detail != "with "+c.want || plan.Risks() != nil {
					t.Errorf("the plan says %q with the risks %q, want %q and no risk", plan[0].Detail, plan.Risks(), c.want)
				}
				must(s.t, carryOut())
			})
		})
	}
}
