//go:build ci || processes

package gateways_test

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// try sends a request about a job, such as "POST q:0:1/cancel".
func (s *apiRig) try(node int32, request, body string) (status int, j shownJob) {
	s.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	status, err := s.client.Call(s.T.Context(), node, method, "/v1/jobs/"+path, []byte(body), &j)
	if err != nil {
		s.T.Errorf("%s: %v", request, err)
	}
	return status, j
}

type shownJob struct {
	admin.ShownJob
	Detail string
}

// job checks that a request about a job leaves it in a state.
func (s *apiRig) job(request, body, state string) shownJob {
	s.T.Helper()
	status, j := s.try(1, request, body)
	if status != http.StatusOK || j.State != state || len(j.Notes) > 0 {
		s.T.Fatalf("%s: status %d, %+v; want a job that is %s", request, status, j, state)
	}
	return j
}

func (s *apiRig) refused(request, body string, status int, text string) {
	s.T.Helper()
	if got, j := s.try(1, request, body); got != status || !strings.Contains(j.Detail, text) {
		s.T.Errorf("%s: status %d, %q; want %d, %q", request, got, j.Detail, status, text)
	}
}

// kill makes the next job of q a dead letter.
func (s *apiRig) kill(value string) {
	s.T.Helper()
	s.settle(1, "reject", s.takeFrom("q", value)[0], `,"reason":"no such user"`, http.StatusOK)
	s.Pass(time.Second)
}

func TestWhatBecameOfAJob(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"backoff":"1h"}`, func(s *apiRig) {
		s.want(2, "PUT /v1/queues/q?group=audit", "", http.StatusCreated)
		name := s.publish(2, "delay=2h&key=ada&header=h:1", "order 17").Job
		if j := s.job("GET "+name, "", "delayed"); name != "q:0:0" || j.Until < time.Now().Add(119*time.Minute).UnixMilli() || *j.Record.Value != "order 17" {
			t.Errorf("%s is %+v", name, j)
		}
		s.job("POST q:0:0/run", "", "ready")
		taken := s.take(3, "", 1)[0]
		if j := s.job("GET q:0:0", "", "locked"); taken.Job != name || j.Deliveries != 1 || !strings.Contains(j.Worker, "HTTP") || j.Others[0].State != "delayed" {
			t.Errorf("%s is %+v", taken.Job, j)
		}
		s.refused("POST q:0:0/cancel", "", http.StatusConflict, "belongs to its worker")
		s.settle(2, "nack", taken, `,"reason":"timeout"`, http.StatusOK)
		s.restart()
		if j := s.job("GET q:0:0", "", "delayed"); j.LastFailure != "timeout" {
			t.Errorf("while it is retried: %+v", j)
		}
		s.refused("POST q:0:0/retry", "", http.StatusConflict, "not dead")
		s.job("POST q:0:0/run", "", "ready")
		s.kill("order 17")
		if j := s.job("GET q:0:0", "", "dead"); j.LastFailure != "no such user" || j.Deliveries != 2 || j.DeadLetter.Topic != "dlq.q" {
			t.Errorf("when it is dead: %+v", j)
		}
		if j := s.job("GET q:0:0?group=audit", "", "delayed"); j.Others[0].State != "dead" {
			t.Errorf("in the other group: %+v", j)
		}
		s.refused("POST q:0:0/cancel", "", http.StatusConflict, "retry it or delete it")
		s.refused("POST q:0:0/retry", `{"value":"for all groups"}`, http.StatusConflict, "republish")
		s.job("POST q:0:0/retry", "", "ready")
		s.settle(1, "ack", s.takeFrom("q", "order 17")[0], "", http.StatusOK)
		s.job("GET q:0:0", "", "finished")
		s.refused("DELETE q:0:0", "", http.StatusConflict, "finished")

		for request, status := range map[string]int{
			"GET q:0:1": 404, "POST q:0:1/cancel": 404, "DELETE q:1:0": 404, "GET other:0:0": 404, "GET q:0:0?group=other": 404, "GET 17": 400,
			"POST q:0:0/reschedule": 400, "POST q:0:0/reschedule?delay=366d": 400, "POST q:0:0/reschedule?at=tomorrow": 400,
		} {
			s.refused(request, "", status, "")
		}
	})
}

// The header of a job that was never delivered is read again by each leader.
func TestTimeOfAJobSurvivesRestarts(t *testing.T) {
	longtest.FromCI(t, "a node runs for two hours of virtual time")
	withAPI(t, 1, `{"partitions":1,"order_by_key":true,"ttl":"1h"}`, func(s *apiRig) {
		s.publish(1, "delay=30m&key=a", "sooner")
		s.publish(1, "key=b", "later")
		s.publish(1, "key=b", "behind")
		s.publish(1, "key=c", "cancelled")
		s.publish(1, "key=c", "next")
		s.job("POST q:0:0/run", "", "ready")
		s.job("POST q:0:1/reschedule?delay=2h", "", "delayed")
		s.job("POST q:0:2/run", "", "blocked")
		s.job("POST q:0:3/cancel", "", "finished")
		s.restart()
		for _, want := range []string{"sooner", "next"} {
			j := s.take(1, "wait=1s", 1)[0]
			s.settle(1, "ack", j, "", http.StatusOK)
			if *j.Value != want {
				t.Errorf("%q is delivered, want %q", *j.Value, want)
			}
		}
		s.Pass(119 * time.Minute)
		s.take(1, "", 0)
		s.Pass(2 * time.Minute)
		s.settle(1, "ack", s.takeFrom("q", "later")[0], "", http.StatusOK)
		s.takeFrom("q", "behind")
	})
}

func TestEditedJobTakesThePlaceOfTheDeadOne(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"order_by_key":true}`, func(s *apiRig) {
		s.publish(1, "key=a&header=keep:1&header=drop:2&header=set:3", "wrong")
		s.kill("wrong")
		s.publish(1, "key=a", "waiting")
		s.refused("POST q:0:0/retry", `{"headers":[{"key":"fanfold.deliver.after","value":"1h"}]}`, http.StatusBadRequest, "cannot be edited")
		edited := s.job("POST q:0:0/retry", `{"value":"right","headers":[{"key":"drop"},{"key":"set","value":"4"}]}`, "ready")
		s.job("GET q:0:0", "", "finished")
		j := s.takeFrom("q", "right")[0]
		if got := j.header("keep") + j.header("drop") + j.header("set"); j.Job != edited.Name.String() || *j.Key != "a" || got != "14" {
			t.Errorf("%+v is delivered for %+v", j, edited)
		}
		s.settle(1, "reject", j, "", http.StatusOK)
		s.job("DELETE "+j.Job, "", "finished")
		s.takeFrom("q", "waiting")
		s.takeFrom("dlq.q", "")
	})
}

// Of all who want a job at the same moment, exactly one gets it.
func TestChangesOfAJobAtOnce(t *testing.T) {
	withAPI(t, 3, `{"partitions":1}`, func(s *apiRig) {
		race := func(round int, queue string, requests ...string) (winners []string) {
			var mu sync.Mutex
			var all sync.WaitGroup
			for i, request := range append(requests, "take") {
				all.Go(func() {
					node := int32((round+i)%3 + 1)
					var won bool
					if request == "take" {
						s.Pass(time.Duration(round) * 2 * time.Millisecond)
						taken := s.want(node, "POST /v1/queues/"+queue+"/take?visibility=1h", "", http.StatusOK).Messages
						won = len(taken) > 0
					} else {
						status, j := s.try(node, request, map[bool]string{true: `{"value":"edited"}`}[strings.HasSuffix(request, "retry") && i == 0])
						if won = status == http.StatusOK; !won && status != http.StatusConflict {
							t.Errorf("%s: status %d, %s", request, status, j.Detail)
						}
					}
					mu.Lock()
					defer mu.Unlock()
					if won {
						winners = append(winners, request)
					}
				})
			}
			all.Wait()
			return winners
		}
		for round := range 12 {
			name := s.publish(1, "", "job").Job
			if winners := race(round, "q", "POST "+name+"/cancel", "POST "+name+"/cancel"); len(winners) != 1 {
				t.Fatalf("the job went to %q", winners)
			}
			name = s.publish(1, "", "job").Job
			s.kill("job")
			winners := race(4*round, "dlq.q", "POST "+name+"/retry", "POST "+name+"/retry", "DELETE "+name)
			again := s.want(1, "POST /v1/queues/q/take?max=10&visibility=1h", "", http.StatusOK).Messages
			if len(winners) != 1 || strings.HasSuffix(winners[0], "retry") != (len(again) == 1) || len(again) > 1 {
				t.Fatalf("the dead job went to %q, and is delivered %d times", winners, len(again))
			}
		}
	})
}

// find follows all pages of a search.
func (s *apiRig) find(query string) (found []string) {
	s.T.Helper()
	for page, searched := (admin.ShownJobs{}), int64(0); ; {
		path := "/v1/queues/q/jobs?" + query + "&after=" + page.Next
		page = admin.ShownJobs{}
		status, err := s.client.Call(s.T.Context(), 1, http.MethodGet, path, nil, &page)
		if err != nil || status != http.StatusOK || page.Searched < searched || (page.Left > 0) != (page.Next != "") || page.Notes != nil {
			s.T.Fatalf("%s: status %d, %v, %+v", path, status, err, page)
		}
		for _, j := range page.Jobs {
			found = append(found, *j.Record.Value+"="+j.State)
		}
		if searched = page.Searched; page.Next == "" {
			return found
		}
	}
}

func TestSearchInAllStates(t *testing.T) {
	withAPI(t, 3, `{"partitions":2}`, func(s *apiRig) {
		s.publish(1, "key=ada&id=one", "failed")
		s.kill("failed")
		s.publish(1, "header=amqp.message-id:two", "done")
		s.settle(1, "ack", s.takeFrom("q", "done")[0], "", http.StatusOK)
		s.publish(1, "key=ada", "running")
		s.takeFrom("q", "running")
		s.publish(1, "delay=1h", `{"order":{"id":17}}`)
		all := []string{"failed=dead", "done=finished", "running=locked", `{"order":{"id":17}}=delayed`}
		for i := range 25 {
			s.publish(1, fmt.Sprint("partition=", i%2), fmt.Sprint("job", i))
			all = append(all, fmt.Sprint("job", i, "=ready"))
		}
		for query, want := range map[string][]string{
			"max=1": all, "max=7": all, "id=one": all[:1], "id=two": all[1:2], "id=three": nil, "key=ada": {all[0], all[2]}, "q=order.id%3D17": all[3:4],
			"q=error:user": all[:1], "state=dead": all[:1], "state=finished&state=locked": all[1:3], "q=JOB&state=ready&max=100": all[4:],
		} {
			if got := s.find(query); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Errorf("%s finds %q, want %q", query, got, want)
			}
		}
		for _, query := range []string{"state=lost", "after=17", "q=/(/", "id="} {
			s.want(1, "GET /v1/queues/q/jobs?"+query, "", http.StatusBadRequest)
		}
	})
}

func TestPublishingKeepsTheTrace(t *testing.T) {
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	b := startAPI(t, nil, nil)
	b.want("PUT /v1/queues/q", `{"partitions":1}`, http.StatusCreated)
	b.want("POST /v1/topics/q/messages", "one", http.StatusOK, "traceparent", parent, "tracestate", "a=1")
	b.want("POST /v1/topics/q/batch", `{"messages":[{},{"headers":[{"key":"traceparent","value":"own"}]}]}`, http.StatusOK, "traceparent", parent)
	b.want("POST /v1/topics/q/messages", "wrong", http.StatusOK, "traceparent", "17", "tracestate", "a=1")
	var got []string
	for _, j := range b.want("GET /v1/topics/q/partitions/0/messages", "", http.StatusOK).Messages {
		got = append(got, cmp.Or(j.header("traceparent")+j.header("tracestate"), "none"))
	}
	if want := []string{parent + "a=1", parent, "own", "none"}; !slices.Equal(got, want) {
		t.Errorf("the messages have %q, want %q", got, want)
	}
}
