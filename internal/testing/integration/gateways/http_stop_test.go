//go:build ci || processes

package gateways_test

import (
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A node that stops in order ends its long polls, and leaves no publish on an open connection in doubt.
func TestOrderlyStopLeavesNoPublishInDoubt(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/empty", "", http.StatusCreated)
		s.Pass(time.Second)
		var clients sync.WaitGroup
		clients.Go(func() { s.want(2, "POST /v1/queues/empty/take?wait=30s", "", http.StatusOK) })
		var stored atomic.Int64
		for i := range uint32(20) {
			clients.Go(func() {
				client := s.NewHTTPClient(2 + i)
				defer client.Close()
				for ; ; <-time.After(time.Duration(5+i*i) * time.Millisecond) {
					var a answer
					status, err := client.Call(s.T.Context(), 2, http.MethodPost, "/v1/topics/q/messages", []byte("job"), &a)
					if status == http.StatusOK {
						stored.Add(1)
						continue
					}
					if dial, ok := errors.AsType[*net.OpError](err); !a.NotStored && (!ok || dial.Op != "dial") {
						s.T.Errorf("a publish is in doubt: status %d, %v, %q", status, err, a.Detail)
					}
					return
				}
			})
		}
		s.Pass(time.Second)
		if err := s.Node(2).Stop(); err != nil {
			s.T.Error(err)
		}
		clients.Wait()
		s.Pass(5 * time.Second)
		if ready := s.want(1, "GET /v1/queues/q", "", http.StatusOK).Ready; ready != stored.Load() {
			s.T.Errorf("%d publishes have succeeded, and the queue has %d jobs", stored.Load(), ready)
		}
	})
}

func TestStoppingNodeIsNotReadyButServes(t *testing.T) {
	n := startNode(t, nil, nil)
	status := func(method, path string) int {
		response, _ := sendRequest(t, newRequest(t, method, n.url+path, ""))
		return response.StatusCode
	}
	eventually(t, "readiness", func() bool { return status(http.MethodGet, "/readyz") == http.StatusOK })
	n.Drain()
	if ready, put := status(http.MethodGet, "/readyz"), status(http.MethodPut, "/v1/queues/q"); ready != http.StatusServiceUnavailable || put != http.StatusCreated {
		t.Errorf("/readyz has status %d, and the API %d", ready, put)
	}
}
