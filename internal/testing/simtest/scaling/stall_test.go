//go:build ci

package scaling

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// reportedWithin is the half minute of the symptom, and the sampling periods before and after it.
const reportedWithin = 55 * time.Second

// protocols has one worker for each way to ask for jobs.
var protocols = map[string]setup{
	"AMQP":      {program: pod.overAMQP, prefetch: 1},
	"AMQP-get":  {program: pod.overBasicGet},
	"HTTP":      {program: pod.overHTTP, prefetch: 1},
	"HTTP-poll": {program: pod.overShortPolls},
	"SQS":       {program: pod.overSQS, prefetch: 1},
	"Kafka":     {program: pod.overKafka, prefetch: 1},
}

// overShortPolls never lets a take wait.
func (p pod) overShortPolls(ctx context.Context) error {
	c := p.NewHTTPClient(p.number)
	defer c.Close()
	for ctx.Err() == nil {
		var a httpwire.Answer
		if _, err := c.Call(ctx, p.node, http.MethodPost, "/v1/queues/"+queue+"/take?max=1&wait=0s", nil, &a); err != nil {
			return err
		}
		if len(a.Messages) == 0 {
			wait.For(ctx, 3*time.Second)
			continue
		}
		p.runJob(nil)
		if _, err := c.Call(ctx, p.node, http.MethodPost, "/v1/queues/"+queue+"/ack", fmt.Appendf(nil, `{"receipts":[%q]}`, a.Messages[0].Receipt), &a); err != nil {
			return err
		}
	}
	return nil
}

// publishKeys publishes jobs that are spread over some keys. more has further fields of each message.
func (l *loop) publishKeys(jobs, keys int, more string) {
	messages := make([]string, jobs)
	for i := range messages {
		messages[i] = fmt.Sprintf(`{"value":"job","key":"k%d"%s}`, i%keys, more)
	}
	for batch := range slices.Chunk(messages, queueapi.MaxBatch) {
		l.call(http.MethodPost, "/v1/topics/"+queue+"/batch", `{"messages":[`+strings.Join(batch, ",")+`]}`)
	}
}

func (l *loop) publishBacklog() {
	for range 5 {
		l.publish(100)
	}
}

func (l *loop) get(node int32, path string, into any) {
	var answer json.RawMessage
	status, err := l.api.Call(l.ctx, node, http.MethodGet, path, nil, &answer)
	if l.must(err); status != http.StatusOK {
		l.t.Fatalf("%s: status %d, %s", path, status, answer)
	}
	l.must(json.Unmarshal(answer, into))
}

// described is the part of a queue's description that reports a stall.
type described struct {
	Stall  *queuewire.Stall
	Advice []string
}

func (l *loop) describe(node int32) (d described) {
	l.get(node, "/v1/queues/"+queue, &d)
	return d
}

// neverStalls fails if the queue is reported as stalled or stuck within some time.
func (l *loop) neverStalls(d time.Duration) {
	l.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); l.advance(5 * time.Second) {
		if a := l.advice(); len(a.Stalls)+len(a.Stuck) > 0 {
			l.t.Fatalf("a false report: %+v", a)
		}
	}
}

// wantStall fails unless every node reports the stall, in the description, the list and the advice.
func (l *loop) wantStall(cause string) {
	l.t.Helper()
	for node := int32(1); int(node) <= l.nodes; node++ {
		d := l.describe(node)
		if d.Stall == nil || d.Stall.Cause != cause || !strings.Contains(d.Advice[0], "stalled") || !strings.Contains(d.Advice[0], d.Stall.Remedy) {
			l.t.Fatalf("node %d describes %+v; the advice is %+v", node, d, l.advice())
		}
		var list struct{ Queues []described }
		if l.get(node, "/v1/queues", &list); list.Queues[0].Stall != nil || list.Queues[1].Stall == nil { // the first has the dead letters
			l.t.Errorf("node %d lists %+v", node, list)
		}
	}
	var found []finding.Finding
	for node := range int32(l.nodes) {
		found = append(found, l.Node(node+1).Local().Findings().Check()...)
	}
	found = slices.DeleteFunc(found, func(f finding.Finding) bool { return f.Source != finding.Stall || f.Topic != queue })
	if len(found) != 1 || found[0].Severity != finding.Warning || !strings.Contains(found[0].What, cause) {
		l.t.Errorf("the findings are %+v", found)
	}
	if a := l.advice(); a.State != advice.Stalled || a.Needed > max(1, a.Consumers) {
		l.t.Errorf("the advice is %+v", a)
	}
}

// stalledByMetric returns the sum of the metric on all nodes.
func (l *loop) stalledByMetric() (sum float64) {
	for node := range int32(l.nodes) {
		families, err := l.Node(node + 1).Metrics().Gather()
		l.must(err)
		for _, f := range families {
			for _, m := range f.Metric {
				if f.GetName() == "fanfold_queue_stalled" {
					sum += m.GetGauge().GetValue()
				}
			}
		}
	}
	return sum
}

// freeze injects a fault of which stall detection knows nothing: the queue's partition stops delivering.
func (l *loop) freeze() (thaw func()) {
	topic := l.Node(1).Local().Image().Topic(queue).ID
	return l.Node(l.Node(1).Local().Leader(topic, 0).Node).FreezeDeliveries(l.ctx, topic, 0)
}

func TestStallOfUnknownCause(t *testing.T) {
	for name, s := range protocols {
		t.Run(name, func(t *testing.T) {
			if name == "AMQP" || name == "HTTP" {
				s.nodes = 3
			}
			s.metrics = true
			simulate(t, s, func(l *loop) {
				l.jobTime.Store(int64(time.Second))
				l.beginWith(2)
				thaw := l.freeze()
				l.publishBacklog()
				l.neverStalls(30 * time.Second)
				l.advance(reportedWithin - 30*time.Second)
				l.wantStall("")
				if n := l.stalledByMetric(); n != 1 {
					l.t.Errorf("the metric is %v", n)
				}
				thaw()
				l.advance(25 * time.Second)
				if d, a := l.describe(1), l.advice(); d.Stall != nil || a.State == advice.Stalled || l.stalledByMetric() != 0 {
					l.t.Errorf("after the fault: %+v, %+v", d, a)
				}
			})
		})
	}
}

// A queue that delivers one job every two seconds is stalled too, also if it has limits that it does not reach.
func TestTrickleIsAStall(t *testing.T) {
	for _, name := range []string{"AMQP", "HTTP", "Kafka"} {
		t.Run(name, func(t *testing.T) {
			s := protocols[name]
			s.settings = `,"fair":true,"key_concurrency":2,"key_rate":"100/1s","concurrency":10`
			simulate(t, s, func(l *loop) {
				l.jobTime.Store(int64(200 * time.Millisecond))
				l.beginWith(1)
				thaw := l.freeze()
				l.publishKeys(1000, 1000, "")
				for range 90 {
					l.advance(2 * time.Second)
					thaw()
					l.advance(50 * time.Millisecond)
					thaw = l.freeze()
					if a := l.advice(); a.Needed > 1 {
						l.t.Fatalf("more workers are advised while one is idle: %+v", a)
					}
				}
				if l.started.Load() < 20 {
					l.t.Fatalf("%d deliveries are no trickle", l.started.Load())
				}
				l.wantStall("")
			})
		})
	}
}

func TestStallForLackOfMemory(t *testing.T) {
	for _, name := range []string{"AMQP", "push"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, protocols["AMQP"], func(l *loop) {
				memory := l.Node(1).Queues().Memory
				for _, part := range []*budget.Fair{memory.Deliveries, memory.Pushes} {
					for part.Used() < part.Size() {
						part.Claim(budget.Owner{User: "other"}).Force(part.Size() / 16)
					}
				}
				if name == "push" {
					l.call(http.MethodPut, "/v1/queues/"+queue, fmt.Sprintf(`{"push":"http://%s/"}`, l.EndpointHost().IP()))
				} else {
					l.beginWith(1)
				}
				l.call(http.MethodPost, "/v1/topics/"+queue+"/messages", strings.Repeat("x", 500<<10))
				l.advance(2 * time.Second)
				if d := l.describe(1); d.Stall != nil || !strings.Contains(strings.Join(d.Advice, "\n"), queuewire.MemoryCause) {
					l.t.Errorf("at first: %+v", d)
				}
				l.advance(3 * reportedWithin)
				l.wantStall(queuewire.MemoryCause)
			})
		})
	}
}

// In all of these, jobs are not delivered for a good reason.
var notStalled = []struct {
	name, settings string
	job            time.Duration
	load           func(l *loop)
}{
	{"busy workers", "", time.Hour, (*loop).publishBacklog},
	{"slow workers", "", 3 * time.Second, (*loop).publishBacklog},
	{"slow workers with key limits", `,"fair":true,"key_concurrency":1`, 3 * time.Second, func(l *loop) { l.publishKeys(500, 500, "") }},
	{"idle workers keep up", "", 0, func(l *loop) {
		for range 90 {
			l.publish(3)
			l.neverStalls(time.Second)
		}
	}},
	{"paused", `,"configs":{"fanfold.paused":"true"}`, 0, (*loop).publishBacklog},
	{"rate", `,"rate":"1/2s"`, 0, (*loop).publishBacklog},
	{"rate used up", `,"rate":"20/1h"`, 0, (*loop).publishBacklog},
	{"concurrency", `,"concurrency":1`, 2 * time.Second, (*loop).publishBacklog},
	{"concurrency with long jobs", `,"concurrency":1`, time.Hour, (*loop).publishBacklog},
	{"key rate with few keys", `,"key_rate":"1/20s"`, 0, func(l *loop) { l.publishKeys(500, 3, "") }},
	{"key rate used up by many keys", `,"key_rate":"1/1h"`, 0, func(l *loop) { l.publishKeys(500, 100, "") }},
	{"key concurrency with a hot key", `,"key_concurrency":1`, 2 * time.Second, func(l *loop) { l.publishKeys(500, 1, "") }},
	{"key concurrency with long jobs", `,"key_concurrency":1`, time.Hour, func(l *loop) { l.publishKeys(500, 2, "") }},
	{"behind a running job", `,"order_by_key":true`, time.Hour, func(l *loop) { l.publishKeys(500, 1, "") }},
	{"behind a job in backoff", `,"order_by_key":true,"backoff":"1h","max_backoff":"1h"`, 0, func(l *loop) {
		l.publishKeys(500, 1, "")
		l.failOne()
	}},
	{"in backoff", `,"backoff":"1h","max_backoff":"1h"`, 0, func(l *loop) {
		l.publish(1)
		l.failOne()
	}},
	{"delayed", "", 0, func(l *loop) { l.publishKeys(500, 500, `,"delay":"1h"`) }},
	{"open transaction", `,"configs":{"share.isolation.level":"read_committed"}`, 0, func(l *loop) {
		c, err := kgo.NewClient(kgo.SeedBrokers(l.Address(1)), kgo.Dialer(l.ClientHost(0).Dialer()),
			kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		l.must(err)
		defer c.Close()
		l.must(c.BeginTransaction())
		l.must(c.ProduceSync(l.ctx, &kgo.Record{Topic: queue, Value: []byte("job")}).FirstErr())
		l.publishBacklog()
	}},
}

// failOne takes a job, and fails it.
func (l *loop) failOne() {
	var a httpwire.Answer
	_, err := l.api.Call(l.ctx, 1, http.MethodPost, "/v1/queues/"+queue+"/take?max=1&wait=5s", nil, &a)
	l.must(err)
	l.call(http.MethodPost, "/v1/queues/"+queue+"/nack", fmt.Sprintf(`{"receipts":[%q]}`, a.Messages[0].Receipt))
}

func TestNoFalseStall(t *testing.T) {
	for _, c := range notStalled {
		for _, name := range []string{"AMQP", "HTTP", "HTTP-poll", "Kafka"} {
			t.Run(c.name+"/"+name, func(t *testing.T) {
				s := protocols[name]
				s.settings = c.settings
				simulate(t, s, func(l *loop) {
					l.jobTime.Store(int64(c.job))
					l.scale(3) // they arrive after startDelay, so most loads begin with a backlog
					c.load(l)
					l.neverStalls(startDelay + reportedWithin + 15*time.Second)
				})
			})
		}
	}
}

// An idle Kafka consumer cannot get the jobs of partitions that it does not fetch. That is no stall.
func TestBacklogOutsideTheAssignmentIsNoStall(t *testing.T) {
	s := protocols["Kafka"]
	s.partitions = 2
	simulate(t, s, func(l *loop) {
		l.publishKeys(500, 1, `,"partition":1`)
		l.beginWith(1)
		l.neverStalls(2 * time.Minute)
		if a := l.advice(); a.Waiting != 500 || a.Needed != 1 {
			l.t.Errorf("%+v", a)
		}
	})
}

// The half minute starts when a worker is idle, however long the jobs have been ready.
func TestWorkerThatHasJustArrivedIsNoStall(t *testing.T) {
	simulate(t, protocols["HTTP"], func(l *loop) {
		l.publishBacklog()
		l.failOne()
		l.freeze()
		l.neverStalls(2 * time.Minute)
		l.scale(5)
		l.neverStalls(startDelay + 30*time.Second)
		l.advance(reportedWithin - 30*time.Second)
		l.wantStall("")
	})
}

// Each node restarts in turn, so the coordinator and the leaders of a limited queue move.
func TestMovesAreNoStall(t *testing.T) {
	retrying := func(p pod, ctx context.Context) error {
		for wait.For(ctx, time.Second) {
			_ = p.overHTTP(ctx) // it fails while its node is down
		}
		return nil
	}
	simulate(t, setup{nodes: 3, program: retrying, prefetch: 1, settings: `,"key_rate":"1/1h"`}, func(l *loop) {
		l.publishKeys(500, 20, "")
		l.beginWith(3)
		for node := range int32(3) {
			l.must(l.Node(node + 1).Stop())
			l.must(l.Node(node + 1).Start())
			l.must(l.AwaitHealthy(l.ctx))
			l.neverStalls(reportedWithin)
		}
	})
}
