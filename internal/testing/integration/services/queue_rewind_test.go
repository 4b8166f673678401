//go:build ci || processes

package services_test

import (
	"context"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// asCommand is withClient for a caller that checks the errors itself.
func (g *queueRig) asCommand(do func(*admin.Client)) {
	g.T.Helper()
	g.withClient(func(_ context.Context, c *admin.Client) error {
		do(c)
		return nil
	})
}

func (g *queueRig) rewind(r admin.Rewind, kept, skipped int64) {
	g.T.Helper()
	r.Queue = g.queue
	g.asCommand(func(c *admin.Client) {
		moved, err := r.Run(g.T.Context(), c)
		g.Must(err)
		if len(moved) != 1 || moved[0].Kept != kept || moved[0].Skipped != skipped {
			g.T.Fatalf("%+v: %+v; want %d kept and %d skipped", r, moved, kept, skipped)
		}
	})
}

// olderJobs leaves a delayed job, a finished one and one that has failed once, and returns a time after them.
func (g *queueRig) olderJobs() admin.Position {
	g.send(queueapi.Message{Value: []byte("later"), Delay: time.Hour})
	g.publish("done failed")
	jobs := g.take(queueapi.Take{Max: 2, Wait: time.Second}, "done failed")
	g.settle(queueapi.Ack, jobs[0])
	g.settle(queueapi.Release, jobs[1])
	g.Pass(time.Second)
	return admin.Position{Kind: admin.AtTime, N: time.Now().UnixMilli()}
}

func TestRewindToATimeKeepsOlderJobs(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{Configs: map[string]string{setting.DedupWindow: "3600000"}}, func(g *queueRig) {
		to := g.olderJobs()
		g.rewind(admin.Rewind{To: to}, 2, 0) // no record is that new
		g.count(1, 0, 0, 1)

		failed := g.takeEach("failed")
		g.send(queueapi.Message{Value: []byte("new"), ID: []byte("17")}, queueapi.Message{Value: []byte("duplicate"), ID: []byte("17")})
		g.settle(queueapi.Ack, g.take(queueapi.Take{Max: 2, Wait: time.Second}, "new")...)
		g.settle(queueapi.Release, failed...)
		g.rewind(admin.Rewind{To: to, DryRun: true}, 2, 0)
		g.count(1, 0, 0, 1)
		g.rewind(admin.Rewind{To: to}, 2, 0)
		g.count(2, 0, 0, 1)

		g.failOver()
		g.count(2, 0, 0, 1)
		if jobs := g.takeEach("failed new"); jobs[0].Deliveries != 3 || jobs[1].Deliveries != 1 {
			g.T.Errorf("the deliveries are %d and %d", jobs[0].Deliveries, jobs[1].Deliveries)
		}
	})
}

func TestRewindCountsWhatItSkips(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		to      admin.Position
		skipped int64
	}{
		"end":    {admin.Position{Kind: admin.AtEnd}, 3},
		"offset": {admin.Position{Kind: admin.AtOffset, N: 2}, 1},
		"last":   {admin.Position{Kind: admin.BeforeEnd, N: 1}, 2},
		"time":   {admin.Position{Kind: admin.AtTime}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
				r, now := admin.Rewind{To: c.to, DryRun: true}, g.olderJobs()
				if c.to.Kind == admin.AtTime {
					r.To, r.SkipOlder = now, true
				}
				g.publish("new")
				g.rewind(r, 0, c.skipped)
				g.count(2, 0, 0, 1)
				r.DryRun = false
				g.rewind(r, 0, c.skipped)
				g.count(3-c.skipped, 0, 0, 0)
			})
		})
	}
}
