//go:build ci || processes

package services_test

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func (g *queueRig) tryJob(offset int64, call queuewire.JobCall) (*queuewire.Job, error) {
	call.Name, call.Group = queuewire.JobName{Topic: g.queue.Topic, Offset: offset}, g.queue.Group
	return g.Node(g.node).Queues().Job(g.T.Context(), anybody, call)
}

// job checks that a call leaves a job of partition 0 in a state.
func (g *queueRig) job(offset int64, call queuewire.JobCall, want queuewire.State) *queuewire.Job {
	g.T.Helper()
	job, err := g.tryJob(offset, call)
	g.Must(err)
	if job.State != want {
		g.T.Fatalf("after %+v the job is %+v; want it %s", call, job, want)
	}
	return job
}

var (
	show  = queuewire.JobCall{}
	retry = queuewire.JobCall{Action: queuewire.RetryJob}
	drop  = queuewire.JobCall{Action: queuewire.DeleteJob}
)

func edit(value string) queuewire.JobCall {
	return queuewire.JobCall{Action: queuewire.RetryJob, Edit: &queuewire.JobEdit{Value: []byte(value)}}
}

func TestJobsWhoseRecordsAreGone(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1 a2 a3 a4")
		g.kill("a1 a2 a3")
		g.finishEach("a4")
		g.deleteBelow(0, 4)
		if job := g.job(0, show, queuewire.Dead); string(job.Record.Value) != "a1" {
			g.T.Errorf("its record is %+v", job.Record)
		}
		g.job(3, show, queuewire.Finished)
		g.job(0, retry, queuewire.Ready)
		g.job(1, edit("b2"), queuewire.Ready)
		g.job(2, drop, queuewire.Finished)
		g.wantDead("")
		g.takeEach("a1 b2")
		g.count(0, 0, 2, 0)
	})
}

func TestRetryOfALargeJobWhoseRecordIsGone(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		value := bytes.Repeat([]byte("x"), 1_040_000) // more than a producer's usual batch
		g.send(queueapi.Message{Value: value})
		g.kill("xxxxxxxxxx")
		g.deleteBelow(0, 1)
		g.job(0, retry, queuewire.Ready)
		g.count(1, 0, 0, 0)
	})
}

func TestEditBeginsWithTheRecordIfTheDeadLetterHasNoCopy(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{Configs: map[string]string{"errors.deadletterqueue.copy.record.enable": "false"}}, func(g *queueRig) {
		g.publish("a1")
		g.kill("a1")
		name := g.job(0, edit("fixed"), queuewire.Ready).Name
		if r := g.job(name.Offset, show, queuewire.Ready).Record; string(r.Key)+" "+string(r.Value) != "a fixed" {
			g.T.Errorf("the copy is %+v", r)
		}
	})
}

func TestEditKeepsThePlaceInTheOrderOfItsKey(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{Configs: map[string]string{setting.Order: "key"}}, func(g *queueRig) {
		g.publish("a1 a2 a3")
		g.kill("a1 a2")
		g.job(0, retry, queuewire.Ready)
		g.job(1, edit("fixed"), queuewire.Blocked)
		g.failOver()
		g.finishEach("a1 fixed a3")
	})
}

func TestRedrivesAtOnceBringEachJobBackOnce(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		const names = "a1 b1 c1 d1 e1"
		g.publish(names)
		g.kill(names)
		g.deleteBelow(0, 5)
		var all sync.WaitGroup
		for node := range int32(3) {
			all.Go(func() {
				if _, err := g.Node(node+1).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 100}}); err != nil {
					g.T.Error(err)
				}
			})
		}
		all.Wait()
		g.wantDead("")
		g.count(5, 0, 0, 0)
	})
}

func TestSlowRedriveLeavesOutWhatOthersHaveChanged(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1 b1 c1 d1")
		g.kill("a1 b1 c1 d1")
		var redrive sync.WaitGroup
		redrive.Go(func() {
			r, err := g.Node(2).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 100, Rate: 0.25}})
			if err != nil || r.Jobs != 1 {
				g.T.Errorf("%+v, %v", r, err)
			}
		})
		g.Pass(time.Second)
		g.job(1, drop, queuewire.Finished)
		g.job(2, edit("fixed"), queuewire.Ready)
		g.job(3, retry, queuewire.Ready)
		for _, job := range g.takeEach("a1 d1 fixed") {
			g.settle(queueapi.Ack, job)
		}
		redrive.Wait()
		g.count(0, 0, 0, 0)
	})
}

func TestRedriveDoesNotRepeatTheDelayOfAJob(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.send(queueapi.Message{Value: []byte("a1"), Delay: time.Hour})
		g.job(0, queuewire.JobCall{Action: queuewire.RunJob}, queuewire.Ready)
		g.kill("a1")
		g.redrive(false, 1, 0)
		g.finishEach("a1")
	})
}

func TestRewindToATimeKeepsWhenAJobIsDue(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		before := admin.Position{Kind: admin.AtTime, N: time.Now().UnixMilli()}
		g.publish("a1 b1")
		g.job(0, queuewire.JobCall{Action: queuewire.RescheduleJob, DelayMillis: new(time.Hour.Milliseconds())}, queuewire.Delayed)
		g.settle(queueapi.Ack, g.takeEach("b1")...)
		g.rewind(admin.Rewind{To: before}, 0, 0)
		g.count(1, 0, 0, 1)
	})
}

func TestTimesAtWhichAJobCannotRun(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{TopicConfigs: map[string]string{"retention.ms": "3600000"}, Configs: map[string]string{"fanfold.retention.spare": "false"}}, func(g *queueRig) {
		g.publish("a1")
		for want, at := range map[string]time.Duration{"in the past": -time.Hour, "retention": 2 * time.Hour} {
			_, err := g.tryJob(0, queuewire.JobCall{Action: queuewire.RescheduleJob, AtMillis: new(time.Now().Add(at).UnixMilli())})
			if err == nil || !strings.Contains(err.Error(), want) {
				g.T.Errorf("for %s from now: %v", at, err)
			}
		}
		g.count(1, 0, 0, 0)
	})
}

func TestRedriveFromAFormerDeadLetterTopic(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1")
		g.kill("a1")
		g.create(queuewire.Spec{Queue: g.queue, Configs: map[string]string{setting.DeadLetters: "dlq.other"}})
		g.wantDead("")
		_, err := g.Node(g.node).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 1}, From: "dlq.q"})
		g.Must(err)
		g.finishEach("a1")
	})
}
