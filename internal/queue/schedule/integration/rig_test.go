package integration_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const day = 24 * time.Hour

type rules = queuewire.ScheduleRules

// rig is a cluster in virtual time, with the queue "jobs". The time begins at 2000-01-01T00:00:00Z.
type rig struct {
	*simtest.Cluster
	*testing.T
	nodes []*simtest.Node
	http  *simtest.HTTPClient
}

func simulate(t *testing.T, nodes int32, test func(*rig)) { simulateAt(t, nodes, 0, test) }

func simulateAt(t *testing.T, nodes int32, level uint16, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, Cluster: simtest.New(simtest.Config{
			Seed: longtest.Seed(t), Nodes: int(nodes), HTTP: true, Metrics: true,
			Network: simnet.Config{MaxDelay: 2 * time.Millisecond}, Static: map[string]string{"log.cleaner.backoff.ms": "60000"},
		})}
		defer func() { r.must(r.Close()) }()
		r.http = r.NewHTTPClient(2)
		defer r.http.Close()
		for id := range nodes {
			r.nodes = append(r.nodes, r.Node(id+1))
			r.Node(id + 1).MaxFeatureLevel = level
		}
		r.heal()
		r.api("PUT /v1/queues/jobs", `{"partitions":1}`, nil)
		test(r)
	})
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// pass lets virtual time pass.
func pass(d time.Duration) { time.Sleep(d) }

func (r *rig) heal() {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	r.must(errors.Join(r.Heal(), r.AwaitHealthy(ctx)))
	r.http.Close()
}

// downFor stops all nodes for some time.
func (r *rig) downFor(d time.Duration) {
	for _, n := range r.nodes {
		r.must(n.Stop())
	}
	pass(d)
	r.heal()
	pass(5 * time.Second)
}

func (r *rig) api(request, body string, answer any) {
	r.Helper()
	method, path, _ := strings.Cut(request, " ")
	if status, err := r.http.Call(r.Context(), 1, method, path, []byte(body), answer); err != nil || status > 201 {
		r.Fatalf("%s: status %d, %v", request, status, err)
	}
}

func (r *rig) connect(opts ...kgo.Opt) *admin.Client {
	c, err := admin.Connect(r.Context(), admin.Options{Brokers: r.Addresses(), Timeout: time.Minute, Version: "test", Dial: r.ClientHost(1).Dialer()}, opts...)
	r.must(err)
	return c
}

func (r *rig) try(at *simtest.Node, call queuewire.ScheduleCall) (queuewire.Schedules, error) {
	return at.Admin().Schedules(r.Context(), queueapi.Itself("test"), call)
}

func declaration(name string, with rules) queuewire.ScheduleCall {
	if with.Topic == "" {
		with.Topic = "jobs"
	}
	return queuewire.ScheduleCall{Action: queuewire.CreateSchedule, Name: name, Rules: with, Message: queuewire.ScheduleMessage{Value: []byte(name)}}
}

func (r *rig) call(call queuewire.ScheduleCall) queuewire.Schedule {
	r.Helper()
	result, err := r.try(r.Node(1), call)
	r.must(err)
	return result.Schedules[0]
}

func (r *rig) do(action queuewire.ScheduleAction, name string) queuewire.Schedule {
	r.Helper()
	return r.call(queuewire.ScheduleCall{Action: action, Name: name})
}

func (r *rig) refuses(call queuewire.ScheduleCall, why string) {
	r.Helper()
	if _, err := r.try(r.Node(1), call); err == nil || !strings.Contains(err.Error(), why) {
		r.Errorf("%+v gives %v, want an error with %q", call.Rules, err, why)
	}
}

// wantState also checks that the metric agrees.
func (r *rig) wantState(name, state, problem string) queuewire.Schedule {
	r.Helper()
	failing := 0.0
	for _, n := range r.nodes {
		families, err := n.Metrics().Gather()
		r.must(err)
		for _, f := range families {
			if f.GetName() == "fanfold_schedules_failing" {
				failing += f.GetMetric()[0].GetGauge().GetValue()
			}
		}
	}
	s := r.do(queuewire.DescribeSchedule, name)
	if s.State != state || !strings.Contains(s.Problem, problem) || (failing != 0) != (state == "failing") {
		r.Fatalf("%s is %s (%s), and %v are failing; want %s (%s)", name, s.State, s.Problem, failing, state, problem)
	}
	return s
}

func (r *rig) leader() *simtest.Node {
	local := r.Node(1).Local()
	return r.Node(local.Leader(local.Image().Topic("jobs").ID, 0).Node)
}

// ids returns the ids of a schedule's jobs, as a consumer reads them.
func (r *rig) ids(name string) (ids []string) {
	c := r.connect(kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(100*time.Millisecond))
	defer c.Close()
	ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		for _, record := range c.PollFetches(ctx).Records() {
			if string(record.Value) == name {
				ids = append(ids, string(record.Headers[0].Value))
			}
		}
	}
	return ids
}

func (r *rig) wantJobs(name string, n int) {
	r.Helper()
	if ids := r.ids(name); len(ids) != n {
		r.Fatalf("%s has %d jobs, want %d: %v", name, len(ids), n, ids)
	}
}

// settle takes a job over HTTP, and acknowledges, releases or rejects it.
func (r *rig) settle(verb string) {
	r.Helper()
	var taken struct{ Messages []struct{ Receipt string } }
	r.api("POST /v1/queues/jobs/take?wait=20s", "", &taken)
	if len(taken.Messages) != 1 {
		r.Fatal("there is no job to take")
	}
	r.api("POST /v1/queues/jobs/"+verb, `{"receipts":["`+taken.Messages[0].Receipt+`"]}`, nil)
}
