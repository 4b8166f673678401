//go:build ci || processes

package gateways_test

import (
	"net/http"
	"testing"
	"time"
)

// expired returns a job whose visibility timeout has passed.
func (s *apiRig) expired() job {
	s.publish(1, "key=k", "job")
	j := s.take(1, "wait=5s&visibility=1s", 1)[0]
	s.Pass(2 * time.Second)
	return j
}

func (s *apiRig) wantLeaseEnded(verb string, j job) {
	s.T.Helper()
	s.wantCode(s.settle(s.Nodes, verb, j, "", http.StatusConflict), "lease_ended")
}

func TestLateAckCountsWhileNobodyHoldsTheJob(t *testing.T) {
	withAPI(t, 3, `{"backoff":"0s"}`, func(s *apiRig) {
		j := s.expired()
		for _, verb := range []string{"extend", "nack", "reject"} {
			s.wantLeaseEnded(verb, j)
		}
		s.losePower()
		s.settle(2, "ack", j, "", http.StatusOK)
		s.losePower()
		s.take(1, "wait=2s", 0)
		s.wantLeaseEnded("ack", j)

		j = s.expired()
		s.take(2, "visibility=5s", 1)
		s.wantLeaseEnded("ack", j)
		s.Pass(6 * time.Second)
		s.ackAndTake("", j, http.StatusOK)
		s.take(1, "wait=2s", 0)
	})
}

func TestLateAckWithOrderByKeyCountsOnlyForTheFirstJob(t *testing.T) {
	withAPI(t, 1, `{"backoff":"0s","order_by_key":true}`, func(s *apiRig) {
		s.publish(1, "key=k", "first")
		s.publish(1, "key=k", "second")
		s.settle(1, "reject", s.take(1, "wait=5s", 1)[0], "", http.StatusOK)
		second := s.take(1, "wait=5s", 1)[0]
		s.Pass(time.Minute)
		s.want(1, "POST /v1/jobs/q:0:0/retry", "", http.StatusOK)
		first := s.take(1, "wait=5s", 1)[0]
		s.wantLeaseEnded("ack", second) // it has to run after the first

		s.Pass(time.Minute)
		s.settle(1, "ack", first, "", http.StatusOK)
		if again := s.take(1, "wait=5s", 1)[0]; *first.Value != "first" || *again.Value != "second" {
			s.T.Errorf("%q came before %q", *first.Value, *again.Value)
		}
	})
}

// A program may send an ack from a finally block, after it has already reported the job's real outcome.
func TestAckAfterAnotherVerdictChangesNothing(t *testing.T) {
	withAPI(t, 1, `{"backoff":"0s","max_deliveries":10}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for _, c := range []struct{ verb, fields string }{
			{"nack", ""}, {"nack", `,"not_started":true`}, {"snooze", `,"delay":"1s"`}, {"nack", `,"interrupted":true`}, {"nack", `,"delay":"1s"`},
		} {
			j := s.take(1, "wait=5s", 1)[0]
			s.settle(1, c.verb, j, c.fields, http.StatusOK)
			s.wantLeaseEnded("ack", j)
		}
		first := s.take(1, "wait=5s", 1)[0]
		s.settle(1, "nack", first, "", http.StatusOK)
		s.take(1, "wait=5s&visibility=1s", 1)
		s.Pass(2 * time.Second)
		s.wantLeaseEnded("ack", first)
		s.take(1, "wait=5s", 1)
	})
}

func TestLateAckCountsDuringAShutdown(t *testing.T) {
	withAPI(t, 1, `{}`, func(s *apiRig) {
		s.publish(1, "", "job")
		j := s.take(1, "wait=5s", 1)[0]
		s.settle(1, "extend", j, `,"shutting_down":true,"visibility":"1s"`, http.StatusOK)
		s.Pass(2 * time.Second)
		s.settle(1, "ack", j, "", http.StatusOK)
		s.take(1, "wait=2s", 0)
	})
}

// The ack and the take of one request run at the same time, so the take often locks the job first.
func TestLateAckBeatsTheTakeThatCarriesIt(t *testing.T) {
	withAPI(t, 3, `{"backoff":"0s"}`, func(s *apiRig) {
		for range 20 {
			if got := s.ackAndTake("", s.expired(), http.StatusOK).Messages; len(got) > 0 {
				t.Fatalf("the job is delivered again: %+v", got)
			}
		}
		s.take(1, "wait=2s", 0)
	})
}
