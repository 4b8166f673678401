//go:build ci || processes

package services_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// toDeadLetters rejects a job, and goes on with the queue of the dead letters.
func (g *queueRig) toDeadLetters(job string) {
	g.T.Helper()
	g.publish(job)
	g.settle(queueapi.Reject, g.takeEach(job)...)
	g.queue = queueapi.Queue{Topic: "dlq.q", Group: "dlq.q"}
}

// fail has that many deliveries of a job fail.
func (g *queueRig) fail(job string, times int) {
	g.T.Helper()
	for range times {
		g.settle(queueapi.Release, g.take(queueapi.Take{Max: 1, Wait: queueapi.MaxWait}, job)...)
	}
}

func (g *queueRig) described() queuewire.Described {
	g.T.Helper()
	details := queuewire.Details{Counts: true, Configs: true, ConfigNames: []string{setting.Deliveries}}
	d, err := g.service().Describe(g.T.Context(), anybody, queuewire.Describe{Queue: g.queue, Details: details})
	g.Must(err)
	return d
}

func TestLookingKeepsDeadLetters(t *testing.T) {
	t.Parallel()
	keepsAfterRestart := func(g *queueRig) {
		g.Pass(10 * time.Second) // for the backfill
		g.fail("a", 7)
		g.count(1, 0, 0, 0)
		if shown := g.described().Configs[0].Value; *shown != "-1" {
			g.T.Errorf("the limit is shown as %s", *shown)
		}
	}
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.toDeadLetters("a")
		g.fail("a", 7)
		g.Must(g.Node(1).Stop())
		g.Mend()
		keepsAfterRestart(g)
	})
	// The archive is from the same first steps, at feature level 7.
	simrig.RunFrom(t, simtest.Config{Seed: 1, Nodes: 1}, "testdata/level-7-dead-letter.tar.gz", func(r *simrig.Rig) {
		keepsAfterRestart(&queueRig{r, 1, queueapi.Queue{Topic: "dlq.q", Group: "dlq.q"}})
	})
}

// The limit is the brokers' default, which other queues need not store.
func TestALimitThatWasSetForDeadLettersHoldsAndIsCounted(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.toDeadLetters("a")
		_, err := g.service().Create(g.T.Context(), anybody, queuewire.Spec{Queue: g.queue, Configs: map[string]string{setting.Deliveries: "5"}})
		g.Must(err)
		g.fail("a", 5)
		g.count(0, 0, 0, 0)
		if v, err := queuewire.Decode(g.described().Partitions[0].View); err != nil || v.Removed.Dropped != 1 {
			g.T.Errorf("removed: %+v, %v", v.Removed, err)
		}
	})
}

func TestListCountsSharedDeadLettersForTheirOwnQueue(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "healthy"}})
		g.toDeadLetters("a")
		g.Pass(time.Second)
		g.asCommand(func(c *admin.Client) {
			states, err := admin.ListQueues(g.T.Context(), c)
			queues := jobs.Summarize(g.T.Context(), c.Cluster(), states, nil)
			if err != nil || len(queues) != 2 {
				g.T.Fatalf("%d queues, %v", len(queues), err)
			}
			for _, s := range queues {
				want := map[string]int64{"q": 1}[s.Group]
				marked := slices.ContainsFunc(s.Troubles, func(f jobs.Finding) bool { return f.Kind == jobs.DeadJobs })
				if *s.Dead != want || s.DeadShared || marked != (want > 0) {
					g.T.Errorf("group %s has %d dead jobs, and the troubles %v", s.Group, *s.Dead, s.Troubles)
				}
			}
		})
	})
}
