//go:build ci || processes

package gateways_test

import (
	"net/http"
	"strings"
	"testing"
)

// The queue's backoff does not apply, and no limit ends the deliveries.
func TestVisibilityOfZeroWithoutDeliveryLimit(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":-1,"backoff":"1h"}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for want := 1; want <= 12; want++ {
			if got := s.take(1, "visibility=0s", 1)[0].Deliveries; got != want {
				s.T.Fatalf("delivery %d has the count %d", want, got)
			}
		}
		s.settle(1, "extend", s.take(1, "", 1)[0], `,"visibility":"0s"`, http.StatusOK)
		s.take(1, "visibility=200ms", 1)
		s.take(1, "", 0)
		s.want(1, "PUT /v1/queues/q", `{"max_deliveries":0}`, http.StatusBadRequest)
	})
}

func TestMessageOfOneMiB(t *testing.T) {
	withAPI(t, 3, `{}`, func(s *apiRig) {
		value := strings.Repeat("v", 1<<20)
		for node := range int32(3) {
			s.publish(node+1, "key=k&header=a:"+strings.Repeat("h", 2000), value)
		}
		j := s.take(2, "", 1)[0]
		if *j.Value != value {
			s.T.Errorf("the job has %d bytes", len(*j.Value))
		}
		s.want(1, "POST /v1/topics/q/messages", value+value[:16<<10], http.StatusRequestEntityTooLarge)
	})
}
