//go:build ci || processes

package gateways_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// answer has the fields of all answers of the HTTP API.
type answer struct {
	Code, Detail, Warning  string
	Next                   any // the next page, or the next times of a schedule
	Messages               []job
	Advice, Notes          []string
	Results, Acks          []answer
	Error                  *answer
	Queues                 []answer
	OK, Paused, Duplicate  bool
	Topic, Group, Job      string
	Identity               string
	Partition              int32
	Offset                 int64
	Ready, Locked, Limited int64
	Jobs                   number
	NotStored              bool  `json:"not_stored"`
	WasDeleted             bool  `json:"was_deleted"`
	NextOffset             int64 `json:"next_offset"`
}

// number is a number, or the length of a list.
type number int64

func (n *number) UnmarshalJSON(text []byte) error {
	var list []any
	if json.Unmarshal(text, &list) == nil {
		*n = number(len(list))
		return nil
	}
	return json.Unmarshal(text, (*int64)(n))
}

type job struct {
	Receipt, State, Reason string
	Job                    string
	Key, Value             *string
	ValueEncoding          string `json:"value_encoding"`
	Headers                []struct{ Key, Value string }
	Deliveries, Partition  int
	Visibility             int  `json:"visibility_ms"`
	MaxRunningMillis       int  `json:"max_running_ms"`
	LastAttempt            bool `json:"last_attempt"`
	Attempt                int
	RunAlone               bool `json:"run_alone"`
	IsolationWait          int  `json:"isolation_wait_ms"`
}

// apiRig is a cluster in virtual time, with the queue q.
type apiRig struct {
	*simrig.Rig
	client *simtest.HTTPClient
}

func withAPI(t *testing.T, nodes int, spec string, test func(*apiRig)) {
	t.Helper()
	simrig.Run(t, simtest.Config{Seed: 1, Nodes: nodes, HTTP: true, Metrics: true, Trace: simtest.NewTrace(io.Discard)}, func(r *simrig.Rig) {
		s := &apiRig{r, r.NewHTTPClient(1)}
		defer s.client.Close()
		s.want(1, "PUT /v1/queues/q", spec, http.StatusCreated)
		test(s)
	})
}

// want sends a request, such as "GET /v1/queues", and checks the status.
func (s *apiRig) want(node int32, request, body string, status int) (a answer) {
	s.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	if got, err := s.client.Call(s.T.Context(), node, method, path, []byte(body), &a); err != nil || got != status {
		s.T.Errorf("%s at node %d: status %d, %v, %q; want %d", request, node, got, err, a.Detail, status)
	}
	return a
}

func (s *apiRig) publish(node int32, query, value string) answer {
	s.T.Helper()
	return s.want(node, "POST /v1/topics/q/messages?"+query, value, http.StatusOK)
}

func (s *apiRig) take(node int32, query string, jobs int) []job {
	s.T.Helper()
	got := s.want(node, "POST /v1/queues/q/take?"+query, "", http.StatusOK).Messages
	if len(got) != jobs {
		s.T.Fatalf("take?%s at node %d has %d jobs; want %d", query, node, len(got), jobs)
	}
	return got
}

// settle sends the receipt of a job. more is further fields.
func (s *apiRig) settle(node int32, verb string, j job, more string, status int) answer {
	s.T.Helper()
	return s.want(node, "POST /v1/queues/q/"+verb, fmt.Sprintf(`{"receipts":[%q]%s}`, j.Receipt, more), status)
}

func TestLifeOfAJob(t *testing.T) {
	withAPI(t, 1, `{"backoff":"10s"}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q", `{"max_deliveries":5}`, http.StatusOK)
		s.publish(1, "key=k&header=a:b:c&delay=5s", "\xff\x00")
		s.take(1, "wait=4s", 0)
		first := s.take(1, "wait=2s&visibility=2s", 1)[0]
		if *first.Key != "k" || *first.Value != "/wA=" || first.ValueEncoding != "base64" || first.Headers[0].Value != "b:c" || first.Deliveries != 1 {
			s.T.Errorf("the job is %+v", first)
		}
		s.settle(1, "extend", first, `,"visibility":"20s"`, http.StatusOK)
		s.take(1, "wait=25s", 0) // the lease, and half of the backoff
		second := s.take(1, "wait=30s", 1)[0]
		for _, verb := range []string{"ack", "nack", "reject", "extend"} {
			if a := s.settle(1, verb, first, "", http.StatusConflict); a.Code != "lease_ended" {
				s.T.Errorf("%s with the receipt of an earlier delivery: %+v", verb, a)
			}
		}
		s.settle(1, "nack", second, `,"not_started":true`, http.StatusOK)
		again := s.take(1, "", 1)[0]
		s.settle(1, "ack", second, "", http.StatusConflict) // the same count, but another delivery
		s.settle(1, "nack", again, `,"delay":"0s"`, http.StatusOK)
		third := s.take(1, "", 1)[0]
		if second.Deliveries != 2 || again.Deliveries != 2 || third.Deliveries != 3 {
			s.T.Errorf("the deliveries count %d, %d, %d", second.Deliveries, again.Deliveries, third.Deliveries)
		}
		s.settle(1, "reject", third, `,"reason":"no such customer"`, http.StatusOK)
		s.Pass(time.Second)
		if dead := s.want(1, "GET /v1/queues/q/messages?state=dead", "", http.StatusOK).Messages; len(dead) != 1 || dead[0].Reason != "no such customer" {
			s.T.Errorf("the dead letters are %+v", dead)
		}
		s.want(1, "POST /v1/queues/q/redrive", "", http.StatusOK)
		s.settle(1, "ack", s.take(1, "wait=1s", 1)[0], "", http.StatusOK)
		s.publish(1, "", "")
		if purged := s.want(1, "POST /v1/queues/q/purge", "", http.StatusOK); purged.Jobs != 1 {
			s.T.Errorf("purged %d jobs", purged.Jobs)
		}
		s.take(1, "", 0)
	})
}

func TestBatchesAndPages(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		large := strings.Repeat("x", 2<<20)
		a := s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"a"},{"value":"`+large+`"},{"value":"Yg==","value_encoding":"base64"},{"partition":7},{}]}`, http.StatusMultiStatus)
		if r := a.Results; len(r) != 5 || !r[0].OK || r[1].Error.Code != "too_large" || r[2].Offset != 1 || r[3].Error.Code != "not_found" || r[4].Offset != 2 {
			s.T.Fatalf("the results are %+v", r)
		}
		page := s.want(1, "GET /v1/topics/q/partitions/0/messages?max=2", "", http.StatusOK)
		if len(page.Messages) != 2 || *page.Messages[1].Value != "b" || page.NextOffset != 2 {
			s.T.Errorf("the page is %+v", page)
		}
		jobs := s.take(1, "max=100", 3)
		if jobs[2].Value != nil {
			s.T.Errorf("a null value is %q", *jobs[2].Value)
		}
		body, err := json.Marshal(map[string]any{"receipts": []string{jobs[2].Receipt, "forged", jobs[0].Receipt, jobs[2].Receipt}})
		must(s.T, err)
		if r := s.want(1, "POST /v1/queues/q/ack", string(body), http.StatusMultiStatus).Results; !r[0].OK || r[1].Error.Code != "invalid" || !r[2].OK || !r[3].OK {
			s.T.Errorf("the results are %+v", r)
		}
		if q := s.want(1, "GET /v1/queues/q", "", http.StatusOK); q.Locked != 1 || q.Ready != 0 {
			s.T.Errorf("the queue is %+v", q)
		}

		s.want(1, "PUT /v1/queues/q?group=a/b", "", http.StatusCreated)
		var names []string
		for after := "after="; after != "after=" || names == nil; {
			page := s.want(1, "GET /v1/queues?max=2&"+after, "", http.StatusOK)
			for _, q := range page.Queues {
				names = append(names, q.Topic+" "+q.Group)
			}
			next, _ := page.Next.(string)
			after = "after=" + next
		}
		if want := []string{"dlq.q dlq.q", "q a/b", "q q"}; !slices.Equal(names, want) {
			s.T.Errorf("the list is %q; want %q", names, want)
		}
	})
}

// What does not fit into one answer stays ready, and uses no delivery.
func TestTakeOfCompressedJobsIsBounded(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		s.want(1, "DELETE /v1/queues/q?topics=true", "", http.StatusOK)
		kafka := s.NewClient(2)
		defer kafka.Close()
		must(s.T, kafka.CreateTopic(s.T.Context(), "q", 1, 1, map[string]string{"compression.type": "lz4"}))
		s.want(1, "PUT /v1/queues/q", "", http.StatusCreated)
		for range 6 {
			s.publish(1, "", strings.Repeat("x", 900<<10))
		}
		s.take(1, "max=100", 4)
		if rest := s.take(1, "max=100", 2); rest[0].Deliveries != 1 {
			s.T.Errorf("delivery %d of a job that nobody had", rest[0].Deliveries)
		}
	})
}

func TestPollWaitsForPausedQueue(t *testing.T) {
	withAPI(t, 1, `{"configs":{"fanfold.paused":"true"}}`, func(s *apiRig) {
		s.publish(1, "", "job")
		s.take(1, "wait=30s", 0)
		var poll sync.WaitGroup
		poll.Go(func() {
			if a := s.want(1, "POST /v1/queues/q/take?wait=2s", "", http.StatusOK); len(a.Messages) != 1 {
				s.T.Error("the poll has no job")
			}
		})
		s.Pass(time.Second)
		s.want(1, "PUT /v1/queues/q", `{"configs":{"fanfold.paused":"false"}}`, http.StatusOK)
		poll.Wait()
	})
}

func TestBadRequestsOfTheHTTPAPI(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		for _, c := range []struct {
			request, body string
			status        int
			says          string
		}{
			{"POST /v1/queues/q/take?wait=31s", "", 400, "30s"},
			{"POST /v1/queues/q/take?wait=soon", "", 400, "20s"},
			{"POST /v1/queues/q/take?wait=20", "", 400, "unit"},
			{"PUT /v1/queues/r", "null", 400, "object"},
			{"POST /v1/topics/q/batch", `{"messages":[null]}`, 400, "null"},
			{"POST /v1/queues/q/take?wiat=1s", "", 400, "wait"},
			{"POST /v1/queues/q/take?max=101", "", 400, "1 to 100"},
			{"POST /v1/queues/q/take?max=1&max=2", "", 400, "more than once"},
			{"POST /v1/queues/q/ack", `{"receipts":["{\":"],"Receipts" :["b"]}`, 400, `"receipts" twice`},
			{"POST /v1/queues/q/take?visibility=13h", "", 400, "12h"},
			{"POST /v1/queues/q/take", `{"wait":"1s"}`, 400, "query"},
			{"POST /v1/queues/q/take?group=", "", 400, "group"},
			{"POST /v1/queues/q/take?group=typo&wait=20s", "", 404, "typo"},
			{"POST /v1/queues/typo/take?wait=20s", "", 404, "create"},
			{"GET /v1/queues/q/take", "", 405, "POST"},
			{"GET /v1/queues/q/nothing", "", 404, "openapi"},
			{"GET /v1/queues/typo", "", 404, "create"},
			{"GET /v1/queues/q/messages?state=done", "", 400, "ready"},
			{"POST /v1/queues/q/ack", `{"receipt":"x"}`, 400, "receipt"},
			{"POST /v1/queues/q/ack", `{"receipts":[]}`, 400, "1 to 100"},
			{"POST /v1/queues/q/ack", `{"receipts":[` + strings.Repeat(`"x",`, 100) + `"x"]}`, 400, "101"},
			{"POST /v1/queues/q/ack", `{"receipts":["x"]} 1`, 400, "more than one"},
			{"POST /v1/queues/q/nack", `{"receipts":["x"],"delay":5}`, 400, "delay"},
			{"POST /v1/queues/q/nack", `{"receipts":["x"],"delay":"366d"}`, 400, "365"},
			{"POST /v1/queues/q/nack", strings.Repeat(" ", 64<<10+1), 413, "64"},
			{"POST /v1/queues/q/ack", strings.Repeat(" ", 4<<20+64<<10+1), 413, "MiB"},
			{"POST /v1/topics/typo/messages", "x", 404, "create"},
			{"POST /v1/topics/q/messages?delay=366d", "x", 400, "365"},
			{"POST /v1/topics/q/messages?header=x", "x", 400, "name:value"},
			{"POST /v1/topics/__consumer_offsets/messages", "x", 400, "broker"},
			{"GET /v1/topics/q/partitions/1/messages", "", 404, "no partition 1"},
			{"GET /v1/topics/q/partitions/0/messages?offset=9", "", 409, "offset 9"},
			{"GET /v1", "", 404, "openapi"},
			{"GET /v1/topics", "", 404, "openapi"},
			{"GET /v1/queue/q", "", 404, "openapi"},
			{"GET /v1/groups/q", "", 404, "openapi"},
			{"POST /v1/queues//take", "", 404, "openapi"},
			{"POST /v1/queues/q/messages", "x", 405, "/v1/topics/NAME/messages"},
			{"POST /v1/queues/q/take", "{}", 200, ""},
			{"POST /v1/queues/q/take", "[]", 400, "query"},
			{"PUT /v1/queues/r", `{"visibility":30}`, 400, `a duration such as "30s"`},
			{"PUT /v1/queues/r", `{"replicas":1.5}`, 400, "a whole number up to 32767"},
			{"PUT /v1/queues/r", `{"order_by_key":"yes"}`, 400, "true or false"},
			{"PUT /v1/queues/r", `{"configs":{"fanfold.paused":true}}`, 400, "a string"},
			{"POST /v1/queues/q/ack", `{"receipts":"x"}`, 400, "an array"},
			{"POST /v1/topics/q/batch", `{"messages":["x"]}`, 400, "an object"},
			{"POST /v1/topics/q/batch", "{\"messages\":[{\"value\":\"caf\xe9\"}]}", 400, "UTF-8"},
			{"POST /v1/topics/q/batch", `{"messages":[{"value":"\ud83d"}]}`, 400, "surrogate"},
			{"POST /v1/topics/q/batch", `{"messages":[{"value":"\ud83d\u0041"}]}`, 400, "surrogate"},
			{"POST /v1/topics/q/batch", `{"messages":[{"value":"\ud83d\ude00 \\ud83d \ufffd"}]}`, 200, ""},
			{"POST /v1/topics/q/messages?header=%ff:x", "x", 400, "UTF-8"},
			{"GET /v1/queues/q?group=typo", "", 404, `there is queue "q"`},
			{"GET /v1/topics/typo/partitions/0/messages", "", 404, "create it first"},
			{"DELETE /v1/queues/dlq.q?topics=true", "", 409, "nothing was deleted"},
			{"PUT /v1/queues/r", `{"dead_letter_topic":"r"}`, 400, "another dead-letter topic"},
			{"PUT /v1/queues/" + strings.Repeat("r", 247), "", 400, "another dead-letter topic"},
			{"PUT /v1/queues/r", `{"backoff":"1h","max_backoff":"1s"}`, 400, "maximum backoff"},
			{"PUT /v1/queues/r", `{"backoff":"1s","configs":{"fanfold.retry.backoff.ms":"5"}}`, 400, "twice"},
			{"PUT /v1/queues/a%20b", "", 400, "a b"},
			{"PUT /v1/queues/r", `{"configs":{"typo":"1"}}`, 400, "typo"},
			{"PUT /v1/queues/r", `{"replicas":3}`, 400, "replication factor"},
		} {
			began := time.Now()
			if a := s.want(1, c.request, c.body, c.status); !strings.Contains(a.Detail, c.says) || time.Since(began) > time.Second {
				s.T.Errorf("%s: %q after %v; want %q at once", c.request, a.Detail, time.Since(began), c.says)
			} else if strings.Contains(a.Detail, " --") || strings.Contains(a.Detail, "fanfold ") {
				s.T.Errorf("%s: %q speaks of the command line", c.request, a.Detail)
			}
		}
		if all := s.want(1, "GET /v1/queues", "", http.StatusOK).Queues; len(all) != 2 {
			s.T.Errorf("refused requests have left queues: %+v", all)
		}
	})
}

func TestReceiptFitsOnlyItsQueue(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q?group=other", "", http.StatusCreated)
		s.publish(1, "", "old")
		old := s.take(1, "", 1)[0]
		s.take(1, "group=other", 1)
		s.settle(1, "ack?group=other", old, "", http.StatusBadRequest)
		s.want(1, "DELETE /v1/queues/q?group=other", "", http.StatusOK)

		var polls sync.WaitGroup
		polls.Go(func() { s.want(1, "POST /v1/queues/q/take?wait=30s", "", http.StatusNotFound) })
		s.Pass(time.Second)
		s.want(1, "DELETE /v1/queues/q?topics=true", "", http.StatusOK)
		polls.Wait()
		s.want(1, "PUT /v1/queues/q", "", http.StatusCreated)
		s.publish(1, "", "new")
		j := s.take(1, "", 1)[0]
		s.settle(1, "ack", old, "", http.StatusConflict)
		s.settle(1, "ack", j, "", http.StatusOK)

		// A poll does not bring back a queue whose topic stays.
		polls.Go(func() { s.want(1, "POST /v1/queues/q/take?wait=30s", "", http.StatusNotFound) })
		s.Pass(time.Second)
		s.want(1, "DELETE /v1/queues/q", "", http.StatusOK)
		polls.Wait()
		s.want(1, "POST /v1/queues/q/take", "", http.StatusNotFound)
	})
}

func TestIgnoredDelayIsReported(t *testing.T) {
	withAPI(t, 3, "", func(s *apiRig) {
		warned := func(query string, want bool) {
			s.T.Helper()
			for _, n := range s.three() {
				if a := s.publish(n.ID, query, "job"); strings.Contains(a.Warning, "fanfold.delivery.delays") != want {
					s.T.Errorf("%s at node %d has the warning %q", query, n.ID, a.Warning)
				}
			}
		}
		const without = `{"configs":{"fanfold.delivery.delays":"false"}}`
		warned("delay=1h", false)
		s.want(1, "PUT /v1/queues/q?group=other", without, http.StatusCreated)
		s.Pass(time.Second)
		warned("delay=1h", true)
		warned("header=fanfold.deliver.after:1000", true)
		if r := s.want(1, "POST /v1/topics/q/batch", `{"messages":[{},{"delay":"1h"}]}`, http.StatusOK).Results; r[0].Warning != "" || r[1].Warning == "" {
			s.T.Errorf("the results are %+v", r)
		}
		s.want(1, "DELETE /v1/queues/q?group=other", "", http.StatusOK)
		warned("delay=1h", false)
		s.want(1, "PUT /v1/queues/q", without, http.StatusOK) // no worker has used this queue
		s.Pass(time.Second)
		warned("delay=1h", true)
	})
}

func TestDeleteKeepsOtherQueuesOfTheGroup(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		s.want(1, "PUT /v1/queues/r?group=q", "", http.StatusCreated)
		s.want(1, "DELETE /v1/queues/r?group=q", "", http.StatusOK)
		s.want(1, "GET /v1/queues/r?group=q", "", http.StatusNotFound)
		s.want(1, "GET /v1/queues/q", "", http.StatusOK)
	})
}

// Calls for two queues alternate. By chance this fails less than once in 10^11 runs.
func TestNoPartitionIsLeftOut(t *testing.T) {
	withAPI(t, 1, `{"partitions":2}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/r", "", http.StatusCreated)
		var published, taken [2]int
		for range 40 {
			published[s.publish(1, "", "").Partition]++
			s.want(1, "POST /v1/topics/r/messages", "", http.StatusOK)
		}
		for _, m := range []string{`{"partition":0}`, `{"partition":1}`} {
			s.want(1, "POST /v1/topics/q/batch", `{"messages":[`+strings.Repeat(m+",", 39)+m+`]}`, http.StatusOK)
		}
		for range 40 {
			taken[s.take(1, "", 1)[0].Partition]++
			s.want(1, "POST /v1/queues/r/take", "", http.StatusOK)
		}
		if min(published[0], published[1], taken[0], taken[1]) == 0 {
			s.T.Errorf("by partition, %v are published and %v are taken", published, taken)
		}
	})
}

func TestQueueWithoutLeaderIsListed(t *testing.T) {
	withAPI(t, 3, "", func(s *apiRig) {
		s.want(1, "PUT /v1/queues/fragile", `{"partitions":3,"replicas":1}`, http.StatusCreated)
		s.publish(1, "", "job")
		s.Node(3).Kill(crashfs.DropAll, true)
		s.Pass(10 * time.Second)
		all := s.want(1, "GET /v1/queues", "", http.StatusOK).Queues
		if len(all) != 4 || !strings.Contains(all[2].Warning, "no leader") || all[3].Warning != "" || all[3].Ready != 1 {
			s.T.Errorf("the list is %+v", all)
		}
		if advice := s.want(1, "GET /v1/queues/fragile", "", http.StatusOK).Advice; !strings.Contains(fmt.Sprint(advice), "no leader") {
			s.T.Errorf("the advice is %q", advice)
		}
	})
}

// Each call goes to another node, and all nodes lose their power right after the take.
func TestLeaseHoldsThroughKills(t *testing.T) {
	withAPI(t, 3, `{"backoff":"0s"}`, func(s *apiRig) {
		s.publish(2, "", "job")
		j := s.take(3, "visibility=10m", 1)[0]
		for _, n := range s.three() {
			n.Kill(crashfs.DropAll, true)
		}
		s.client.Close()
		s.Mend()
		for _, n := range s.three() {
			s.take(n.ID, "wait=1s", 0)
			n.Kill(crashfs.DropAll, false)
			s.settle(n.ID%3+1, "extend", j, `,"visibility":"10m"`, http.StatusOK)
			s.client.Close()
			s.Mend()
		}
		s.settle(1, "ack", j, "", http.StatusOK)
		for _, n := range s.three() {
			if q := s.want(n.ID, "GET /v1/queues/q", "", http.StatusOK); q.Ready+q.Locked != 0 {
				s.T.Errorf("node %d counts %+v", n.ID, q)
			}
		}
	})
}

func TestLongPolls(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		const polls = 90
		s.take(1, "", 0)
		before := runtime.NumGoroutine()
		got := make(chan job, polls)
		ctx, leave := context.WithCancel(s.T.Context())
		var callers sync.WaitGroup
		for i := range int32(polls) {
			callers.Go(func() {
				var a answer
				if _, err := s.client.Call(ctx, i%3+1, "POST", "/v1/queues/q/take?wait=30s", nil, &a); err == nil && len(a.Messages) == 1 {
					got <- a.Messages[0]
				}
			})
		}
		s.Pass(time.Second)
		// A call has three goroutines in the client, and two in net/http's server.
		if each := (runtime.NumGoroutine() - before) / polls; each > 5 {
			s.T.Errorf("%d goroutines for each poll", each)
		}
		for i := range int32(30) {
			s.publish(i%3+1, "", "job")
			s.Pass(100 * time.Millisecond)
			if len(got) != 1 {
				s.T.Fatalf("job %d has reached %d polls", i, len(got))
			}
			s.settle(1, "ack", <-got, "", http.StatusOK)
		}

		// The callers leave while jobs are on their way to them.
		s.want(1, "POST /v1/topics/q/batch", `{"messages":[`+strings.Repeat("{},", 19)+`{}]}`, http.StatusOK)
		leave()
		callers.Wait()
		s.Pass(time.Second)
		rest := s.want(2, "POST /v1/queues/q/take?max=100", "", http.StatusOK).Messages
		if len(rest) == 0 || slices.ContainsFunc(rest, func(j job) bool { return j.Deliveries != 1 }) {
			s.T.Errorf("after their callers have left, the jobs are %+v", rest)
		}
	})
}

// The leader has locked a job, but cannot store that before the caller leaves.
func TestCallerLeavesDuringTake(t *testing.T) {
	withAPI(t, 3, "", func(s *apiRig) {
		s.publish(1, "", "job")
		s.settle(1, "nack", s.take(1, "", 1)[0], `,"not_started":true`, http.StatusOK)
		for _, n := range s.three() {
			for _, other := range s.three() {
				s.Net.Slow(s.Net.Host(int(n.ID)), s.Net.Host(int(other.ID)), 50*time.Millisecond)
			}
		}
		for _, n := range s.three() {
			ctx, cancel := context.WithTimeout(s.T.Context(), 60*time.Millisecond)
			if _, err := s.client.Call(ctx, n.ID, "POST", "/v1/queues/q/take?wait=30s", nil, nil); err == nil {
				s.T.Error("the take was answered before its lock could be stored")
			}
			cancel()
			s.Pass(2 * time.Second)
		}
		if j := s.take(1, "", 1)[0]; j.Deliveries != 1 {
			s.T.Errorf("delivery %d of a job that nobody has got", j.Deliveries)
		}
	})
}

func TestPollOutlivesLeader(t *testing.T) {
	withAPI(t, 3, "", func(s *apiRig) {
		local := s.Node(1).Local()
		leader := local.Leader(local.Image().Topic("q").ID, 0).Node
		other := leader%3 + 1
		var poll sync.WaitGroup
		poll.Go(func() {
			if a := s.want(other, "POST /v1/queues/q/take?wait=15s", "", http.StatusOK); len(a.Messages) != 1 {
				s.T.Error("the poll has no job")
			}
		})
		s.Pass(time.Second)
		s.Node(leader).Kill(crashfs.DropAll, true)
		s.Pass(5 * time.Second)
		s.publish(other, "", "job")
		poll.Wait()
	})
}

func (s *apiRig) three() []*simtest.Node { return []*simtest.Node{s.Node(1), s.Node(2), s.Node(3)} }
