package push

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// status returns the last response, and why the endpoint keeps jobs waiting.
func (e *endpoint) status() queuewire.PushStatus {
	last := e.last.Load()
	s := queuewire.PushStatus{LastAnswer: last.text, LastAnswerAt: last.at}
	config := e.Queues.Config(e.Queue)
	if config.Paused {
		if g, _ := e.loadGone(e.Queues.Definitions()); !g.PausedAt.IsZero() {
			s.Problem = g.problem(e.Queue)
		}
		return s
	}
	f := e.flowStatus()
	s.Idle = f.Idle && e.Queues.Now().Sub(last.at) > checkEvery
	failure := e.lastFailure.Load().text
	job := queuewire.JobName{Topic: e.Queue.Topic, Partition: f.Job.Partition, Offset: f.Job.Offset}
	next := max(0, time.Until(f.Next)).Round(time.Second)
	switch {
	case (f.Down || f.Alone) && e.lastFailure.Load().suspectsSecret && e.hasUnprovenSecret():
		s.Problem = fmt.Sprintf("the endpoint has accepted no job since the promotion (job %s got %s), so failed jobs wait and use no attempts. %s", job, failure, secretRemedy(e.Queue))
	case f.Down:
		s.Problem = fmt.Sprintf("the endpoint is unavailable (%s), so the jobs wait; the next attempt is in %v, or now with: fanfold queue resume %s", failure, next, e.Queue.Args())
	case f.Alone:
		s.Problem = fmt.Sprintf("only job %s can be tried, and it keeps failing (%s); the next attempt is in %v. If the job is the cause, cancel it", job, failure, next)
	case f.Blocked > 0 && f.Blocked >= hangsAfter(f.Longest, e.Timeout()):
		s.Problem = fmt.Sprintf("all usable slots have open requests, and the endpoint has not responded for %v; check whether its handler hangs, and lower --push-timeout", f.Blocked.Round(time.Second))
	case f.Silent > 0:
		s.Notice = fmt.Sprintf("all slots have open requests, and none has ended for %v, so the other jobs wait; if the endpoint hangs, lower --push-timeout", f.Silent.Round(time.Second))
	case f.Hanging > 0:
		s.Notice = fmt.Sprintf("keys with slow requests have %s open, so their other jobs are snoozed to let other keys pass", units.Plural(int64(f.Hanging), "request"))
	case f.Jobs > 0:
		s.Notice = fmt.Sprintf("%s will be posted again; the last one to fail was %s (%s)", units.Plural(int64(f.Jobs), "job"), job, failure)
	}
	return s
}

// hangsAfter returns how long all slots must be silent before that is a problem. longest is the endpoint's slowest
// response, or 0. A timeout other than the default says how long a healthy request may take.
func hangsAfter(longest, timeout time.Duration) time.Duration {
	if timeout != queueapi.DefaultPushTimeout {
		return max(time.Minute, timeout)
	}
	return max(time.Minute, 3*longest)
}

// resetIfEmpty clears the failure status once the queue is empty, because the failing jobs were then cancelled or
// purged.
func (e *endpoint) resetIfEmpty(ctx context.Context) {
	if f := e.flowStatus(); !f.Down && !f.Alone {
		return
	}
	if n, err := e.Queues.Count(ctx, e.Caller, e.Queue); err == nil && n.Ready+n.Locked+n.Delayed+n.Blocked == 0 {
		e.resetFailures()
	}
}

// reportStatus returns the endpoint's status, and adds problems on this side, such as memory or quota. It also passes on
// a request to resume.
func (p *Pusher) reportStatus(q queuewire.PushQuestion) queuewire.PushStatus {
	e := p.endpointOf(q.Queue)
	if e == nil {
		return queuewire.PushStatus{}
	}
	if q.Resume {
		signal(e.resumed)
	}
	s := e.status()
	switch pause, _ := p.queues.AdmitWork(queueapi.PushKey(q.Queue)); {
	case s.Problem != "":
	case e.lacksMemory.Load():
		s.Problem = waitsForMemory
	case pause > time.Second:
		s.Problem = "the quota of the push's owner is used up, so the jobs wait and use no attempts; raise it with: fanfold quota set"
	}
	return s
}

// Findings reports the queues whose jobs this node should post, but cannot.
func (p *Pusher) Findings() (found []finding.Finding) {
	for _, value := range p.endpoints.Range {
		e := value.(*endpoint)
		problem := e.status().Problem
		if err := p.queues.Stopped(p.queues.Definitions(), queueapi.PushKey(e.Queue)); err != nil {
			problem = err.Error()
		} else if problem == "" && e.lacksMemory.Load() {
			problem = waitsForMemory
		}
		if problem == "" {
			continue
		}
		summary := fmt.Sprintf("%s cannot push its jobs", e.Queue)
		found = append(found, finding.Finding{
			Severity: finding.Warning, Topic: e.Queue.Topic, Group: e.Queue.Group,
			What:     summary + ": " + problem,
			Redacted: summary, // a network error may contain the endpoint's host
			Fix:      "see the details: fanfold queue describe " + e.Queue.Args(),
		})
	}
	return found
}

func (p *Pusher) down() (n float64) {
	for _, e := range p.endpoints.Range {
		if e.(*endpoint).status().Problem != "" {
			n++
		}
	}
	return n
}

var outageDesc = prometheus.NewDesc("fanfold_push_endpoint_down_seconds",
	"How long all requests to a queue's endpoint have failed, or 0.", []string{"topic", "group"}, nil)

// outages collects outageDesc for each queue whose jobs this node posts.
type outages struct{ *Pusher }

func (outages) Describe(out chan<- *prometheus.Desc) { out <- outageDesc }

func (o outages) Collect(out chan<- prometheus.Metric) {
	for _, found := range o.endpoints.Range {
		e := found.(*endpoint)
		var down time.Duration
		if f := e.flowStatus(); (f.Down || f.Alone) && !e.Queues.Config(e.Queue).Paused {
			down = time.Since(f.Since)
		}
		if m, err := prometheus.NewConstMetric(outageDesc, prometheus.GaugeValue, down.Seconds(), e.Queue.Topic, e.Queue.Group); err == nil {
			out <- m // a group's name may be invalid UTF-8, which no label can have
		}
	}
}
