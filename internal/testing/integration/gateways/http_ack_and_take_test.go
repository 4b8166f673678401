//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func (s *apiRig) ackAndTake(query string, done job, status int) answer {
	s.T.Helper()
	return s.want(2, "POST /v1/queues/q/take?"+query, fmt.Sprintf(`{"ack":[%q]}`, done.Receipt), status)
}

func TestATakeAcknowledges(t *testing.T) {
	for _, spec := range []string{`{"partitions":1}`, `{"order_by_key":true}`} {
		withAPI(t, 3, spec, func(s *apiRig) {
			for _, value := range []string{"A", "B", "C"} {
				s.publish(1, "key=k", value)
			}
			first := s.take(1, "", 1)[0]
			s.ackAndTake("wait=1h", first, http.StatusBadRequest)
			s.ackAndTake("", job{Receipt: "none"}, http.StatusBadRequest)
			a := s.ackAndTake("visibility=1h", first, http.StatusOK)
			if len(a.Acks) != 1 || !a.Acks[0].OK || len(a.Messages) != 1 || *a.Messages[0].Value != "B" || a.Messages[0].Deliveries != 1 {
				s.T.Fatalf("%s: the answer is %+v", spec, a)
			}
			for id := range int32(3) {
				s.Node(id+1).Kill(crashfs.DropAll, true)
			}
			s.Mend()
			s.client.Close()
			s.settle(1, "ack", a.Messages[0], "", http.StatusOK)
			a = s.ackAndTake("", first, http.StatusOK)
			if len(a.Acks) != 1 || a.Acks[0].OK || a.Acks[0].Error.Code != "lease_ended" || len(a.Messages) != 1 || *a.Messages[0].Value != "C" {
				s.T.Fatalf("%s: with a used receipt, the answer is %+v", spec, a)
			}
		})
	}
}

// ackAndAwait acknowledges a job with a take that has an id, and publishes the next job while that take waits.
func (s *apiRig) ackAndAwait(node int32, done job, publishAfter time.Duration) job {
	s.T.Helper()
	var publishing sync.WaitGroup
	defer publishing.Wait()
	publishing.Go(func() {
		s.Pass(publishAfter)
		s.publish(node, "", "next")
	})
	var a answer
	body := fmt.Appendf(nil, `{"ack":[%q]}`, done.Receipt)
	_, err := s.client.Call(s.T.Context(), node, http.MethodPost, "/v1/queues/q/take?wait=5s&visibility=1h", body, &a, "Fanfold-Take-Id", done.Job)
	if err != nil || len(a.Acks) != 1 || !a.Acks[0].OK || len(a.Messages) != 1 {
		s.T.Fatalf("node %d responded with %+v; %v", node, a, err)
	}
	return a.Messages[0]
}

func TestAnAckSharesAWriteWithTheNextLock(t *testing.T) {
	const writes = "fanfold_share_state_batches_total"
	for name, c := range map[string]struct {
		spec         string
		olderLevel   bool
		publishAfter time.Duration
		writes       float64
	}{
		"the next job comes soon": {`{}`, false, 5 * time.Millisecond, 1},
		"it comes later":          {`{}`, false, time.Second, 2},
		"a concurrency limit":     {`{"concurrency":5}`, false, 5 * time.Millisecond, 2},
		"two partitions":          {`{"partitions":2}`, false, 5 * time.Millisecond, 2},
		"feature level 13":        {`{}`, true, 5 * time.Millisecond, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &simrig.Rig{T: t, Nodes: 3, Cluster: simtest.New(simtest.Config{Seed: 1, Nodes: 3, HTTP: true, Metrics: true})}
				defer r.Stop()
				for id := int32(1); c.olderLevel && id <= 3; id++ {
					r.Node(id).MaxFeatureLevel = 13
				}
				r.Mend()
				s := &apiRig{r, r.NewHTTPClient(1)}
				defer s.client.Close()
				s.want(1, "PUT /v1/queues/q", c.spec, http.StatusCreated)
				s.publish(1, "", "first")
				held := s.ackAndAwait(1, s.takeOneAs(1, "wait=5s", ""), time.Second)
				var acked job
				for id := range int32(3) {
					acked = held
					before := s.Gauge(writes)
					held = s.ackAndAwait(id+1, held, c.publishAfter)
					if got := s.Gauge(writes) - before; got != c.writes {
						t.Errorf("node %d needed %v writes, want %v", id+1, got, c.writes)
					}
				}

				// The last response has promised that both the ack and the lock are stored.
				for id := range int32(3) {
					s.Node(id+1).Kill(crashfs.DropAll, true)
				}
				s.Mend()
				s.client.Close()
				s.take(1, "wait=5s", 0)
				s.settle(1, "extend", acked, "", http.StatusConflict)
				s.settle(1, "extend", held, "", http.StatusOK)
			})
		})
	}
}
