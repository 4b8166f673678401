//go:build ci || processes

package gateways_test

import (
	"maps"
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
)

// kafkaRequestsOf returns how many requests of each kind the nodes answer during do.
func (s *apiRig) kafkaRequestsOf(do func()) map[string]int {
	counts := map[string]int{}
	add := func(sign int) {
		s.Pass(10 * time.Millisecond) // a request counts when its answer is written
		for id := range s.Nodes {
			families, err := s.Node(id + 1).Metrics().Gather()
			s.Must(err)
			for _, f := range families {
				for _, m := range f.GetMetric() {
					if f.GetName() == "fanfold_request_seconds" {
						counts[m.GetLabel()[0].GetValue()] += sign * int(m.GetHistogram().GetSampleCount())
					}
				}
			}
		}
	}
	add(-1)
	do()
	add(1)
	maps.DeleteFunc(counts, func(_ string, n int) bool { return n == 0 })
	return counts
}

func TestDescribeAndListSendNoKafkaRequestButFetch(t *testing.T) {
	withAPI(t, 3, `{"partitions":1}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q?group=healthy", "", http.StatusCreated)
		s.publish(1, "", "a")
		s.kill("a")
		describe := func(node int32, path string, dead int64) map[string]int {
			return s.kafkaRequestsOf(func() {
				var q admin.QueueState
				if status, err := s.client.Call(s.T.Context(), node, http.MethodGet, path, nil, &q); err != nil || status != http.StatusOK || q.State != "Empty" || *q.Dead != dead {
					s.T.Errorf("%s at node %d: %d, %v, %+v", path, node, status, err, q)
				}
			})
		}
		for node := range s.Nodes {
			if sent := describe(node+1, "/v1/queues/q", 1); len(sent) != 1 || sent["Fetch"] != 1 {
				s.T.Errorf("the first description sends %v", sent)
			}
			if sent := describe(node+1, "/v1/queues/q?group=healthy", 0); len(sent) > 0 {
				s.T.Errorf("the dead letters are known, and a description sends %v", sent)
			}
			if sent := s.kafkaRequestsOf(func() { s.want(node+1, "GET /v1/queues", "", http.StatusOK) }); len(sent) > 0 {
				s.T.Errorf("the list sends %v", sent)
			}
		}
	})
}
