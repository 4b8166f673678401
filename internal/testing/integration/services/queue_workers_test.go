//go:build ci || processes

package services_test

import (
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func (g *queueRig) workers() queuewire.Workers {
	g.T.Helper()
	d, err := g.service().Describe(g.T.Context(), anybody, queuewire.Describe{Queue: g.queue, Details: queuewire.Details{Counts: true, Workers: true}})
	g.Must(err)
	return *d.Workers
}

func TestACallerIsListedWhileItHoldsAJob(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a b c")
		took := time.Now().UnixMilli()
		var jobs []queueapi.Job
		for g.node = 1; g.node <= 3; g.node++ {
			jobs = append(jobs, g.takeEach("abc"[g.node-1:g.node])...)
		}
		g.node = 1
		g.Pass(register.Lately + time.Second)
		if w := g.workers().Listed; len(w) != 1 || w[0].Held != 3 || w[0].HeldSince < took || w[0].HeldSince > took+1000 {
			g.T.Fatalf("after takes at %d the workers are %#v", took, w)
		}
		g.failOver()
		g.settle(queueapi.Ack, jobs[0])
		if w := g.workers(); len(w.Listed) != 1 || w.Listed[0].Held != 2 || w.Listed[0].ID == register.Unknown {
			g.T.Fatalf("after a failover the workers are %#v", w)
		}
		g.settle(queueapi.Ack, jobs[1:]...)
		g.Pass(register.Lately)
		if w := g.workers(); w.Total+len(w.Unheard) > 0 {
			g.T.Fatalf("at the end the workers are %#v", w)
		}
	})
}

func TestASilentNodeMayHaveWorkers(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.Node(3).Kill(crashfs.DropAll, true)
		if unheard := g.workers().Unheard; !slices.Equal(unheard, []int32{3}) {
			g.T.Errorf("the unheard nodes are %v", unheard)
		}
	})
}

func TestAStallDoesNotCountAgainstALease(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a b")
		take := func() {
			_, err := g.service().Take(g.T.Context(), anybody, g.queue, queueapi.Take{Max: 1, Visibility: 2 * time.Second})
			g.Must(err)
		}
		take()
		g.service().Clock().Beat(time.Now().Add(-10 * time.Second))
		take()
		g.Pass(10 * time.Second)
		g.count(1, 0, 1, 0) // only the lease that the stall has met lasts longer
		g.Pass(3 * time.Second)
		g.count(2, 0, 0, 0)
	})
}
