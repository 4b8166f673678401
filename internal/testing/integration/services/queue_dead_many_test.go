//go:build ci || processes

package services_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestADeadJobAmongManyIsNeverCalledFinished(t *testing.T) {
	t.Parallel()
	const batches, batch = 100, 100
	spec := queuewire.Spec{Partitions: 1, Configs: map[string]string{setting.MaxJobs: "1", setting.Overflow: "drop-oldest"}}
	withQueue(t, 3, spec, func(g *queueRig) {
		g.publish("a1")
		g.finishEach("a1")
		for range batches {
			g.send(slices.Repeat([]queueapi.Message{{Value: []byte("b")}}, batch)...)
		}
		g.Pass(10 * time.Second)
		const done, dead = 0, batches*batch - 1

		g.node = 1
		g.job(dead, show, queuewire.Unknown)
		g.Pass(5 * time.Second)
		g.job(dead, show, queuewire.Dead)
		g.job(1, show, queuewire.Dead)
		g.job(done, show, queuewire.Finished)

		g.node = 2 // a change waits for the index
		g.job(dead, drop, queuewire.Finished)
		g.job(dead, show, queuewire.Finished)

		g.node = 1
		g.job(dead, show, queuewire.Finished)
		g.publish("c1") // the last one that waited becomes a dead letter
		g.Pass(time.Second)
		g.job(dead+1, show, queuewire.Dead)
	})
}

// afterStates is a node that calls a function when a leader has first told the state of a job.
type afterStates struct {
	jobs.Node
	once func()
}

func (n afterStates) States(ctx context.Context, q jobs.Queue, partition int32, offsets ...int64) ([]queuewire.JobState, error) {
	defer n.once()
	return n.Node.States(ctx, q, partition, offsets...)
}

func TestAJobThatIsBeingRedrivenIsNotCalledFinished(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{Partitions: 1}, func(g *queueRig) {
		g.publish("a1")
		g.kill("a1")
		node := afterStates{g.service().Cluster(g.T.Context(), anybody), sync.OnceFunc(func() { g.redrive(false, 1, 0) })}
		job, err := jobs.Show(g.T.Context(), node, queuewire.JobName{Topic: "q"}, "q")
		if g.Must(err); job.State != queuewire.Ready {
			g.T.Errorf("the job is %s", job.State)
		}
	})
}
