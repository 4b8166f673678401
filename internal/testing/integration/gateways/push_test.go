//go:build ci || processes

package gateways_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/wait"
)

// pushed is a request that the endpoint has got.
type pushed struct {
	*http.Request
	body string
	at   time.Time
}

// pushRig is a cluster in virtual time with the queue jobs, which pushes to a simulated host.
type pushRig struct {
	*simrig.Rig
	api    *simtest.HTTPClient
	asked  int32 // the node that gets the calls
	url    string
	secret string

	mu  sync.Mutex
	got []pushed
}

func withPush(t *testing.T, nodes int, settings string, test func(*pushRig)) {
	cfg := simtest.Config{Seed: longtest.Seed(t), Nodes: nodes, HTTP: true, Static: map[string]string{"log.cleaner.backoff.ms": "60000"}}
	simrig.Run(t, cfg, func(c *simrig.Rig) {
		r := &pushRig{Rig: c, api: c.NewHTTPClient(0), asked: 1, url: fmt.Sprintf("http://user:hidden@%s/jobs?token=hidden", c.EndpointHost().IP())}
		defer r.api.Close()
		r.secret = r.put(fmt.Sprintf(`"push":%q%s`, r.url, settings)).PushSecret
		if nodes > 1 {
			// Until partition 0 has a leader, another node pushes. A test that stops the pusher would miss that node's requests.
			r.Mend()
			r.Pass(3 * time.Second)
		}
		test(r)
	})
}

func (r *pushRig) call(method, path, body string, answer any) {
	r.T.Helper()
	var text json.RawMessage
	if status, err := r.api.Call(r.T.Context(), r.asked, method, "/v1/"+path, []byte(body), &text); err != nil || status > 299 {
		r.T.Fatalf("%s %s: %d %s, %v", method, path, status, text, err)
	}
	if strings.Contains(string(text), "hidden") || r.secret != "" && strings.Contains(string(text), r.secret) {
		r.T.Errorf("an answer has a secret: %s", text)
	}
	r.Must(json.Unmarshal(text, answer))
}

func (r *pushRig) put(fields string) (made admin.MadeQueue) {
	r.call(http.MethodPut, "queues/jobs", "{"+fields+"}", &made)
	return made
}

func (r *pushRig) publish(values ...string) {
	for _, value := range values {
		r.call(http.MethodPost, "topics/jobs/messages?key=k&header=traceparent:00-ab", value, &struct{}{})
	}
}

func (r *pushRig) describe() (s admin.QueueState) {
	r.call(http.MethodGet, "queues/jobs", "", &s)
	return s
}

// serve starts the endpoint. handle returns the status.
func (r *pushRig) serve(handle func(pushed, http.Header) int) {
	l, err := r.EndpointHost().Listen(80)
	r.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		got := pushed{req, string(body), time.Now()}
		r.mu.Lock()
		r.got = append(r.got, got)
		r.mu.Unlock()
		w.WriteHeader(handle(got, w.Header()))
	})}
	go func() { _ = server.Serve(l) }()
	r.T.Cleanup(func() { _ = server.Close() })
}

func accept(pushed, http.Header) int { return http.StatusOK }

func (r *pushRig) requests() []pushed {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.got)
}

// drain waits until no job is left, and checks the number of dead letters.
func (r *pushRig) drain(dead int64) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(r.T.Context(), 10*time.Minute)
	defer cancel()
	for pause := time.Second; wait.For(ctx, pause); pause += time.Second {
		if s := r.describe(); s.Ready != nil && *s.Ready+*s.Locked+*s.Delayed+*s.Blocked+*s.Dying == 0 {
			if *s.Dead != dead {
				r.T.Errorf("there are %d dead letters, want %d", *s.Dead, dead)
			}
			return
		}
	}
	r.T.Fatalf("jobs are left after %d requests: %+v", len(r.requests()), r.describe().Push)
}

func numbers(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(i))
	}
	return all
}

func (q pushed) signedWith(secret string) bool {
	verifier, err := webhooks.NewWebhook(secret)
	return err == nil && verifier.Verify([]byte(q.body), q.Header) == nil
}

func TestJobsArePostedInOrderAndSigned(t *testing.T) {
	withPush(t, 3, `,"order_by_key":true`, func(r *pushRig) {
		r.serve(accept)
		r.publish(numbers(20)...)
		r.drain(0)
		got := r.requests()
		for i, q := range got {
			if _, password, _ := q.BasicAuth(); q.body != fmt.Sprint(i) || !q.signedWith(r.secret) || q.RemoteAddr != got[0].RemoteAddr || password != "hidden" || q.Header.Get("Traceparent") != "00-ab" {
				t.Errorf("request %d is %q from %s, with %v", i, q.body, q.RemoteAddr, q.Header)
			}
		}
		for r.asked = 1; r.asked <= 3; r.asked++ {
			if s := r.describe(); s.Push.LastAnswer != "200 OK" || len(s.Workers) != 1 || s.Workers[0].Protocol != "push" {
				t.Errorf("node %d describes %+v and %+v", r.asked, s.Push, s.Workers)
			}
		}
		r.asked = 1
		if again := r.put(fmt.Sprintf(`"push":%q`, r.url)); len(again.Changes) > 0 || again.PushSecret != "" {
			t.Errorf("the same declaration has done %+v", again)
		}
		next := r.put(`"new_push_secret":true`).PushSecret
		r.publish("both")
		r.drain(0)
		if q := r.requests()[20]; !q.signedWith(next) || !q.signedWith(r.secret) || got[0].signedWith(next) {
			t.Errorf("after a change of the secret, a request has %v", q.Header)
		}
		r.put(`"push":"none"`)
		r.publish("stays")
		wait.For(r.T.Context(), 5*time.Second)
		if s := r.describe(); *s.Ready != 1 || s.Push != nil {
			t.Errorf("without push, %d jobs are ready", *s.Ready)
		}
	})
}

func TestPushRecordsItsSuccesses(t *testing.T) {
	withPush(t, 1, `,"keep_results":"1h"`, func(r *pushRig) {
		r.serve(accept)
		var published struct{ Job string }
		r.call(http.MethodPost, "topics/jobs/messages", "one", &published)
		var job admin.ShownJob
		r.call(http.MethodGet, "jobs/"+published.Job+"?wait=30s", "", &job)
		if job.Ending != "succeeded" {
			t.Errorf("the job has ended as %q: %q", job.Ending, job.Notes)
		}
	})
}

func TestOutageUsesNoDeliveries(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2`, func(r *pushRig) {
		half := longtest.Size(t, 5*time.Minute, 5*time.Minute, 30*time.Minute)
		r.publish(numbers(30)...)
		wait.For(r.T.Context(), half)
		if advice := strings.Join(r.describe().Advice, "\n"); !strings.Contains(advice, "connection refused") {
			t.Errorf("while nothing listens, the advice is %q", advice)
		}
		var status atomic.Int64
		status.Store(http.StatusServiceUnavailable)
		r.serve(func(pushed, http.Header) int { return int(status.Load()) })
		wait.For(r.T.Context(), half)
		probes := len(r.requests())
		status.Store(http.StatusNoContent)
		r.drain(0)
		got := r.requests()
		if probes > int(half/(25*time.Second)) || len(got) != probes+30 || slices.ContainsFunc(got, func(q pushed) bool { return q.Header.Get("Fanfold-Deliveries") != "1" }) {
			t.Errorf("there were %d probes and %d requests, or one has counted", probes, len(got))
		}
	})
}

func TestBadJobsStillDie(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"push_timeout":"3s"`, func(r *pushRig) {
		r.serve(func(q pushed, answer http.Header) int {
			switch q.body {
			case "reject":
				answer.Set("Fanfold-Reject", "no such customer")
			case "hang":
				<-q.Context().Done()
			case "redirect":
				answer.Set("Location", "/elsewhere")
			}
			return map[string]int{"good": 200, "reject": 422, "hang": 200, "redirect": 307, "fail": 500, "crash": 502}[q.body]
		})
		r.publish(append(slices.Repeat([]string{"crash"}, 20), "reject", "hang", "redirect", "fail")...)
		for range 100 {
			r.publish("good")
			wait.For(r.T.Context(), 10*time.Second)
		}
		r.drain(24)
		tries, ids := map[string]int{}, map[string]bool{}
		for _, q := range r.requests() {
			tries[q.URL.Path+" "+q.body]++
			ids[q.Header.Get("Webhook-Id")] = true
		}
		if len(tries) != 6 || tries["/jobs good"] != 100 || tries["/jobs reject"] != 1 || tries["/jobs fail"] != 2 || len(ids) != 124 {
			t.Errorf("the requests are %v, with %d ids", tries, len(ids))
		}
	})
}

func TestGoodJobWaitsForOneProbeOnly(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int { return map[string]int{"good": 200, "crash": 502}[q.body] })
		r.publish(slices.Repeat([]string{"crash"}, 40)...)
		wait.For(r.T.Context(), 40*time.Second)
		r.publish("good")
		wait.For(r.T.Context(), 35*time.Second)
		if !slices.ContainsFunc(r.requests(), func(q pushed) bool { return q.body == "good" }) {
			t.Error("the good job still waits behind the bad ones")
		}
	})
}

func TestRetryAfterAndGone(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		r.serve(func(q pushed, answer http.Header) int {
			n := len(r.requests()) - 1
			answer.Set("Retry-After", []string{"100", q.at.Add(101 * time.Second).UTC().Format(http.TimeFormat), "100", "", ""}[n])
			return []int{429, 503, 500, 410, 200}[n]
		})
		r.publish("one")
		wait.For(r.T.Context(), 6*time.Minute)
		if s := r.describe(); !s.Paused || !strings.Contains(s.Push.Problem, "410") {
			t.Fatalf("after 410 the queue is %+v", s.Push)
		}
		r.put(`"configs":{"fanfold.paused":"false"}`)
		r.drain(0)
		got := r.requests()
		for i := range 3 {
			if gap := got[i+1].at.Sub(got[i].at); gap < 100*time.Second || gap > 104*time.Second {
				t.Errorf("request %d comes after %v", i+2, gap)
			}
		}
	})
}

func TestConcurrencyHoldsForLongRequests(t *testing.T) {
	withPush(t, 3, `,"concurrency":5,"partitions":3`, func(r *pushRig) {
		var open, full, finished atomic.Int64
		r.serve(func(q pushed, _ http.Header) int {
			defer open.Add(-1)
			if n := open.Add(1); n > 5 {
				t.Errorf("%d requests are open", n)
			} else if n == 5 {
				full.Add(1)
			}
			if wait.For(q.Context(), longtest.Size(t, 40*time.Second, 2*time.Minute, 2*time.Minute)) {
				finished.Add(1)
			}
			return http.StatusOK
		})
		r.publishWithKey("", "job", 8) // one key would not get the last slot
		wait.For(r.T.Context(), 10*time.Second)
		pusher := r.describe().Push.Node
		r.Node(pusher).Kill(crashfs.DropAll, false)
		r.asked = pusher%3 + 1
		r.drain(0)
		if finished.Load() != 8 || len(r.requests()) != 13 || full.Load() < 2 {
			t.Errorf("%d of %d requests have finished, and five were open %d times", finished.Load(), len(r.requests()), full.Load())
		}
	})
}

func TestHeldClusterPostsNothing(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		hold := func(h cluster.Hold) {
			_, err := r.Node(1).Queues().Define(r.T.Context(), queueapi.Itself("test"), nil, h.Change()...)
			r.Must(err)
		}
		hold(cluster.HoldPosts)
		r.Must(errors.Join(r.Node(1).Stop(), r.Start(), r.AwaitHealthy(r.T.Context())))
		r.serve(accept)
		r.publish("one")
		wait.For(r.T.Context(), time.Minute)
		if s := r.describe(); len(r.requests()) > 0 || !strings.Contains(s.Push.Problem, "restored") {
			t.Errorf("on hold there are %d requests, and %+v", len(r.requests()), s.Push)
		}
		hold(cluster.NoHold)
		r.drain(0)
	})
}

func TestWrongTargetsAreRefused(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		for fields, want := range map[string]string{
			`"push":"http://other.test"`: "push.allowed.hosts", `"push":"other.test"`: "not an HTTP or HTTPS URL", `"new_push_secret":true`: "does not push",
			`"push_secret":"short"`: "24 to 64 bytes", `"push_timeout":"2h"`: "one hour",
		} {
			var refusal struct{ Detail string }
			status, err := r.api.Call(r.T.Context(), 1, http.MethodPut, "/v1/queues/other", []byte("{"+fields+"}"), &refusal)
			if status != http.StatusBadRequest || !strings.Contains(refusal.Detail, want) || r.Node(1).Local().Image().Topic("other") != nil {
				t.Errorf("%s: %d %q, %v", fields, status, refusal.Detail, err)
			}
		}
	})
}

func TestThrottledJobLetsOthersPass(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int { return map[string]int{"good": 200, "throttled": 429}[q.body] })
		r.publish("throttled")
		wait.For(r.T.Context(), 15*time.Second)
		if problem := r.describe().Push.Problem; !strings.Contains(problem, "only job jobs:") {
			t.Errorf("the problem does not name the job: %q", problem)
		}
		r.publish("good")
		wait.For(r.T.Context(), 40*time.Second)
		if !slices.ContainsFunc(r.requests(), func(q pushed) bool { return q.body == "good" }) {
			t.Error("the other job was not posted")
		}
		r.put(`"configs":{"fanfold.paused":"true"}`)
		wait.For(r.T.Context(), 3*time.Second)
		if s := r.describe(); *s.Locked != 0 || *s.Dead != 0 {
			t.Errorf("the paused queue has %d locked and %d dead jobs", *s.Locked, *s.Dead)
		}
	})
}

func TestJobThatTimesOutAloneDies(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"push_grace":"1m","push_timeout":"3s","concurrency":1`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int {
			if q.body == "hang" {
				<-q.Context().Done()
			}
			return http.StatusOK
		})
		r.publish("hang", "good")
		r.drain(1)
	})
}

func TestOrderlyStopRepeatsNoJob(t *testing.T) {
	withPush(t, 1, `,"order_by_key":true`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int {
			wait.For(q.Context(), 12*time.Second)
			return http.StatusOK
		})
		r.publish("one", "two")
		wait.For(r.T.Context(), 3*time.Second)
		r.Node(1).Drain()
		before := len(r.requests())
		r.Must(errors.Join(r.Node(1).Stop(), r.Start(), r.AwaitHealthy(r.T.Context())))
		r.drain(0)
		if all := len(r.requests()); before != 1 || all != 2 {
			t.Errorf("there were %d requests before the stop and %d in all, want 1 and 2", before, all)
		}
	})
}

func TestQueueWithoutBackoffAndRenewals(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"configs":{"fanfold.retry.backoff.ms":"0","share.renew.acknowledge.enable":"false"}`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int {
			wait.For(q.Context(), 7*time.Second)
			return http.StatusInternalServerError
		})
		r.publish("one")
		r.drain(1)
		if got := r.requests(); len(got) != 2 || got[1].at.Sub(got[0].at) < 8*time.Second {
			t.Errorf("there are %d requests, want two with a pause of a second", len(got))
		}
	})
}

func TestStopWithoutQuorumWaitsOnlyForRequests(t *testing.T) {
	withPush(t, 3, "", func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int {
			wait.For(q.Context(), 4*time.Second)
			return http.StatusOK
		})
		r.publish("one")
		wait.For(r.T.Context(), 2*time.Second)
		last := r.describe().Push.Node
		r.Node(last%3+1).Kill(crashfs.DropAll, false)
		r.Node((last+1)%3+1).Kill(crashfs.DropAll, false)
		began := time.Now()
		r.Node(last).Drain()
		if took := time.Since(began); took > 7*time.Second {
			t.Errorf("the node has waited for %v of virtual time", took)
		}
		r.Must(errors.Join(r.Start(), r.AwaitHealthy(r.T.Context())))
	})
}

func TestJobsWithoutMemoryWaitAndUseNoDeliveries(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":1,"concurrency":100`, func(r *pushRig) {
		r.put(`"push":"none"`)
		pushes := r.Node(1).Queues().Memory.Pushes
		others := pushes.Claim(budget.Owner{User: "others"})
		others.Force(96<<20 - 1<<20) // a small job fits, and a large one does not
		r.serve(accept)
		r.publish(slices.Repeat([]string{strings.Repeat("j", 200_000)}, 5)...)
		r.secret = r.put(fmt.Sprintf(`"push":%q`, r.url)).PushSecret
		wait.For(r.T.Context(), 2*time.Minute)
		if s := r.describe(); len(r.requests()) > 0 || *s.Ready != 5 || !strings.Contains(s.Push.Problem, "memory") || pushes.Waits() != 1 {
			t.Errorf("after %d requests and %d waits, %d jobs are ready: %+v", len(r.requests()), pushes.Waits(), *s.Ready, s.Push)
		}
		others.Release()
		r.drain(0)
		for _, q := range r.requests() {
			if n := q.Header.Get("Fanfold-Deliveries"); n != "1" {
				t.Errorf("a job comes with delivery %s", n)
			}
		}
		if s := r.describe(); len(r.requests()) != 5 || s.Push.Problem != "" || pushes.Used() != 0 {
			t.Errorf("after %d requests, %d bytes are taken: %+v", len(r.requests()), pushes.Used(), s.Push)
		}
	})
}

func TestALargeTakeWaitsForMemoryWithoutItsJobs(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":1`, func(r *pushRig) {
		r.put(`"push":"none"`)
		answers := r.Node(1).Queues().Memory.Answers
		others := answers.Claim(budget.Owner{User: "others"})
		others.Force(64 << 20)
		take := func(size int) {
			var got struct {
				Messages []struct {
					Value      string
					Deliveries int
				}
			}
			r.call(http.MethodPost, "queues/jobs/take", "", &got)
			if len(got.Messages) != 1 || len(got.Messages[0].Value) != size || got.Messages[0].Deliveries != 1 {
				t.Errorf("a take of %d bytes has got %.100v", size, got)
			}
		}
		r.publish("small")
		take(len("small"))
		r.publish(strings.Repeat("j", 200_000))
		var taking sync.WaitGroup
		taking.Go(func() { take(200_000) })
		wait.For(r.T.Context(), 2*time.Second)
		if s := r.describe(); *s.Ready != 1 || !answers.Contended() {
			t.Errorf("while the take waits, %d jobs are ready", *s.Ready)
		}
		others.Release()
		taking.Wait()
		wait.For(r.T.Context(), time.Second)
		if answers.Used() != 0 {
			t.Errorf("%d bytes stay taken", answers.Used())
		}
	})
}

func TestALargeReadIsMadeAgainWhenItHasRoom(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		r.put(`"push":"none"`)
		r.publish(slices.Repeat([]string{strings.Repeat("j", 950_000)}, 10)...)
		answers := r.Node(1).Queues().Memory.Answers
		overdraft, others := answers.Claim(budget.Owner{User: "large"}), answers.Claim(budget.Owner{User: "others"})
		overdraft.Force(100 << 20)
		others.Force(40 << 20) // the call can begin, but its answer does not fit
		var got struct{ Messages []struct{ Value string } }
		var reading sync.WaitGroup
		reading.Go(func() { r.call(http.MethodGet, "queues/jobs/messages", "", &got) })
		wait.For(r.T.Context(), 2*time.Second)
		if !answers.Contended() || answers.Used() != 140<<20 {
			t.Errorf("the read does not wait without room; %d bytes are taken", answers.Used())
		}
		overdraft.Release()
		reading.Wait()
		if len(got.Messages) != 10 {
			t.Errorf("the answer has %d jobs", len(got.Messages))
		}
	})
}
