//go:build ci

package scaling

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

const slow = "it runs brokers for many minutes of virtual time"

// steady needs 4.5 workers.
func steady(minutes int) phase {
	return phase{lasts: time.Duration(minutes) * time.Minute, gap: 4 * time.Second, job: 18 * time.Second}
}

var fast = phase{lasts: 3 * time.Minute, gap: 4 * time.Second, job: 100 * time.Millisecond}

var loads = []struct {
	name   string
	phases []phase
}{
	{"steady", []phase{steady(40)}}, // without a prefetch limit, the first pod alone works off the first backlog
	{"burst", []phase{steady(8), {burst: 100, job: 18 * time.Second}, {burst: 100, job: 18 * time.Second}, steady(45)}},
	{"turns-slow", []phase{fast, steady(25)}},
	{"turns-fast", []phase{steady(8), fast, fast, fast}},
	{"long-jobs", []phase{{lasts: 3 * time.Hour, gap: 200 * time.Second, job: 15 * time.Minute}}},
}

var workers = []struct {
	name string
	setup
}{
	{"AMQP-1", setup{program: pod.overAMQP, prefetch: 1}},
	{"AMQP-10", setup{program: pod.overAMQP, prefetch: 10}},
	{"AMQP-all", setup{program: pod.overAMQP}},
	{"AMQP-get", setup{program: pod.overBasicGet}},
	{"HTTP-1", setup{program: pod.overHTTP, prefetch: 1}},
	{"HTTP-10", setup{program: pod.overHTTP, prefetch: 10}},
	{"HTTP-all", setup{program: pod.overHTTP}},
	{"SQS-1", setup{program: pod.overSQS, prefetch: 1}},
	{"SQS-10", setup{program: pod.overSQS, prefetch: 10}}, // SQS gives no more
	{"Kafka-1", setup{program: pod.overKafka, prefetch: 1}},
	{"Kafka-10", setup{program: pod.overKafka, prefetch: 10}},
	{"Kafka-all", setup{program: pod.overKafka}},
}

// Each run begins without pods. The tier ci has each kind of worker and each load, and the long tier all pairs.
func TestClosedLoop(t *testing.T) {
	for i, w := range workers {
		for j, load := range loads {
			name := w.name + "/" + load.name
			if longtest.Size(t, name == "AMQP-all/turns-slow", i%len(loads) == j, true) {
				t.Run(name, func(t *testing.T) { simulate(t, w.setup, func(l *loop) { l.settles(load.phases...) }) })
			}
		}
	}
}

// Four workers have jobs of 15 minutes, and 36 more wait.
func TestRunningJobsCount(t *testing.T) {
	for _, w := range workers[:longtest.Size(t, 2, len(workers), len(workers))] {
		t.Run(w.name, func(t *testing.T) {
			simulate(t, w.setup, func(l *loop) {
				l.fixed = true
				l.scale(4)
				l.run(fast)
				if a := l.advice(); a.Consumers != 4 || a.Needed != 1 {
					l.t.Errorf("with fast jobs: %+v", a)
				}
				l.run(phase{lasts: 10 * time.Second}) // the last fast jobs end
				for range 4 {
					l.run(phase{lasts: 6 * time.Second, burst: 1, job: 15 * time.Minute})
				}
				l.run(phase{lasts: 4 * time.Minute, burst: 36, job: 15 * time.Minute})
				if a := l.advice(); l.number() <= 4 || a.State != advice.Growing || a.Waiting != 36 || a.InFlight != 4 {
					l.t.Errorf("with slow jobs: %+v", a)
				}
			})
		})
	}
}

// No pod is stopped for being idle while it runs a long job, and all stop at the end.
func TestFromAndToZero(t *testing.T) {
	longtest.FromCI(t, slow)
	simulate(t, workers[0].setup, func(l *loop) {
		l.run(phase{lasts: 2 * time.Minute})
		l.run(phase{burst: 12, job: 15 * time.Minute})
		for minute := range 45 {
			l.run(phase{lasts: time.Minute, job: 15 * time.Minute})
			if running := l.running.Load(); int64(l.number()) < running || minute == 10 && l.backlog() > 0 {
				l.t.Errorf("minute %d: %d jobs run, %d wait, and the number is %d", minute, running, l.backlog(), l.number())
			}
		}
		if a := l.advice(); len(l.pods) > 0 || a.Needed != 0 {
			l.t.Errorf("%d pods at the end: %+v", len(l.pods), a)
		}
	})
}

// A consumer that runs its prefetch in parallel has no backlog.
func TestParallelConsumers(t *testing.T) {
	longtest.FromCI(t, slow)
	for name, s := range map[string]setup{"pool": {prefetch: 4, atOnce: 4}, "pool-with-prefetch": {prefetch: 16, atOnce: 4}, "unbounded": {atOnce: 1000}} {
		s.program = pod.overAMQP
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(l *loop) { l.settles(phase{lasts: 10 * time.Minute, gap: time.Second, job: 10 * time.Second}) })
		})
	}
}

func TestSingleActiveConsumer(t *testing.T) {
	simulate(t, setup{program: pod.overAMQP, prefetch: 1, arguments: frame.Table{"x-single-active-consumer": true}}, func(l *loop) {
		l.fixed = true
		for _, pods := range []int{1, 3} {
			l.scale(pods)
			l.run(steady(2))
			if a := l.advice(); l.number() != 1 || a.Consumers != pods || !strings.HasPrefix(a.Text, "More consumers would not help") {
				l.t.Errorf("%d pods: %+v", pods, a)
			}
		}
	})
}

// With auto-ack, jobs seem to take no time.
func TestAutoAckKeepsItsConsumers(t *testing.T) {
	simulate(t, setup{program: pod.overAMQP, autoAck: true}, func(l *loop) {
		l.beginWith(5)
		l.run(steady(5))
		if a := l.advice(); l.number() != 5 || !strings.Contains(a.Limit, "auto-ack") {
			l.t.Errorf("%+v", a)
		}
	})
}

// Consumers of all nodes count. Their prefetch is short, because what waits in a long one depends on the
// luck of its consumer, and no advice drains it.
func TestConsumersOfAllNodes(t *testing.T) {
	longtest.FromCI(t, slow)
	simulate(t, setup{nodes: 3, program: pod.overAMQP, prefetch: 2}, func(l *loop) {
		l.beginWith(3)
		l.settles(steady(30))
		if a := l.advice(); a.Consumers != len(l.pods) {
			l.t.Errorf("%d pods: %+v", len(l.pods), a)
		}
	})
}

func TestBasicGetWithAutoAckShowsItsSpeedInABacklog(t *testing.T) {
	simulate(t, setup{program: pod.overBasicGet, autoAck: true}, func(l *loop) {
		l.fixed = true
		l.beginWith(2)
		if l.run(steady(4)); l.number() < 4 {
			l.t.Errorf("%+v", l.advice())
		}
	})
}

// Celery keeps tasks for a later time, and raises its prefetch by one for each.
func TestParkedJobsAreNoWork(t *testing.T) {
	parks := func(p pod, ctx context.Context) error {
		c, err := p.dialAMQP(amqpwire.Prefetch(4), amqpwire.Method(frame.BasicConsume).Uint16(0).Short(queue).Short("").Bits().Table(nil))
		if err != nil {
			return err
		}
		defer c.Close()
		for prefetch := 5; err == nil; prefetch++ {
			if _, err = c.Await(ctx, frame.BasicDeliver); err == nil {
				err = c.Do(ctx, amqpwire.Prefetch(prefetch))
			}
		}
		return err
	}
	simulate(t, setup{program: parks}, func(l *loop) {
		l.beginWith(1)
		if l.run(steady(5)); l.number() != 1 {
			l.t.Errorf("%+v", l.advice())
		}
	})
}

func TestAPausedQueueOfTheGroupNeedsNoWorkers(t *testing.T) {
	simulate(t, workers[0].setup, func(l *loop) {
		l.call(http.MethodPut, "/v1/queues/other?group="+queue, `{"configs":{"fanfold.paused":"true"}}`)
		l.call(http.MethodPost, "/v1/topics/other/messages", "job")
		l.beginWith(1)
		if a := l.advice(); a.Waiting != 0 || len(a.Topics) != 1 || a.State == advice.Paused {
			l.t.Errorf("%+v", a)
		}
	})
}

func TestWorkersOfAnotherQueueCountBesideMembers(t *testing.T) {
	simulate(t, setup{program: pod.overKafka, prefetch: 1}, func(l *loop) {
		l.call(http.MethodPut, "/v1/queues/other?group="+queue, `{"visibility":"1h"}`)
		l.call(http.MethodPost, "/v1/topics/other/messages", "job")
		l.call(http.MethodPost, "/v1/queues/other/take?wait=5s&group="+queue, "")
		l.beginWith(1)
		if a := l.advice(); a.Consumers != 2 || a.InFlight != 1 {
			l.t.Errorf("%+v", a)
		}
	})
}

// A queue that only gets dead letters needs no workers. One that also has them as jobs does.
func TestQueuesOfDeadLettersNeedNoWorkers(t *testing.T) {
	simulate(t, workers[0].setup, func(l *loop) {
		l.call(http.MethodPut, "/v1/queues/source", `{"dead_letter_queue":"`+queue+`"}`)
		l.publish(1)
		l.call(http.MethodPost, "/v1/topics/dlq."+queue+"/messages", "job")
		l.beginWith(0)
		l.beginWith(0)
		if a := l.advice(); a.State != advice.Nobody || a.Needed != 1 {
			l.t.Errorf("%+v", a)
		}
		if a := l.adviceFor("dlq." + queue); a.State != advice.OK || a.Needed != 0 || a.Waiting != 1 {
			l.t.Errorf("%+v", a)
		}
	})
}
