//go:build ci || processes

package services_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestRedriveStopsWhereAQueueWouldDropJobs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit, value string
		copies       bool
	}{
		"jobs":   {limit: setting.MaxJobs, value: "3"},
		"bytes":  {limit: setting.MaxBytes, value: "6"},
		"copies": {limit: setting.MaxJobs, value: "3", copies: true},
	} {
		t.Run(name, func(t *testing.T) {
			spec := queuewire.Spec{Partitions: 1, Configs: map[string]string{c.limit: c.value, setting.Overflow: "drop-oldest"}}
			withQueue(t, 3, spec, func(g *queueRig) {
				g.publish("a1 a2 a3")
				g.kill("a1 a2 a3")
				if c.copies {
					g.deleteBelow(0, 3)
				}
				g.publish("b1 b2")
				for _, dryRun := range []bool{true, false} {
					redrive := jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 100}, DryRun: dryRun}
					result, err := g.Node(g.node).Queues().Redrive(g.T.Context(), anybody, redrive)
					wantError(g.T, err, "is full")
					if result.Jobs != 1 || result.Complete {
						g.T.Fatalf("dry run %t: %+v", dryRun, result)
					}
				}
				for _, call := range []queuewire.JobCall{retry, edit("c2")} {
					_, err := g.tryJob(1, call)
					wantError(g.T, err, "is full")
				}
				g.Pass(time.Second)
				g.wantDead("a2 a3")
				g.count(3, 0, 0, 0)

				for range 3 {
					taken, err := g.service().Take(g.T.Context(), anybody, g.queue, queueapi.Take{Max: 1, Wait: time.Second})
					g.Must(err)
					g.settle(queueapi.Ack, taken...)
				}
				g.redrive(false, 2, 0)
				g.wantDead("")
			})
		})
	}
}

func TestADeadLetterWithoutRoomHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{Partitions: 2}, func(g *queueRig) {
		for _, job := range []struct {
			partition int32
			value     string
		}{{0, "a1"}, {1, "b1-large"}, {1, "b2"}} {
			g.send(queueapi.Message{Value: []byte(job.value), Partition: &job.partition})
			g.kill(job.value)
		}
		g.create(queuewire.Spec{Queue: g.queue, Configs: map[string]string{setting.MaxBytes: "8", setting.Overflow: "drop-oldest"}})
		g.send(queueapi.Message{Value: []byte("full"), Partition: new(int32)})
		result, err := g.service().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 100}})
		wantError(g.T, err, "redriven: 1 job, and then: the queue is full")
		if result.Complete {
			g.T.Errorf("%+v", result)
		}
		g.wantDead("a1 b1-large")
		g.count(2, 0, 0, 0)
	})
}

// Another redrive may take the room that one has counted, and the copy of a job also reaches the other queues of its topic.
func TestALeaderLetsNoRedrivePushAJobOut(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{Partitions: 1}, func(g *queueRig) {
		limit := map[string]string{setting.MaxJobs: "1", setting.Overflow: "drop-oldest"}
		g.publish("a1")
		g.kill("a1")
		g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "other"}, Configs: limit})
		g.publish("b1")
		g.Pass(time.Second)
		corrected := edit("a2")
		corrected.Republish = true
		_, err := g.tryJob(0, corrected)
		wantError(g.T, err, "is full")

		g.create(queuewire.Spec{Queue: g.queue, Configs: limit})
		g.Pass(time.Second)
		heldBack := func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, time.Minute) }
		err = jobs.ChangeSpans(g.T.Context(), g.service().Cluster(g.T.Context(), anybody), g.queue, []jobs.Span{{}}, heldBack)
		wantError(g.T, err, queuewire.NoRoomText)
		g.wantDead("a1")
		g.finishEach("b1")
	})
}
