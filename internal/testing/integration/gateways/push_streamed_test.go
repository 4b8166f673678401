//go:build ci || processes

package gateways_test

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

func TestStreamedAnswerCountsAtItsEnd(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"push_timeout":"10s"`, func(r *pushRig) {
		var finished atomic.Int64
		l, err := r.EndpointHost().Listen(80)
		r.Must(err)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body, _ := io.ReadAll(req.Body)
			_ = http.NewResponseController(w).Flush() // sends the status 200
			switch string(body) {
			case "crash":
				wait.For(req.Context(), time.Second)
				panic(http.ErrAbortHandler)
			case "hang":
				<-req.Context().Done()
			case "slow":
				if wait.For(req.Context(), 4*time.Second) {
					finished.Add(1)
				}
			}
		})}
		go func() { _ = server.Serve(l) }()
		r.T.Cleanup(func() { _ = server.Close() })
		r.publish("slow", "crash", "hang")
		r.drain(2)
		if n := finished.Load(); n != 1 {
			t.Errorf("the slow handler has finished %d times, want once", n)
		}
	})
}
