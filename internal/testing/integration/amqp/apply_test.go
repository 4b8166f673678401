//go:build ci

package amqp_test

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
)

import rabbit "github.com/rabbitmq/amqp091-go"

// plan returns the plan of a file, and a function that applies it.
func (s simulation) plan(file string, exact bool) (_ apply.Report, carryOut func() error) {
	s.t.Helper()
	wanted, err := declared.Read(strings.NewReader(file), nil)
	must(s.t, err)
	planner := apply.To(s.operator())
	planner.Exact = exact
	plan, err := planner.Plan(s.t.Context(), wanted)
	must(s.t, cmp.Or(err, plan.Err()))
	return plan, func() error {
		defer s.pass(5 * time.Second)
		return errOf(planner.Apply(s.t.Context(), wanted, plan))
	}
}

// applies expects one risk with these words, or none.
func (s simulation) applies(file string, exact bool, risk string) {
	s.t.Helper()
	plan, carryOut := s.plan(file, exact)
	if got := plan.Risks(); len(got) != min(len(risk), 1) || !strings.Contains(strings.Join(got, ""), risk) {
		s.t.Errorf("%s has the risks %q, want %q", file, got, risk)
	}
	must(s.t, carryOut())
	if again, _ := s.plan(file, exact); again.Differences() > 0 {
		s.t.Errorf("%s still differs: %+v", file, again)
	}
}

func TestApplyCountsWhatAFileRemoves(t *testing.T) {
	const (
		short  = "{name: short, pattern: q, definition: {message-ttl: 1000}}"
		keep   = "{name: keep, pattern: q, priority: 5, definition: {max-length: 100}}"
		limit  = "policies: [{name: few, pattern: q, definition: {max-length: 2, overflow: reject-publish}}]\n"
		drop   = "queues: [{name: q, overflow: drop-oldest}]\n"
		ofAMQP = "amqp_queues: [{name: q}]\n"
		plain  = "queues: [{name: q}]"
	)
	for name, c := range map[string]struct {
		first, second, risk string
		exact               bool
		left                int
	}{
		"a long time to live":     {first: plain, second: "queues: [{name: q, ttl: 1d}]", left: 5},
		"a short time to live":    {first: plain, second: "queues: [{name: q, ttl: 1s}]", risk: "removes 5 jobs"},
		"a policy goes":           {first: ofAMQP + "policies: [" + short + "," + keep + "]", second: "policies: [{name: keep, absent: true}]", risk: "removes 5 jobs"},
		"two policies come":       {first: ofAMQP, second: "policies: [" + short + "," + keep + "]", left: 5},
		"two policies go":         {first: ofAMQP + "policies: [" + short + "," + keep + "]", second: "policies: [{name: short, absent: true}, {name: keep, absent: true}]", left: 5},
		"a limit alone":           {first: ofAMQP, second: limit, left: 5},
		"an overflow alone":       {first: ofAMQP, second: drop, left: 5},
		"a limit and an overflow": {first: ofAMQP, second: limit + drop, risk: "removes 3 jobs", left: 2},
		"a reset": {
			first:  "amqp_queues: [{name: q, arguments: {x-max-length: 1}}]\nqueues: [{name: q, max_length: 9}]",
			second: "amqp_queues: [{name: q, arguments: {x-max-length: 1}}]", exact: true, risk: "removes 4 jobs", left: 1,
		},
		"more partitions": {first: plain, second: "topics: [{name: q, partitions: 30}]", left: 5},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				s.applies(c.first, false, "")
				client := s.at(1)
				client.send("a b c d e")
				s.pass(5 * time.Second)
				s.applies(c.second, c.exact, c.risk)
				client.has("q", c.left)
			})
		})
	}
}

func TestApplyCountsRecordsAndGuardsAStream(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies("amqp_queues: [{name: q, arguments: {x-queue-type: stream}}]", false, "")
		s.at(1).send("a b c")
		s.pass(time.Minute)
		for file, risk := range map[string]string{
			"topics: [{name: q, partitions: 3}]":               "a stream",
			"queues: [{name: q, partitions: 3}]":               "a stream",
			"topics: [{name: q, configs: {retention.ms: 1s}}]": "3 records",
		} {
			if plan, _ := s.plan(file, false); !strings.Contains(fmt.Sprint(plan.Risks()), risk) {
				t.Errorf("%s has the risks %q", file, plan.Risks())
			}
		}
	})
}

func TestApplyCountsWhatTheRetentionOfTheClusterRemoves(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies("queues: [{name: q, configs: {fanfold.retention.spare: false}}]", false, "")
		s.at(1).send("a b c")
		s.pass(time.Minute)
		s.applies("cluster: [{configs: {log.retention.ms: 1d}}]", false, "")
		s.applies("cluster: [{configs: {log.retention.ms: 1s}}]", false, "3 records")
	})
}

func TestApplyKeepsJobsThatCameAfterThePlan(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", nil)
		plan, carryOut := s.plan("queues: [{name: q, max_length: 1, overflow: drop-oldest}]", false)
		if plan.Risks() != nil {
			t.Fatalf("an empty queue has the risks %q", plan.Risks())
		}
		c.send("a b c")
		c.has("q", 3)
		c.says("removes 2 jobs", carryOut())
		c.has("q", 3)
	})
}

func TestApplyCountsPartitionsThatComeBeforeAHigherLimit(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies("queues: [{name: q, partitions: 1, max_length: 4, overflow: drop-oldest}]", false, "")
		c := s.at(1)
		c.send("a b c d")
		c.has("q", 4)
		s.applies("queues: [{name: q, partitions: 2, max_length: 8}]", false, "2 jobs")
	})
}

func TestApplyCountsTheDelayedMessagesOfAnExchange(t *testing.T) {
	simulate(t, func(s simulation) {
		s.applies("exchanges: [{name: now}, {name: later, type: x-delayed-message, arguments: {x-delayed-type: fanout}}]", false, "")
		must(t, s.at(1).publish("later", "", rabbit.Publishing{Headers: rabbit.Table{"x-delay": 3_600_000}}))
		s.pass(5 * time.Second)
		s.applies("exchanges: [{name: now, absent: true}, {name: later, absent: true}]", false, "later: it removes 1 delayed message")
	})
}

func TestTheWidthOfANumberDoublesNoBinding(t *testing.T) {
	simulate(t, func(s simulation) {
		const file = "bindings: [{source: amq.headers, queue: q, arguments: {version: 2}, absent: %t}]"
		wantBindings := func(n int) {
			t.Helper()
			if all := s.Node(1).Queues().Definitions().Prefix("amqp/b/"); len(maps.Collect(all)) != n {
				t.Errorf("want %d bindings: %v", n, maps.Collect(all))
			}
		}
		c := s.at(1)
		c.declare("q", nil)
		c.ok(c.QueueBind("q", "", "amq.headers", false, rabbit.Table{"version": int32(2)}))
		s.applies(fmt.Sprintf(file, false), false, "")
		wantBindings(1)
		s.applies(fmt.Sprintf(file, true), false, "")
		wantBindings(0)
		s.applies(fmt.Sprintf(file, false), false, "")
		c.ok(c.QueueBind("q", "", "amq.headers", false, rabbit.Table{"version": int16(2)}))
		c.ok(c.QueueBind("q", "", "amq.headers", false, rabbit.Table{"version": "2"}))
		wantBindings(2)
		c.ok(c.QueueUnbind("q", "", "amq.headers", rabbit.Table{"version": int32(2)}))
		wantBindings(1)
	})
}
