//go:build ci

package gateways_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

const keepsResults = `{"partitions":1,"keep_results":"1h","dedup_window":"1h"}`

// succeed runs the next job of q, which returns a JSON value.
func (s *apiRig) succeed(value string) {
	s.T.Helper()
	s.settle(s.Nodes, "ack", s.take(1, "wait=20s", 1)[0], `,"results":[{"value":`+value+`}]`, http.StatusOK)
}

// wantEnding checks a job's ending, and the value, error or note that comes with it.
func (s *apiRig) wantEnding(request string, want queuewire.Ending, text string) shownJob {
	s.T.Helper()
	status, j := s.try(s.Nodes, "GET "+request, "")
	has := j.LastFailure + strings.Join(j.Notes, " ")
	if j.Result != nil {
		has = string(j.Result.Value) + j.Result.ValueError
	}
	if status != http.StatusOK || j.Ending != want || (j.Result != nil) != (want == queuewire.EndedWithResult) || !strings.Contains(has, text) {
		s.T.Errorf("%s: status %d %s, ending %q with %.200q; want %q with %.200q", request, status, j.Detail, j.Ending, has, want, text)
	}
	return j
}

func TestEndingsOfAJob(t *testing.T) {
	withAPI(t, 3, keepsResults, func(s *apiRig) {
		for range 4 {
			s.publish(1, "header=fanfold.task:export", "job")
		}
		var waits sync.WaitGroup
		waits.Go(func() {
			began := time.Now()
			r := s.wantEnding("q:0:0?wait=30s", queuewire.EndedWithResult, `{"a":1,"A":2}`).Result
			if r == nil || r.Attempt != 2 || r.DurationMillis/1000 != 4 || r.Worker == "" || r.Task != "export" || time.Since(began) > 5*time.Second {
				t.Errorf("after %v the result is %+v", time.Since(began), r)
			}
		})
		waits.Go(func() { s.wantEnding("q:0:1?wait=30s", queuewire.EndedDead, "no such user") })
		waits.Go(func() { s.wantEnding("q:0:2?wait=30s", queuewire.EndedWithoutResult, "cancelled") })
		waits.Go(func() { s.wantEnding("q:0:3?wait=30s", queuewire.EndedWithoutResult, "cancelled") })
		s.settle(1, "nack", s.take(1, "", 1)[0], `,"delay":"0s"`, http.StatusOK)
		running := s.take(1, "max=3", 3)
		s.wantEnding("q:0:0?wait=4s", "", "")
		s.settle(2, "ack", running[0], `,"results":[{},{}]`, http.StatusBadRequest)
		s.settle(2, "ack", running[0], `,"results":[{"value":{"a":1,"A":2}}]`, http.StatusOK)
		s.settle(2, "ack", running[0], `,"results":[{"value":"too late"}]`, http.StatusConflict)
		s.settle(2, "reject", running[1], `,"reason":"no such user"`, http.StatusOK)
		s.job("POST q:0:2/cancel?running=true", "", "finished")
		s.settle(2, "ack", running[2], `,"results":[{"value":1}]`, http.StatusOK)
		s.job("POST q:0:3/cancel", "", "finished")
		waits.Wait()

		s.losePower()
		s.wantEnding("q:0:0?wait=30s", queuewire.EndedWithResult, `"A":2`)
		for node := range s.Nodes { // only one of them leads the results
			if _, j := s.try(node+1, "GET q:0:0", ""); j.Result == nil {
				t.Errorf("node %d shows %+v", node+1, j)
			}
		}
		s.wantEnding("q:0:2", queuewire.EndedWithoutResult, "")
		s.refused("GET q:0:9?wait=30s", "", http.StatusNotFound, "no job")
		s.refused("GET q:0:0?wait=31s", "", http.StatusBadRequest, "30s")
		s.want(1, "PUT /v1/queues/q", `{"keep_results":"1s"}`, http.StatusOK)
		s.Pass(2 * time.Second)
		s.wantEnding("q:0:0", queuewire.EndedWithoutResult, "expired")
		s.want(1, "PUT /v1/queues/q", `{"keep_results":"0s"}`, http.StatusOK)
		s.wantEnding("q:0:0?wait=1s", queuewire.EndedWithoutResult, "keeps no results")
	})
}

func TestManyJobsAreCheckedAtOnce(t *testing.T) {
	withAPI(t, 3, `{"partitions":2,"keep_results":"1h"}`, func(s *apiRig) {
		const request = "/v1/queues/q/ended"
		wantEnded := func(want ...string) {
			t.Helper()
			for node := range s.Nodes {
				var got struct{ Jobs []string }
				status, err := s.client.Call(s.T.Context(), node+1, http.MethodPost, request, []byte(`{"jobs":["q:0:0","q:0:1","q:1:0","q:1:7"]}`), &got)
				slices.Sort(got.Jobs)
				if err != nil || status != http.StatusOK || !slices.Equal(got.Jobs, want) {
					t.Errorf("node %d: status %d, %v, %q; want %q", node+1, status, err, got.Jobs, want)
				}
			}
		}
		s.publish(1, "partition=0", "succeeds")
		s.succeed("1")
		s.publish(1, "partition=0&delay=1h", "waits")
		s.publish(1, "partition=1", "dies")
		running := s.take(1, "wait=20s", 1)[0]
		wantEnded("q:0:0", "q:1:7")
		s.settle(1, "reject", running, "", http.StatusOK)
		wantEnded("q:0:0", "q:1:0", "q:1:7")

		for _, jobs := range []string{``, `"other:0:0"`, `"q"`, strings.Repeat(`"q:0:0",`, 1000) + `"q:0:0"`} {
			s.want(1, "POST "+request, `{"jobs":[`+jobs+`]}`, http.StatusBadRequest)
		}
		s.want(1, "POST "+request, `{"jobs":["q:2:0"]}`, http.StatusNotFound)
	})
}

func TestLargeValueDoesNotRepeatItsJob(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		largest := "[" + strings.Repeat("1,", queuewire.MaxResultBytes/2-2) + "11]"
		for value, want := range map[string]string{largest: largest, "[" + largest + "]": "256 KiB"} {
			name := s.publish(1, "", "job").Job
			s.succeed(value)
			s.wantEnding(name, queuewire.EndedWithResult, want)
		}
	})
}

func TestRecreatedTopicHasNoOldResults(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		handleOf := func(id string) string {
			var published struct{ Job, Identity string }
			_, err := s.client.Call(s.T.Context(), 1, http.MethodPost, "/v1/topics/q/messages?id="+id, nil, &published)
			s.Must(err)
			s.Pass(time.Second)
			return published.Job + "?wait=1s&identity=" + published.Identity
		}
		old := []string{handleOf("a"), handleOf("a")}
		s.publish(1, "", "second")
		s.succeed(`"old"`)
		s.succeed(`"old"`)
		for _, handle := range old {
			s.wantEnding(handle, queuewire.EndedWithResult, "old")
		}
		s.Client = s.Connect()
		_, err := s.Client.Admin.DeleteTopic(s.T.Context(), "q")
		s.Must(err)
		s.want(1, "PUT /v1/queues/q", keepsResults, http.StatusCreated)
		current := handleOf("b")
		s.succeed(`"new"`)
		s.wantEnding(current, queuewire.EndedWithResult, "new")
		for _, handle := range old {
			s.refused("GET "+handle, "", http.StatusNotFound, "another job")
		}
		handleOf("c")
		handleOf("d")
		s.job("POST q:0:2/cancel", "", "finished")
		s.wantEnding("q:0:2", queuewire.EndedWithoutResult, "")
		s.want(1, "DELETE /v1/queues/q?topics=true", "", http.StatusOK)
		if s.Node(1).Local().Image().Topic("results.q") != nil {
			t.Error("the results topic has outlived the queue's topics")
		}
	})
}

func TestJobIsNotAcknowledgedWithoutItsResult(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		s.Client = s.Connect()
		deleteResults := func() {
			_, err := s.Client.Admin.DeleteTopic(s.T.Context(), "results.q")
			s.Must(err)
		}
		deleteResults()
		s.CreateTopic("results.q", 1)
		if a := s.want(1, "PUT /v1/queues/q", `{"keep_results":"2h"}`, http.StatusConflict); !strings.Contains(a.Detail, "not the results topic") {
			t.Errorf("someone else's topic: %s", a.Detail)
		}
		s.publish(1, "", "first")
		s.publish(1, "", "second")
		first := s.take(1, "visibility=1h", 1)[0]
		s.settle(1, "ack", first, "", http.StatusServiceUnavailable)
		s.take(1, "wait=1s", 0)
		if advice := strings.Join(s.state().Advice, "\n"); !strings.Contains(advice, "not the results topic") {
			t.Errorf("the advice is %q", advice)
		}
		s.refused("POST q:0:0/cancel?running=true", "", http.StatusConflict, "result is still being stored")
		s.restart()
		s.job("GET q:0:0", "", "locked")
		s.settle(1, "ack", first, `,"results":[{"value":1}]`, http.StatusServiceUnavailable)
		deleteResults()
		s.wantEnding("q:0:0?wait=30s", queuewire.EndedWithResult, "1")
		s.succeed("2")

		_, err := s.Client.Admin.CreatePartitions(s.T.Context(), 1, "q")
		s.Must(err)
		s.publish(1, "partition=1", "in an added partition")
		s.succeed("3")
		s.wantEnding("q:1:0", queuewire.EndedWithResult, "3")
	})
}

func TestQueueWorksOnWhileResultsCannotBeStored(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		s.Client = s.Connect()
		_, err := s.Client.Admin.DeleteTopic(s.T.Context(), "results.q")
		s.Must(err)
		s.CreateTopic("results.q", 1)
		for range 4 {
			s.publish(1, "", "job")
		}
		running := s.take(1, "max=3&visibility=1m", 3)
		s.settle(1, "ack", running[0], `,"results":[{"value":1}]`, http.StatusServiceUnavailable)
		s.settle(1, "extend", running[1], "", http.StatusOK)
		s.settle(1, "nack", running[2], "", http.StatusOK)
		s.want(1, "POST /v1/queues/q/purge", "", http.StatusOK)
		s.wantEnding("q:0:3", queuewire.EndedWithoutResult, "purged")
		s.Pass(10 * time.Minute)
		s.job("GET q:0:0", "", "locked")
		_, err = s.Client.Admin.DeleteTopic(s.T.Context(), "results.q")
		s.Must(err)
		s.wantEnding("q:0:0?wait=30s", queuewire.EndedWithResult, "1")
	})
}

func TestLastEndingCounts(t *testing.T) {
	withAPI(t, 3, keepsResults, func(s *apiRig) {
		s.Client = s.Connect()
		die := func(reason string) {
			s.settle(1, "reject", s.take(1, "wait=10s", 1)[0], `,"reason":"`+reason+`"`, http.StatusOK)
			s.Pass(time.Second)
		}
		s.publish(1, "", "job")
		die("first error")
		s.job("POST q:0:0/retry", "", "ready")
		s.job("POST q:0:0/cancel", "", "finished")
		s.wantEnding("q:0:0?wait=5s", queuewire.EndedWithoutResult, "")

		s.publish(1, "", "job")
		die("second error")
		s.want(1, "DELETE /v1/jobs/q:0:1", "", http.StatusOK)
		s.losePower()
		if j := s.wantEnding("q:0:1?wait=30s", queuewire.EndedDead, "second error"); j.History == nil {
			t.Error("the job's history has gone with its dead letter")
		}

		s.publish(1, "", "job")
		die("third error")
		s.rewind(2)
		s.succeed(`"at last"`)
		s.wantEnding("q:0:2?wait=5s", queuewire.EndedWithResult, "at last")
		s.rewind(2)
		die("fourth error")
		s.wantEnding("q:0:2?wait=5s", queuewire.EndedDead, "fourth error")
	})
}

func (s *apiRig) rewind(offset int64) {
	s.T.Helper()
	rewind := admin.Rewind{Queue: queuewire.Queue{Topic: "q", Group: "q"}, To: queuewire.Position{Kind: queuewire.AtOffset, N: offset}}
	_, err := rewind.Run(s.T.Context(), s.Connect())
	s.Must(err)
}

func TestDeathIsRecordedWithoutDeadLetters(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"keep_results":"1h","max_deliveries":1,"visibility":"5s","configs":{"errors.deadletterqueue.topic.name":""}}`, func(s *apiRig) {
		s.publish(1, "", "fails")
		s.publish(1, "", "is lost")
		s.settle(1, "nack", s.take(1, "", 1)[0], `,"reason":"no such user"`, http.StatusOK)
		s.wantEnding("q:0:0", queuewire.EndedDead, "no such user")
		late := s.take(1, "", 1)[0]
		s.wantEnding("q:0:1?wait=30s", queuewire.EndedDead, "")
		s.settle(1, "ack", late, "", http.StatusConflict)
	})
}

func TestManagedConfigsOfResultsTopic(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		s.Client = s.Connect()
		alter := func(name, value string) error {
			altered, err := s.Client.Admin.AlterTopicConfigs(s.T.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, "results.q")
			if err == nil && altered[0].Err != nil {
				err = fmt.Errorf("%w: %s", altered[0].Err, altered[0].ErrMessage)
			}
			return err
		}
		if err := alter("retention.ms", "1000"); err == nil || !strings.Contains(err.Error(), "--keep-results") {
			t.Errorf("a managed config: %v", err)
		}
		s.Must(alter("compression.type", "zstd"))
		s.want(1, "PUT /v1/queues/q", `{"keep_results":"0s"}`, http.StatusOK)
		s.Must(alter("retention.ms", "1000"))
	})
}

// An index with a single job list must find the same results as an unlimited one.
func TestResultIndexAtItsLimit(t *testing.T) {
	withAPI(t, 1, keepsResults, func(s *apiRig) {
		s.Client = s.Connect()
		rng := rand.New(rand.NewPCG(longtest.Seed(t), 0))
		local := s.Node(1).Local()
		key := results.Key{Topic: local.Image().Topic("results.q").ID}
		replica, err := local.Replica(key.Topic, 0)
		s.Must(err)
		indexes := []*results.Index{results.NewIndex(1), results.NewIndex(results.MaxDetailedBlocks)}
		newest := map[int64]int{}
		for published := int64(1000); published <= 15_000; published += 1000 {
			batch := []*kgo.Record{{Topic: "results.q", Value: []byte("not a result")}}
			for i := range 1000 {
				r := results.Record{Offset: published - 1 - rng.Int64N(1000), LogEnd: published}
				r.Attempt = int(published) + i
				if i%100 == 0 {
					r.Offset = rng.Int64N(published)
				}
				if i%7 == 0 {
					r.Topic[0] = 1
				} else {
					newest[r.Offset] = r.Attempt
				}
				batch = append(batch, &kgo.Record{Topic: "results.q", Headers: []kgo.RecordHeader{{Key: results.Header, Value: r.AppendHeader(nil)}}})
			}
			s.Must(s.Client.ProduceSync(s.T.Context(), batch...).FirstErr())
			for i := range 60 {
				offset := rng.Int64N(published)
				found, err := indexes[i%2].Find(s.T.Context(), key, replica, [16]byte{}, offset)
				s.Must(err)
				if got := cmp.Or(found, &results.Record{}).Attempt; got != newest[offset] {
					s.T.Fatalf("job %d has result %d, want %d", offset, got, newest[offset])
				}
			}
		}
	})
}
