//go:build ci || processes

package gateways_test

import (
	"net/http"
	"testing"
	"time"
)

func TestJobsStayDeadWhenTheirQueueGetsAnotherTarget(t *testing.T) {
	withAPI(t, 1, `{"partitions":1}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/review", "{}", http.StatusCreated)
		for _, next := range []string{`{"dead_letter_queue":"review"}`, `{"dead_letter_topic":""}`} {
			s.publish(1, "", "bad")
			s.settle(1, "reject", s.take(1, "wait=5s", 1)[0], "", http.StatusOK)
			s.Pass(5 * time.Second)
			s.want(1, "PUT /v1/queues/q", next, http.StatusOK)
		}
		for offset := range 2 {
			if j := s.shown(offset); j.State != "dead" {
				t.Errorf("job %d is shown as %+v", offset, j)
			}
		}
		s.want(1, "POST /v1/jobs/q:0:1/retry", "", http.StatusOK)
		s.settle(1, "ack", s.take(1, "wait=5s", 1)[0], "", http.StatusOK)
		if j := s.shown(1); j.State != "finished" {
			t.Errorf("the retried job is shown as %+v", j)
		}
	})
}
