//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

// takeAs takes as a worker that isolates.
func (s *apiRig) takeAs(node int32, query, id string) (a answer, status int) {
	status, _ = s.client.Call(s.T.Context(), node, http.MethodPost, "/v1/queues/q/take?"+query, nil, &a,
		"Fanfold-Isolation", "true", "Fanfold-Worker", "mailer on w%C3%A9b", "Fanfold-Take-Id", id)
	return a, status
}

func (s *apiRig) takeOneAs(node int32, query, id string) job {
	s.T.Helper()
	a, status := s.takeAs(node, query, id)
	if len(a.Messages) != 1 {
		s.T.Fatalf("take?%s at node %d: %d, %+v", query, node, status, a)
	}
	return a.Messages[0]
}

func (s *apiRig) history(node int32, name string) queuewire.History {
	s.T.Helper()
	var shown struct{ History queuewire.History }
	if status, err := s.client.Call(s.T.Context(), node, http.MethodGet, "/v1/jobs/"+name, nil, &shown); err != nil || status != http.StatusOK {
		s.T.Fatalf("job %s: %d, %v", name, status, err)
	}
	return shown.History
}

// wantHistory compares the outcomes of a job. A star marks one that counts, and a bar a redrive.
func (s *apiRig) wantHistory(name, want string) queuewire.History {
	s.T.Helper()
	h := s.history(s.Nodes, name)
	var got []string
	for _, a := range h.Attempts {
		text := a.Outcome.String()
		if a.Counted {
			text += "*"
		}
		got = append(got, text)
		if a.Redriven {
			got = append(got, "|")
		}
	}
	if text := strings.Join(got, " "); text != want {
		s.T.Fatalf("job %s has the history %q, want %q", name, text, want)
	}
	return h
}

func (s *apiRig) losePower() {
	for id := range s.Nodes {
		s.Node(id+1).Kill(crashfs.DropAll, true)
	}
	s.client.Close()
	s.Mend()
}

func TestHistorySurvivesFailoversDeathBackupAndRedrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(r *simrig.Rig) *apiRig {
			s := &apiRig{r, r.NewHTTPClient(1)}
			t.Cleanup(s.client.Close)
			return s
		}
		s := start(simrig.Start(t, nil, simtest.Config{Seed: 1, Nodes: 3}))
		s.want(1, "PUT /v1/queues/q", `{"max_deliveries":3,"backoff":"0s"}`, http.StatusCreated)
		s.publish(1, "", "job")
		began := time.Now()
		j := s.takeOneAs(1, "visibility=10m", "")
		s.Pass(7 * time.Second)
		s.losePower()
		s.wantHistory("q:0:0", "running")
		s.settle(2, "nack", j, `,"error":{"type":"Declined","message":"<b>no</b>","stack":"pay.py:7"}`, http.StatusOK)
		s.settle(3, "nack", s.takeOneAs(2, "wait=5s", ""), `,"interrupted":true`, http.StatusOK)
		s.settle(1, "snooze", s.takeOneAs(3, "wait=5s", ""), `,"delay":"1s"`, http.StatusOK)
		s.losePower()
		for range 2 { // a worker that does not isolate
			s.take(1, "wait=20s&visibility=1s", 1)
		}
		s.Pass(5 * time.Second)
		const dead = "failed* interrupted snoozed worker_lost* worker_lost*"
		first := s.wantHistory("q:0:0", dead).Attempts[0]
		want := queuewire.JobError{Type: "Declined", Message: "<b>no</b>", Stack: "pay.py:7"}
		if first.Error != want || first.Worker != "mailer on wéb" || first.DurationMillis < 7000 || time.UnixMilli(first.StartedMillis).Sub(began).Abs() > time.Second {
			t.Errorf("the first attempt is %+v", first)
		}
		letter := s.want(1, "POST /v1/queues/dlq.q/take?visibility=0s&wait=5s", "", http.StatusOK).Messages[0]
		headers := fmt.Sprint(letter.Headers)
		if strings.Contains(headers, queuewire.DeadHistory) || !strings.Contains(headers, "did not answer before its lock expired; the previous error was: Declined") {
			t.Errorf("a worker gets the dead letter with %s", headers)
		}
		s.wantHistory(letter.Job, dead+" failed*") // a visibility timeout of 0 s is a nack

		restored := start(simrig.Start(t, s.BackUp(storetest.New()), simtest.Config{Seed: 2, Nodes: 1}))
		restored.wantHistory("q:0:0", dead)

		s.want(2, "POST /v1/queues/q/redrive", "", http.StatusOK)
		s.losePower()
		s.settle(1, "reject", s.takeOneAs(3, "wait=5s", ""), "", http.StatusOK)
		s.Pass(time.Second)
		s.wantHistory("q:0:0", dead+" | rejected*")
		copied := s.want(1, "POST /v1/jobs/q:0:0/retry", `{"value":"corrected"}`, http.StatusOK)
		s.wantHistory(copied.Job, dead+" | rejected* |")
	})
}

func TestAbandonedTakeDoesNotCount(t *testing.T) {
	withAPI(t, 3, `{"max_deliveries":1,"partitions":3}`, func(s *apiRig) {
		s.publish(1, "", "job")
		lost := s.takeOneAs(1, "visibility=1h", "lost")
		s.losePower()
		s.want(2, "POST /v1/queues/q/abandon", `{"take":"another"}`, http.StatusOK)
		s.take(3, "wait=1s", 0)
		for range 2 {
			s.want(2, "POST /v1/queues/q/abandon", `{"take":"lost"}`, http.StatusOK)
		}
		again := s.takeOneAs(3, "wait=1s", "next")
		if again.Deliveries != 1 {
			s.T.Errorf("the job comes again as %+v", again)
		}
		s.wantHistory(again.Job, "running")
		s.settle(1, "ack", lost, "", http.StatusConflict)
		s.settle(1, "ack", again, "", http.StatusOK)

		// A long poll that is still open gets no job after it was abandoned, and keeps none from the others.
		var polls sync.WaitGroup
		polls.Go(func() {
			if a, status := s.takeAs(1, "wait=30s", "open"); status != http.StatusConflict {
				s.T.Errorf("the abandoned poll gets %d, %+v", status, a)
			}
		})
		s.Pass(time.Second)
		polls.Go(func() { s.takeOneAs(1, "wait=10s", "waiting") })
		s.want(3, "POST /v1/queues/q/abandon", `{"take":"open"}`, http.StatusOK)
		s.Pass(time.Second)
		s.publish(2, "", "second")
		polls.Wait()

		s.want(1, "POST /v1/queues/q/abandon", `{}`, http.StatusBadRequest)
		if _, status := s.takeAs(1, "", strings.Repeat("x", 129)); status != http.StatusBadRequest {
			s.T.Errorf("a long id gets %d", status)
		}
	})
}

// With a delivery limit of 1 or 2, a job that crashes its workers gets no further deliveries.
func TestLowLimitForgivesNoLostWorker(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":2,"backoff":"0s"}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for range 2 {
			s.takeOneAs(1, "wait=5s&visibility=1s", "")
		}
		s.Pass(2 * time.Second)
		s.wantHistory("q:0:0", "worker_lost* worker_lost*")
	})
}

func TestWaitForIsolationIsNoRunningTime(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":3,"backoff":"0s","max_running_time":"10s"}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for range 2 {
			s.takeOneAs(1, "wait=5s&visibility=1s", "")
		}
		j := s.takeOneAs(1, "wait=5s&visibility=1h", "")
		if !j.RunAlone || j.Attempt != 1 || j.LastAttempt {
			s.T.Fatalf("the third delivery is %+v", j)
		}
		s.Pass(time.Minute)
		s.losePower()
		s.wantHistory("q:0:0", "worker_lost worker_lost") // it is not running yet
		s.settle(1, "extend", j, `,"started":true`, http.StatusOK)
		s.Pass(11 * time.Second)
		s.wantCode(s.settle(1, "extend", j, "", http.StatusConflict), "ran_too_long")
		s.settle(1, "nack", j, "", http.StatusOK)
		s.wantHistory("q:0:0", "worker_lost worker_lost timed_out*")
	})
}

func TestKillDuringAShutdownIsAnInterruption(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":1}`, func(s *apiRig) {
		s.publish(1, "", "job")
		const shuttingDown = `,"shutting_down":true,"visibility":"5s"`
		for range 3 {
			s.settle(1, "extend", s.takeOneAs(1, "wait=20s", ""), shuttingDown, http.StatusOK)
			s.losePower()
		}
		j := s.takeOneAs(1, "wait=20s", "")
		s.settle(1, "extend", j, shuttingDown, http.StatusOK)
		s.settle(1, "nack", j, "", http.StatusOK) // the job's own error still counts
		s.Pass(time.Second)
		s.wantHistory("q:0:0", "interrupted interrupted interrupted failed*")
	})
}

// The queues of AMQP and SQS have neither a backoff nor a delivery limit.
func TestFailingJobDoesNotSpinInAQueueWithoutLimits(t *testing.T) {
	const failure = `,"error":{"type":"ValueError","message":"not JSON"}`
	withAPI(t, 1, `{"backoff":"0s","max_deliveries":-1,"dead_letter_topic":"","partitions":1}`, func(s *apiRig) {
		s.publish(1, "", "broken")
		for range 10 {
			s.settle(1, "nack", s.take(1, "wait=2s", 1)[0], failure, http.StatusOK)
			s.publish(1, "", "sound")
			s.settle(1, "ack", s.take(1, "max=2", 1)[0], "", http.StatusOK)
			s.take(1, "wait=500ms", 0)
		}
		s.settle(1, "nack", s.take(1, "wait=2s", 1)[0], failure+`,"delay":"0s"`, http.StatusOK)
		s.settle(1, "nack", s.take(1, "", 1)[0], "", http.StatusOK)
		s.want(1, "PUT /v1/queues/q", `{"max_deliveries":100}`, http.StatusOK)
		s.settle(1, "nack", s.take(1, "", 1)[0], failure, http.StatusOK)
		if j := s.take(1, "", 1)[0]; *j.Value != "broken" {
			s.T.Errorf("the last job is %q", *j.Value)
		}
	})
}

// A leader that runs release 0.6 would return the job instead.
func TestWithdrawalIsRefusedBelowItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &simrig.Rig{T: t, Nodes: 1, Cluster: simtest.New(simtest.Config{Seed: 1, Nodes: 1, HTTP: true})}
		defer r.Stop()
		r.Node(1).MaxFeatureLevel = queue.NotAloneLevel - 1
		r.Mend()
		s := &apiRig{r, r.NewHTTPClient(1)}
		defer s.client.Close()
		s.want(1, "PUT /v1/queues/q", "{}", http.StatusCreated)
		s.publish(1, "", "job")
		j := s.takeOneAs(1, "wait=5s", "")
		s.wantCode(s.settle(1, "extend", j, `,"not_alone":true`, http.StatusConflict), "conflict")
		s.settle(1, "extend", j, "", http.StatusOK)
	})
}

func TestWithdrawnAloneMakesACrashUncountedAndQuadruplesTheLimit(t *testing.T) {
	withAPI(t, 3, `{"backoff":"0s"}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for range 2 {
			s.takeOneAs(1, "wait=5s&visibility=1s", "")
		}
		first := s.takeOneAs(1, "wait=5s", "")
		s.settle(1, "extend", first, `,"alone":true`, http.StatusOK)
		s.settle(2, "extend", first, `,"not_alone":true,"alone":true`, http.StatusBadRequest)
		s.settle(2, "extend", first, `,"not_alone":true`, http.StatusOK)
		s.settle(3, "extend", first, `,"alone":true,"visibility":"1s"`, http.StatusOK) // a repetition that was delayed
		s.losePower()
		s.Pass(time.Minute) // the leadership returns to the preferred node, which would prolong the next lease
		second := s.takeOneAs(1, "wait=20s", "")
		if first.IsolationWait != 10_000 || second.IsolationWait != 40_000 {
			t.Errorf("the limits are %d and %d ms", first.IsolationWait, second.IsolationWait)
		}
		s.settle(1, "extend", second, `,"alone":true,"visibility":"1s"`, http.StatusOK)
		s.Pass(2 * time.Second)
		s.wantHistory("q:0:0", "worker_lost worker_lost worker_lost worker_lost*")
	})
}

// A worker that exits after each job, or whose supervisor stops it when a job fails, reports each error as an interruption.
func TestJobThatStopsItsWorkersLetsOthersPass(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"backoff":"10s"}`, func(s *apiRig) {
		for _, value := range []string{"bad", "good", "good"} {
			s.publish(1, "", value)
		}
		var order []string
		for range 7 {
			j := s.takeOneAs(1, "", "")
			order = append(order, *j.Value)
			if *j.Value == "bad" {
				s.settle(1, "nack", j, `,"interrupted":true,"error":{"message":"out of memory"}`, http.StatusOK)
			}
		}
		if got := strings.Join(order, " "); got != "bad bad bad bad bad good good" {
			t.Errorf("the workers get: %s", got)
		}
		s.take(1, "wait=5s", 0)
		if j := s.takeOneAs(1, "wait=10s", ""); j.Attempt != 1 {
			t.Errorf("an interruption has counted: %+v", j)
		}
	})
}

func TestJobThatStopsItsWorkersWaitsWithoutABackoff(t *testing.T) {
	withAPI(t, 1, `{"backoff":"0s","order_by_key":true}`, func(s *apiRig) {
		s.publish(1, "key=k", "bad")
		for range 5 {
			s.settle(1, "nack", s.takeOneAs(1, "", ""), `,"interrupted":true,"error":{"message":"out of memory"}`, http.StatusOK)
		}
		s.take(1, "wait=500ms", 0)
		s.take(1, "wait=1s", 1)
	})
}

// The job fails only because the grace period of each deploy ends.
func TestLongJobKeepsItsPositionThroughManyDeploys(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"backoff":"10m"}`, func(s *apiRig) {
		s.publish(1, "", "long")
		s.publish(1, "", "other")
		for deploy := range 10 {
			j := s.takeOneAs(1, "", "")
			if *j.Value != "long" {
				t.Fatalf("after %d deploys, the first job is %q", deploy, *j.Value)
			}
			s.settle(1, "extend", j, `,"shutting_down":true`, http.StatusOK)
			s.settle(1, "nack", j, `,"interrupted":true,"error":{"type":"AbortError"}`, http.StatusOK)
		}
	})
}
