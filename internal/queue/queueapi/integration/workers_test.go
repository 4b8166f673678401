package integration_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

func (g *gateway) workers() queuewire.Workers {
	g.t.Helper()
	d, err := g.service().Describe(g.t.Context(), anybody, queuewire.Describe{Queue: g.queue, Details: queuewire.Details{Counts: true, Workers: true}})
	g.must(err)
	return *d.Workers
}

func TestACallerIsListedWhileItHoldsAJob(t *testing.T) {
	withQueue(t, 3, queuewire.Spec{}, func(g *gateway) {
		g.publish("a b c")
		took := time.Now().UnixMilli()
		var jobs []queueapi.Job
		for g.node = 1; g.node <= 3; g.node++ {
			jobs = append(jobs, g.takeEach("abc"[g.node-1:g.node])...)
		}
		g.node = 1
		wait.For(g.t.Context(), register.Lately+time.Second)
		if w := g.workers().Listed; len(w) != 1 || w[0].Held != 3 || w[0].HeldSince < took || w[0].HeldSince > took+1000 {
			g.t.Fatalf("after takes at %d the workers are %#v", took, w)
		}
		g.failOver()
		g.settle(queueapi.Ack, jobs[0])
		if w := g.workers(); len(w.Listed) != 1 || w.Listed[0].Held != 2 || w.Listed[0].ID == register.Unknown {
			g.t.Fatalf("after a failover the workers are %#v", w)
		}
		g.settle(queueapi.Ack, jobs[1:]...)
		wait.For(g.t.Context(), register.Lately)
		if w := g.workers(); w.Total+len(w.Unheard) > 0 {
			g.t.Fatalf("at the end the workers are %#v", w)
		}
	})
}

func TestASilentNodeMayHaveWorkers(t *testing.T) {
	withQueue(t, 3, queuewire.Spec{}, func(g *gateway) {
		g.cluster.Node(3).Kill(crashfs.DropAll, true)
		if unheard := g.workers().Unheard; !slices.Equal(unheard, []int32{3}) {
			g.t.Errorf("the unheard nodes are %v", unheard)
		}
	})
}

func TestAStallDoesNotCountAgainstALease(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		g.publish("a b")
		take := func() {
			_, err := g.service().Take(g.t.Context(), anybody, g.queue, queueapi.Take{Max: 1, Visibility: 2 * time.Second})
			g.must(err)
		}
		take()
		g.service().Clock().Beat(time.Now().Add(-10 * time.Second))
		take()
		wait.For(g.t.Context(), 10*time.Second)
		g.count(1, 0, 1, 0) // only the lease that the stall has met lasts longer
		wait.For(g.t.Context(), 3*time.Second)
		g.count(2, 0, 0, 0)
	})
}
