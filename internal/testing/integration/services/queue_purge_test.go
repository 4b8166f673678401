//go:build ci || processes

package services_test

import (
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// interrupted returns a cluster that calls meanwhile between the look at the jobs and their change.
func interrupted(c jobs.Cluster, meanwhile func()) jobs.Cluster {
	return watched{c, func(method string) error {
		if method == "change" {
			meanwhile()
		}
		return nil
	}}
}

func TestPurgeCountsTheJobsThatArriveMeanwhile(t *testing.T) {
	t.Parallel()
	bothWays(t, 3, queuewire.Spec{}, func(g *queueRig, open func() jobs.Cluster) {
		g.publish("a1 b1")
		c := interrupted(open(), func() { g.publish("c1 d1 e1") })
		if purged, err := jobs.Purge(g.T.Context(), c, queuewire.Purge{Queue: g.queue}, nil); err != nil || purged.Jobs != 5 {
			g.T.Errorf("%+v, %v; want 5 jobs", purged, err)
		}
	})
}

func TestDeletionDoesNotCountTheJobsThatItMisses(t *testing.T) {
	t.Parallel()
	bothWays(t, 1, queuewire.Spec{}, func(g *queueRig, open func() jobs.Cluster) {
		ctx := g.T.Context()
		g.publish("a1 b1")
		g.kill("a1 b1")
		c := interrupted(open(), func() {
			if purged, err := steps.PurgeDead(ctx, jobs.StepsOf(open(), 0), g.queue, false); err != nil || purged.Jobs != 2 {
				g.T.Errorf("the first purge of dead letters: %+v, %v", purged, err)
			}
		})
		if purged, err := steps.PurgeDead(ctx, jobs.StepsOf(c, 0), g.queue, false); err != nil || purged.Jobs != 0 {
			g.T.Errorf("the second purge of dead letters: %+v, %v", purged, err)
		}

		g.publish("c1 d1 e1")
		c = interrupted(open(), func() { g.takeEach("c1") })
		changed, err := jobs.Change(ctx, c, jobs.Selection{Queue: g.queue}, jobs.Action{}, queuewire.JobsCursor{}, 0)
		if err != nil || changed.Done != 2 {
			g.T.Errorf("%+v, %v; want the 2 jobs that no worker has taken", changed, err)
		}
	})
}
