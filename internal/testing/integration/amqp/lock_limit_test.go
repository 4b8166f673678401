//go:build ci

package amqp_test

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/simtest"
)

// createQueue makes the call of the command line and the Go library.
func (s simulation) createQueue(name string, spec queuewire.Spec) {
	s.t.Helper()
	spec.Queue = queuewire.Queue{Topic: name, Group: name}
	spec.Partitions = 1
	must(s.t, errOf(admin.CreateQueue(s.t.Context(), s.operator(), spec)))
	s.pass(time.Second)
}

// exportedLockLimits returns the lock limit of each exported queue, and checks that the export matches the cluster.
func (s simulation) exportedLockLimits() texts {
	s.t.Helper()
	file, _, err := apply.Export(s.t.Context(), s.operator(), false)
	must(s.t, err)
	planner := apply.To(s.operator())
	planner.Exact = true
	if plan, err := planner.Plan(s.t.Context(), file.Wanted()); err != nil || plan.Differences() > 0 {
		s.t.Errorf("the export differs from the cluster: %+v, %v", plan, err)
	}
	limits := texts{}
	for _, q := range file.Queues {
		limits[q.Name] = q.Configs[setting.MaxLocks]
	}
	return limits
}

// Celery holds each task with a countdown until it is due, and raises its prefetch count by one for it.
func TestCountdownTasksDoNotStopOtherTasks(t *testing.T) {
	const countdowns = 2500
	simulate(t, func(s simulation) {
		s.createQueue("q", queuewire.Spec{})
		c := s.at(1)
		c.declare("q", nil)
		c.send(strings.Repeat("countdown ", countdowns))
		c.ok(c.Qos(countdowns+1, 0, false))
		deliveries := c.consume("celery")
		for range countdowns {
			next(s.t, deliveries)
		}
		s.pass(time.Minute) // beyond the visibility timeout
		for range 3 {
			c.send("now")
			d := next(s.t, deliveries)
			if string(d.Body) != "now" {
				s.t.Fatalf("the consumer got %q", d.Body)
			}
			c.ok(d.Ack(false))
		}
	})
}

func TestLockLimitOfNewQueues(t *testing.T) {
	for onBroker, want := range map[string]string{"": "120000", "500": "500", "2000": "2000"} {
		t.Run("broker="+onBroker, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := simtest.Config{Seed: 1, Nodes: 3, AMQP: true}
				if onBroker != "" {
					cfg.Static = texts{"group." + setting.MaxLocks: onBroker}
				}
				s := simulation{simtest.New(cfg), t}
				t.Cleanup(func() { must(t, s.Close()) })
				must(t, s.Start())
				s.heal()

				s.createQueue("created", queuewire.Spec{})
				s.createQueue("by-worker", queuewire.Spec{Mode: queuewire.ForWorker})
				s.applies("queues: [{name: applied}]", true, "")
				for _, name := range []string{"created", "by-worker", "applied", "dlq.created"} {
					s.wantConfigs(name, texts{setting.MaxLocks: want})
				}
				if got := s.exportedLockLimits(); !maps.Equal(got, texts{"created": "", "by-worker": "", "applied": ""}) {
					t.Errorf("the export has the limits %v", got)
				}
				s.createQueue("explicit", queuewire.Spec{Configs: texts{setting.MaxLocks: "2000"}})
				s.wantConfigs("explicit", texts{setting.MaxLocks: "2000"})
			})
		})
	}
}

// A queue that an earlier release has created has no lock limit of its own.
func TestExistingQueueKeepsItsLockLimit(t *testing.T) {
	simulate(t, func(s simulation) {
		s.createQueue("q", queuewire.Spec{})
		for _, name := range []string{"q", "dlq.q"} {
			s.createQueue(name, queuewire.Spec{Mode: queuewire.OnlyChange, Unset: []string{setting.MaxLocks}})
		}
		if plan, _ := s.plan("queues: [{name: q}]", true); plan.Differences() > 0 {
			s.t.Errorf("the queue differs from its file: %+v", plan)
		}
		s.createQueue("q", queuewire.Spec{})
		s.createQueue("q", queuewire.Spec{Mode: queuewire.ForWorker})
		s.at(1).declare("q", nil)
		for _, name := range []string{"q", "dlq.q"} {
			s.wantConfigs(name, texts{setting.MaxLocks: "2000"})
		}
		if got := s.exportedLockLimits(); !maps.Equal(got, texts{"q": "2000"}) {
			s.t.Errorf("the export has the limits %v", got)
		}
	})
}
