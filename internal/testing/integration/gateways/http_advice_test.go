//go:build ci || processes

package gateways_test

import (
	"net/http"
	"testing"
	"time"
)

func TestAdviceCountsWorkers(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		want := func(when string, consumers int) {
			s.Pass(25 * time.Second) // two rounds of the adviser
			var got struct{ Scaling struct{ Consumers int } }
			got.Scaling.Consumers = -1
			if _, err := s.client.Call(s.T.Context(), 2, http.MethodGet, "/v1/queues/q", nil, &got); err != nil || got.Scaling.Consumers != consumers {
				s.T.Errorf("%s the advice counts %d consumers, %v; want %d", when, got.Scaling.Consumers, err, consumers)
			}
		}
		s.take(1, "", 0)
		want("after a take without jobs", 1)
		var jobs []job
		for range 4 {
			s.publish(1, "", "job")
			jobs = append(jobs, s.take(3, "visibility=10m", 1)...)
		}
		want("with four jobs in work", 4)
		for _, j := range jobs {
			s.settle(1, "ack", j, "", http.StatusOK)
		}
		s.Pass(time.Minute)
		want("when the workers have gone", 0)
	})
}
