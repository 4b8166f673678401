//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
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
