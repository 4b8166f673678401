//go:build ci

package scaling

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// wantHealth checks the queue's status in the list of every node, and the sources of the warnings in the metrics.
func (l *loop) wantHealth(status string, sources ...string) {
	l.t.Helper()
	var got []string
	for node := int32(1); int(node) <= l.nodes; node++ {
		states, _, err := l.Node(node).Queues().States(l.ctx, queueapi.Itself("test"), queueapi.Queue{}, queuewire.MaxPage)
		l.must(err)
		s := &states[slices.IndexFunc(states, func(s jobs.QueueState) bool { return s.Topic == queue })]
		if s.Status() != status {
			l.t.Errorf("node %d lists the status %q, want %q", node, s.Status(), status)
		}
		got = append(got, l.warningSources(node)...)
	}
	if !slices.Equal(got, sources) {
		l.t.Errorf("the warnings are %q, want %q", got, sources)
	}
}

func (l *loop) warningSources(node int32) (sources []string) {
	families, err := l.Node(node).Metrics().Gather()
	l.must(err)
	for _, f := range families {
		if f.GetName() != "fanfold_group_warning" {
			continue
		}
		for _, m := range f.Metric {
			sources = append(sources, m.Label[1].GetValue()) // the labels are group, source and topic
		}
	}
	return sources
}

func (l *loop) takeOne(node int32, header ...string) (receipt string) {
	var a httpwire.Answer
	_, err := l.api.Call(l.ctx, node, http.MethodPost, "/v1/queues/"+queue+"/take?max=1&wait=5s", nil, &a, header...)
	l.must(err)
	return a.Messages[0].Receipt
}

// runJobs publishes jobs, and ends an attempt of each with ack, nack or reject.
func (l *loop) runJobs(n int, verb string) {
	l.publish(n)
	l.endAttempts(n, verb)
}

func (l *loop) endAttempts(n int, verb string) {
	for range n {
		l.call(http.MethodPost, "/v1/queues/"+queue+"/"+verb, fmt.Sprintf(`{"receipts":[%q]}`, l.takeOne(1)))
	}
}

func TestHealthOfAFailingQueue(t *testing.T) {
	simulate(t, setup{metrics: true, settings: `,"backoff":"1h","max_backoff":"1h"`}, func(l *loop) {
		l.runJobs(60, "ack")
		l.runJobs(5, "nack")
		l.advance(2 * time.Minute)
		l.wantHealth("retrying")
		if a := l.advice(); a.State != advice.OK || !strings.Contains(a.Text, "5 records are waiting for a retry") {
			l.t.Errorf("with a few retries: %+v", a)
		}
		l.runJobs(45, "nack")
		l.advance(15 * time.Minute)
		l.wantHealth("failing", finding.Failing)
		if a := l.advice(); a.State != advice.Poison || !strings.Contains(a.Text, "50 records are waiting for a retry") {
			l.t.Errorf("long after the last failure: %+v", a)
		}
		for range 4 {
			l.runJobs(100, "ack")
		}
		l.advance(15 * time.Second)
		l.wantHealth("retrying")
	})
}

func TestHealthOverSeveralLeadersAndRestarts(t *testing.T) {
	simulate(t, setup{nodes: 3, partitions: 6, metrics: true, settings: `,"backoff":"1h","max_backoff":"1h"`}, func(l *loop) {
		l.publishKeys(12, 12, "")
		l.endAttempts(12, "nack")
		l.advance(time.Minute)
		l.wantHealth("failing", finding.Failing)
		for node := int32(1); node <= 3; node++ {
			l.must(l.Node(node).Stop())
			l.must(l.Node(node).Start())
			l.must(l.AwaitHealthy(l.ctx))
		}
		l.advance(2 * time.Minute)
		l.wantHealth("failing", finding.Failing)
		l.runJobs(1, "ack")
		l.advance(15 * time.Second)
		l.wantHealth("failing", finding.Failing)
	})
}

func TestHealthOfAnAMQPQueueWithoutDeadLetters(t *testing.T) {
	simulate(t, setup{metrics: true, arguments: frame.Table{}}, func(l *loop) {
		l.publish(1)
		for i := range 48 {
			l.advance(10 * time.Second)
			l.endAttempts(1, "nack")
			if i > 18 {
				l.wantHealth("failing", finding.Failing)
			}
		}
		l.endAttempts(1, "reject")
		l.advance(5 * time.Minute)
		l.wantHealth("jobs dying", finding.DeadJobs)
	})
}

func TestHealthWithADeadLetterExchange(t *testing.T) {
	for name, c := range map[string]struct {
		target  frame.Table
		status  string
		sources []string
	}{
		"a retry":      {frame.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue, "x-message-ttl": int32(60_000)}, "ok", nil},
		"a parked job": {frame.Table{"x-message-ttl": int32(60_000)}, "jobs dying", []string{finding.DeadJobs}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, setup{metrics: true, arguments: frame.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "target"}}, func(l *loop) {
				conn, err := pod{loop: l, node: 1}.dialAMQP(amqpwire.Declare("target", amqpwire.Durable, c.target))
				l.must(err)
				l.must(conn.Close())
				l.runJobs(1, "reject")
				l.advance(15 * time.Second)
				l.wantHealth(c.status, c.sources...)
			})
		})
	}
}

func TestHealthAfterJobsHaveLeftUnfinished(t *testing.T) {
	simulate(t, setup{metrics: true, settings: `,"ttl":"5s"`}, func(l *loop) {
		expire := func() {
			l.publish(1)
			l.advance(20 * time.Second)
		}
		expire()
		l.wantHealth("jobs dying", finding.DeadJobs)
		l.advance(queuewire.DyingFor)
		l.wantHealth("ok")

		l.call(http.MethodPut, "/v1/queues/later", `{}`)
		l.call(http.MethodPut, "/v1/queues/"+queue, fmt.Sprintf(`{"configs":{%q:%q,%q:"later"}}`, setting.DeadLettersTo, setting.ToQueue, setting.DeadLetters))
		expire()
		l.wantHealth("ok")
		l.runJobs(1, "reject")
		l.advance(5 * time.Second)
		l.wantHealth("jobs dying", finding.DeadJobs)
	})
}

func TestHealthWithHangingWorkers(t *testing.T) {
	s := protocols["AMQP"]
	s.nodes = 3
	s.metrics = true
	simulate(t, s, func(l *loop) {
		l.call(http.MethodPut, "/v1/queues/"+queue, `{"visibility":"30s"}`)
		l.jobTime.Store(int64(time.Second))
		l.publishBacklog()
		l.beginWith(2)
		l.jobTime.Store(int64(time.Hour))
		l.advance(4 * time.Minute)
		l.wantHealth("ok")
		l.advance(90 * time.Second)
		l.wantHealth("stuck", finding.Stuck)
		l.call(http.MethodPut, "/v1/queues/"+queue, `{"configs":{"fanfold.paused":"true"}}`)
		l.advance(15 * time.Second)
		l.wantHealth("paused")
	})
}

func TestHealthAtTheLockLimit(t *testing.T) {
	s := setup{program: pod.overAMQP, prefetch: 200, metrics: true, settings: `,"configs":{"share.partition.max.record.locks":"100"}`}
	simulate(t, s, func(l *loop) {
		l.runJobs(1, "ack")
		l.jobTime.Store(int64(time.Hour))
		l.publishBacklog()
		l.scale(1)
		l.advance(startDelay + reportedWithin)
		l.wantHealth("ok") // the visibility timeout allows for jobs of 6 hours
		l.call(http.MethodPut, "/v1/queues/"+queue, `{"visibility":"30s"}`)
		l.advance(15 * time.Second)
		l.wantHealth("stuck", finding.Stuck)
	})
}

func TestHealthOfQueuesThatWaitForAGoodReason(t *testing.T) {
	for _, c := range notStalled {
		t.Run(c.name, func(t *testing.T) {
			s := protocols["HTTP"]
			s.settings = c.settings
			simulate(t, s, func(l *loop) {
				l.jobTime.Store(int64(c.job))
				l.scale(3)
				c.load(l)
				l.neverStalls(7 * time.Minute)
			})
		})
	}
}

func TestWorkerIDCountsOnceOnAllNodes(t *testing.T) {
	simulate(t, setup{nodes: 3}, func(l *loop) {
		l.publish(12)
		for i := range int32(12) {
			l.takeOne(i%3+1, "Fanfold-Worker-Id", fmt.Sprint(i%2), "Fanfold-Worker", "mailer on w%C3%A9b", "Fanfold-Worker-Host", "web")
		}
		l.advance(2 * time.Minute)
		if a := l.advice(); a.Consumers != 2 || a.Hosts != 1 || a.Needed != 2 {
			l.t.Errorf("the advice is %+v", a)
		}
		var s jobs.QueueState
		l.get(1, "/v1/queues/"+queue, &s)
		if len(s.Workers) != 2 || s.Workers[0].Label() != "mailer on wéb" || s.Workers[0].Held != 6 {
			l.t.Errorf("the workers are %+v", s.Workers)
		}
	})
}
