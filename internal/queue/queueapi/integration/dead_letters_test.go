package integration_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/wait"
)

// toDeadLetters rejects a job, and goes on with the queue of the dead letters.
func (g *gateway) toDeadLetters(job string) {
	g.t.Helper()
	g.publish(job)
	g.settle(queueapi.Reject, g.takeEach(job)...)
	g.queue = queueapi.Queue{Topic: "dlq.q", Group: "dlq.q"}
}

// fail has that many deliveries of a job fail.
func (g *gateway) fail(job string, times int) {
	g.t.Helper()
	for range times {
		g.settle(queueapi.Release, g.take(queueapi.Take{Max: 1, Wait: queueapi.MaxWait}, job)...)
	}
}

func (g *gateway) described() queuewire.Described {
	g.t.Helper()
	details := queuewire.Details{Counts: true, Configs: true, ConfigNames: []string{setting.Deliveries}}
	d, err := g.service().Describe(g.t.Context(), anybody, queuewire.Describe{Queue: g.queue, Details: details})
	g.must(err)
	return d
}

func TestLookingKeepsDeadLetters(t *testing.T) {
	for _, level := range []uint16{node.QueueEntriesLevel - 1, node.QueueEntriesLevel} {
		withQueueAt(t, 1, level, queuewire.Spec{}, func(g *gateway) {
			g.toDeadLetters("a")
			g.fail("a", 7)
			g.must(g.cluster.Node(1).Stop())
			g.cluster.Node(1).MaxFeatureLevel = 0
			g.must(g.cluster.Heal())
			g.must(g.cluster.AwaitHealthy(g.t.Context()))
			wait.For(g.t.Context(), 10*time.Second) // the level rises
			g.fail("a", 7)
			g.count(1, 0, 0, 0)
			if shown := g.described().Configs[0].Value; *shown != "-1" {
				g.t.Errorf("from level %d: the limit is shown as %s", level, *shown)
			}
		})
	}
}

// The limit is the brokers' default, which other queues need not store.
func TestALimitThatWasSetForDeadLettersHoldsAndIsCounted(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		g.toDeadLetters("a")
		_, err := g.service().Create(g.t.Context(), anybody, queuewire.Spec{Queue: g.queue, Configs: map[string]string{setting.Deliveries: "5"}})
		g.must(err)
		g.fail("a", 5)
		g.count(0, 0, 0, 0)
		if v, err := queuewire.Decode(g.described().Partitions[0].View); err != nil || v.Removed.Dropped != 1 {
			g.t.Errorf("removed: %+v, %v", v.Removed, err)
		}
	})
}

func TestListCountsSharedDeadLettersForTheirOwnQueue(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "healthy"}})
		g.toDeadLetters("a")
		g.pass(time.Second)
		g.asCommand(func(c *admin.Client) {
			queues, err := admin.SummarizeQueues(g.t.Context(), c, nil)
			if err != nil || len(queues) != 2 {
				g.t.Fatalf("%d queues, %v", len(queues), err)
			}
			for _, s := range queues {
				want := map[string]int64{"q": 1}[s.Group]
				marked := slices.ContainsFunc(s.Troubles, func(t admin.Trouble) bool { return t.Label == admin.DeadJobsLabel })
				if *s.Dead != want || s.DeadShared || marked != (want > 0) {
					g.t.Errorf("group %s has %d dead jobs, and the troubles %v", s.Group, *s.Dead, s.Troubles)
				}
			}
		})
	})
}
