//go:build ci || processes

package services_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

const day = 24 * time.Hour

type rules = queuewire.ScheduleRules

// scheduleRig is a cluster in virtual time, with the queue "jobs". The time begins at 2000-01-01T00:00:00Z.
type scheduleRig struct {
	*simrig.Rig
	nodes []*simtest.Node
	http  *simtest.HTTPClient
}

func withSchedules(t *testing.T, nodes int32, test func(*scheduleRig)) {
	cfg := simtest.Config{
		Seed: longtest.Seed(t), Nodes: int(nodes), HTTP: true, Metrics: true,
		Network: simnet.Config{MaxDelay: 2 * time.Millisecond}, Static: map[string]string{"log.cleaner.backoff.ms": "60000"},
	}
	simrig.Run(t, cfg, func(rig *simrig.Rig) {
		r := &scheduleRig{Rig: rig, http: rig.NewHTTPClient(2)}
		defer r.http.Close()
		for id := range nodes {
			r.nodes = append(r.nodes, r.Node(id+1))
		}
		r.api("PUT /v1/queues/jobs", `{"partitions":1}`, nil)
		test(r)
	})
}

// heal also drops the connections to nodes that have ended.
func (r *scheduleRig) heal() {
	r.T.Helper()
	r.Mend()
	r.http.Close()
}

// downFor stops all nodes for some time.
func (r *scheduleRig) downFor(d time.Duration) {
	for _, n := range r.nodes {
		r.Must(n.Stop())
	}
	r.Pass(d)
	r.heal()
	r.Pass(5 * time.Second)
}

func (r *scheduleRig) api(request, body string, answer any) {
	r.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	if status, err := r.http.Call(r.T.Context(), 1, method, path, []byte(body), answer); err != nil || status > 201 {
		r.T.Fatalf("%s: status %d, %v", request, status, err)
	}
}

func (r *scheduleRig) connect(opts ...kgo.Opt) *admin.Client {
	c, err := admin.Connect(r.T.Context(), admin.Options{Brokers: r.Addresses(), Timeout: time.Minute, Version: "test", Dial: r.ClientHost(1).Dialer()}, opts...)
	r.Must(err)
	return c
}

func (r *scheduleRig) try(at *simtest.Node, call queuewire.ScheduleCall) (queuewire.Schedules, error) {
	return at.Queues().Schedules(r.T.Context(), queueapi.Itself("test"), call)
}

func declaration(name string, with rules) queuewire.ScheduleCall {
	if with.Topic == "" {
		with.Topic = "jobs"
	}
	return queuewire.ScheduleCall{Action: queuewire.CreateSchedule, Name: name, Rules: with, Message: queuewire.ScheduleMessage{Value: []byte(name)}}
}

func (r *scheduleRig) call(call queuewire.ScheduleCall) queuewire.Schedule {
	r.T.Helper()
	result, err := r.try(r.Node(1), call)
	r.Must(err)
	return result.Schedules[0]
}

func (r *scheduleRig) do(action queuewire.ScheduleAction, name string) queuewire.Schedule {
	r.T.Helper()
	return r.call(queuewire.ScheduleCall{Action: action, Name: name})
}

func (r *scheduleRig) refuses(call queuewire.ScheduleCall, why string) {
	r.T.Helper()
	if _, err := r.try(r.Node(1), call); err == nil || !strings.Contains(err.Error(), why) {
		r.T.Errorf("%+v gives %v, want an error with %q", call.Rules, err, why)
	}
}

// wantState also checks that the metric agrees.
func (r *scheduleRig) wantState(name, state, problem string) queuewire.Schedule {
	r.T.Helper()
	failing := 0.0
	for _, n := range r.nodes {
		families, err := n.Metrics().Gather()
		r.Must(err)
		for _, f := range families {
			if f.GetName() == "fanfold_schedules_failing" {
				failing += f.GetMetric()[0].GetGauge().GetValue()
			}
		}
	}
	s := r.do(queuewire.DescribeSchedule, name)
	if s.State != state || !strings.Contains(s.Problem, problem) || (failing != 0) != (state == "failing") {
		r.T.Fatalf("%s is %s (%s), and %v are failing; want %s (%s)", name, s.State, s.Problem, failing, state, problem)
	}
	return s
}

// ids returns the ids of a schedule's jobs, as a consumer reads them.
func (r *scheduleRig) ids(name string) (ids []string) {
	c := r.connect(kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(100*time.Millisecond))
	defer c.Close()
	ctx, cancel := context.WithTimeout(r.T.Context(), 2*time.Second)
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

func (r *scheduleRig) wantJobs(name string, n int) {
	r.T.Helper()
	if ids := r.ids(name); len(ids) != n {
		r.T.Fatalf("%s has %d jobs, want %d: %v", name, len(ids), n, ids)
	}
}

// settle takes a job over HTTP, and acknowledges, releases or rejects it.
func (r *scheduleRig) settle(verb string) {
	r.T.Helper()
	var taken struct{ Messages []struct{ Receipt string } }
	r.api("POST /v1/queues/jobs/take?wait=20s", "", &taken)
	if len(taken.Messages) != 1 {
		r.T.Fatal("there is no job to take")
	}
	r.api("POST /v1/queues/jobs/"+verb, `{"receipts":["`+taken.Messages[0].Receipt+`"]}`, nil)
}
