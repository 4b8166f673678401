//go:build ci

package amqp_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// settingsOf returns a change of a queue. The pairs are names and values of configs.
func settingsOf(name string, dryRun bool, pairs ...string) queuewire.Spec {
	spec := queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}, DryRun: dryRun, Configs: map[string]string{}}
	for i := 0; i < len(pairs); i += 2 {
		spec.Configs[pairs[i]] = pairs[i+1]
	}
	return spec
}

func (s simulation) removedBy(node int32, spec queuewire.Spec) *queuewire.Removals {
	s.t.Helper()
	made, err := s.Node(node).Queues().Create(s.t.Context(), queueapi.Caller{}, spec)
	must(s.t, err)
	return made.Removes
}

func (s simulation) removedByPolicies(dryRun bool, changes ...amqp.PolicyChange) *queuewire.Removals {
	s.t.Helper()
	done, err := s.Node(2).Exchanges().ChangePolicies(s.t.Context(), queueapi.Caller{}, changes, dryRun)
	must(s.t, err)
	return done.Removes
}

func (s simulation) removes(got *queuewire.Removals, want string) {
	s.t.Helper()
	if got.String() != want {
		s.t.Errorf("it removes %s; want %s", got, want)
	}
}

func (s simulation) waitingIn(name string) int64 {
	s.t.Helper()
	n, err := s.Node(1).Queues().Count(s.t.Context(), queueapi.Caller{}, queueapi.Queue{Topic: name, Group: name})
	must(s.t, err)
	return n.Ready + n.Delayed + n.Blocked
}

// randomRules has no time that ends between two seconds and an hour, so that the clock decides nothing.
func randomRules(rng *rand.Rand) (pairs []string) {
	for _, values := range [][]string{
		{setting.TTL, "0", "500", "3600000"}, {setting.TTLHeaders, "true", "false"}, {setting.OnExpiry, "drop"},
		{setting.MaxJobs, "-1", "6", "15"}, {setting.MaxBytes, "-1", "300"}, {setting.Overflow, "drop-oldest"},
		{setting.DedupWindow, "0", "3600000", "7200000"}, {setting.DedupScope, "key"}, {setting.Order, "key"}, {setting.Delays, "false", "true"},
	} {
		if rng.IntN(5) < 2 {
			pairs = append(pairs, values[0], values[1+rng.IntN(len(values)-1)])
		}
	}
	return pairs
}

func (s simulation) publishRandom(rng *rand.Rand, name string, partitions int32) {
	jobs := make([]queueapi.Message, 30)
	for i := range jobs {
		jobs[i] = queueapi.Message{
			Key: fmt.Append(nil, rng.IntN(3)), Value: make([]byte, rng.IntN(50)), ID: fmt.Append(nil, rng.IntN(40)), Partition: new(rng.Int32N(partitions)),
			TTL: []*time.Duration{nil, new(time.Second), new(time.Hour)}[rng.IntN(3)], Delay: time.Duration(rng.IntN(4)/3) * time.Hour,
		}
	}
	must(s.t, errOf(s.Node(1).Queues().Publish(s.t.Context(), queueapi.Caller{}, name, jobs)))
}

func TestCountedRemovalsAreTheRealOnes(t *testing.T) {
	rng, queues := rand.New(rand.NewPCG(longtest.Seed(t), 0)), longtest.Size(t, 6, 20, 80)
	simulate(t, func(s simulation) {
		for i := range queues {
			s.compareRemovals(rng, fmt.Sprint("q", i))
		}
	})
}

func (s simulation) compareRemovals(rng *rand.Rand, name string) {
	first := settingsOf(name, false)
	first.Partitions = 1 + rng.Int32N(3)
	s.removedBy(1, first)
	s.publishRandom(rng, name, first.Partitions)
	s.pass(2 * time.Second)
	var history [][]string
	for node := range int32(3) {
		jobs, dead, rules := s.waitingIn(name), s.waitingIn("dlq."+name), randomRules(rng)
		history = append(history, rules)
		dry := s.removedBy(node+1, settingsOf(name, true, rules...))
		told := s.removedBy(1, settingsOf(name, false, rules...))
		s.pass(2 * time.Second)
		gone, died, r := jobs-s.waitingIn(name), s.waitingIn("dlq."+name)-dead, cmp.Or(told, &queuewire.Removals{})
		if r.Unknown || gone > r.Jobs || r.Jobs > jobs || !r.UpTo && (gone != r.Jobs || died != r.DeadLetters || dry.String() != told.String()) {
			s.t.Errorf("%d partitions, %v: %d of %d jobs are gone, %d dead; it said %s, and its dry run %s", first.Partitions, history, gone, jobs, died, told, dry)
		}
	}
}

func TestPoliciesSayWhatTheyRemove(t *testing.T) {
	simulate(t, func(s simulation) {
		keep, short := policy("keep", "^q", 5, amqp.Table{"max-length": int64(100)}), policy("short", "^q", 0, amqp.Table{"message-ttl": int64(1000)})
		s.set(keep)
		s.set(short)
		c := s.at(1)
		c.declare("q", nil)
		c.send("A B C")
		s.pass(2 * time.Second)
		s.manage(s.Node(1).Local(), "DELETE", "policies/%2F/keep?dry_run=true", "", `"jobs":3,"dead_letters":0,"records":0,"up_to":false`)
		s.removes(s.removedByPolicies(false, amqp.PolicyChange{Policy: keep, Delete: true}, amqp.PolicyChange{Policy: short, Delete: true}), "nothing")
		c.ready(3)
		unused := amqp.PolicyChange{Policy: policy("p", "^q", 0, amqp.Table{"expires": int64(5000)})}
		s.removes(s.removedByPolicies(true, unused), `up to 3 jobs of queue "q" (deletion of an unused queue)`)

		c.ok(errOf(c.QueueDeclare("own", false, false, true, false, nil)))
		c.ok(c.publish("", "own", rabbit.Publishing{}))
		c.has("own", 1) // the publish has no confirm
		none := amqp.PolicyChange{Policy: policy("p", "", 0, amqp.Table{"max-length": int64(0)})}
		s.removes(s.removedByPolicies(false, none), `4 jobs: 3 jobs of queue "q" (length limit), 1 job of queue "own" (length limit)`)
		c.ready(0)
	})
}

// Another call has stored its policy, and has not applied it to the queue yet.
func TestPolicyCountsOnlyItsOwnRemovals(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", nil)
		c.send("A B C")
		s.pass(5 * time.Second)
		pending := policy("pending", "^q", 0, amqp.Table{"max-length": int64(2)})
		stored := queueapi.Change{Key: route.PolicyKey(&pending), Value: route.PolicyValue(&pending)}
		must(s.t, errOf(s.Node(2).Queues().Define(s.t.Context(), queueapi.Caller{}, nil, stored)))

		unrelated := amqp.PolicyChange{Policy: policy("p", "^other", 0, amqp.Table{"max-length": int64(0)})}
		s.removes(s.removedByPolicies(true, unrelated), "nothing")
		stricter := amqp.PolicyChange{Policy: policy("p", "^q", 1, amqp.Table{"max-length": int64(0)})}
		s.removes(s.removedByPolicies(false, stricter), `2 jobs of queue "q" (length limit)`)
		c.ready(0)
	})
}

func TestRemovalsOfJobsThatWorkersHad(t *testing.T) {
	simulate(t, func(s simulation) {
		s.removedBy(1, settingsOf("q", false, setting.Backoff, "0"))
		c := s.at(1)
		c.send("A")
		c.ok(c.get("A").Reject(true))
		s.pass(2 * time.Second)
		s.removes(s.removedBy(2, settingsOf("q", true, setting.Deliveries, "1")), "nothing") // it gets one more
		taken := c.get("A")
		s.removes(s.removedBy(2, settingsOf("q", true, setting.TTL, "1000")), `up to 1 job of queue "q" (expiry)`)
		c.ok(taken.Reject(true))
		s.pass(time.Second)
		s.removes(s.removedBy(2, settingsOf("q", false, setting.Deliveries, "2", setting.LimitAt, "take")), `1 job of queue "q" (delivery limit; 1 to dead letters)`)
		without := settingsOf("q", true)
		without.NoDeadLetters = true
		s.removes(s.removedBy(2, without), `1 job of queue "q" (delivery limit)`)
	})
}

func TestRemovalsOfRecords(t *testing.T) {
	simulate(t, func(s simulation) {
		spec := settingsOf("q", false, setting.MaxJobs, "4", setting.Overflow, "drop-oldest")
		spec.Partitions = 1
		s.removedBy(1, spec)
		c, api := s.at(1), s.Node(2).Queues()
		c.send("A B C D")
		c.ok(c.get("A").Ack(false))
		s.pass(2 * time.Second)
		preview := func(p queuewire.Preview) *queuewire.Removals {
			r, err := api.Preview(s.t.Context(), queueapi.Caller{}, p)
			must(s.t, err)
			return r
		}
		s.removes(preview(queuewire.Preview{Topic: "q", Partitions: 2}), `1 job of queue "q" (length limit; 1 to dead letters)`)
		for _, row := range [][3]string{
			{"retention.ms", "3600000", "nothing"},
			{"retention.ms", "30000", `up to 1 record of topic "q" (retention)`},
			{"retention.bytes", "0", `1 record of topic "q" (retention)`},
			{"cleanup.policy", "compact", `up to 1 record of topic "q" (compaction)`},
			{setting.DeleteFinished, "true", `up to 1 record of topic "q" (deletion of finished records)`},
		} {
			s.removes(preview(queuewire.Preview{Topic: "q", TopicConfigs: map[string]*string{row[0]: &row[1]}}), row[2])
		}
		now := api.Definitions()
		short, err := now.With(&cluster.AlterBrokerConfigs{Node: cluster.AllNodes, Ops: []cluster.ConfigOp{{Name: "log.retention.ms", Value: "1000"}}})
		must(s.t, err)
		s.removes(api.WouldRemove(s.t.Context(), queueapi.Caller{}, now, short), `1 record of topic "q" (retention)`)
		unkept, err := api.WithQueue(s.t.Context(), queueapi.Caller{}, short, settingsOf("q", true, setting.Spare, "false"))
		must(s.t, err)
		s.removes(api.WouldRemove(s.t.Context(), queueapi.Caller{}, short, unkept), `3 records of topic "q" (retention)`)

		c.send("E")
		c.ready(4)
		for _, r := range []queuewire.Rewinding{{Queue: spec.Queue, Anew: map[int32]int64{0: 0}}, {Queue: spec.Queue, Replayed: map[int32]int64{0: 0}}} {
			s.removes(preview(queuewire.Preview{Rewind: &r}), `1 job of queue "q" (length limit; 1 to dead letters)`)
		}
	})
}

func TestSilentLeaderMakesRemovalsUnknown(t *testing.T) {
	simulate(t, func(s simulation) {
		spec := settingsOf("q", false, setting.TTL, "3600000")
		spec.Partitions = 3
		spec.Replicas = 1
		s.removedBy(1, spec)
		s.cutOff(3)
		s.pass(20 * time.Second)
		began := time.Now()
		s.removes(s.removedBy(1, settingsOf("q", true, setting.TTL, "3600000", setting.Paused, "true")), "nothing")
		if took := time.Since(began); took > time.Second {
			t.Errorf("a change of no rule has waited for %s", took)
		}
		s.removes(s.removedBy(1, settingsOf("q", true, setting.TTL, "7200000")), "nothing")
		s.removes(s.removedBy(1, settingsOf("q", false, setting.TTL, "1000")), `an unknown number of jobs of queue "q" (expiry; a node is not responding)`)
	})
}
