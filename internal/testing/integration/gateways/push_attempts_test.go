package gateways_test

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestHistoryKeepsTheStartOfAResponseBody(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":1`, func(r *pushRig) {
		l, err := r.EndpointHost().Listen(80)
		r.Must(err)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			_, _ = io.WriteString(w, "no such customer"+strings.Repeat(".", 5000))
		})}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
		r.publish("job")
		r.drain(1)
		var shown admin.ShownJob
		r.call(http.MethodGet, "jobs/jobs:0:0", "", &shown)
		a := shown.History.Attempts[0]
		if !strings.HasPrefix(a.Error.Message, "push: 500 Internal Server Error\nno such customer...") || a.Worker != "push on node-1" {
			t.Errorf("the attempt is %+v", a)
		}
	})
}

// A job of a take that was under way would stay locked for the push timeout of five minutes.
func TestStoppingPusherLeavesNoJobLocked(t *testing.T) {
	withPush(t, 3, `,"partitions":3`, func(r *pushRig) {
		r.serve(accept)
		for round := range 4 {
			pusher := r.describe().Push.Node
			r.asked = pusher%3 + 1
			var publishing sync.WaitGroup
			publishing.Go(func() {
				for range 20 {
					r.call(http.MethodPost, "topics/jobs/messages", "job", &struct{}{})
				}
			})
			r.Pass(time.Duration(10+7*round) * time.Millisecond)
			r.Node(pusher).Drain()
			if locked := *r.describe().Locked; locked > 0 {
				t.Fatalf("%d jobs are locked when node %d has drained", locked, pusher)
			}
			publishing.Wait()
			r.Must(r.Node(pusher).Stop())
			r.Mend()
			r.drain(0)
		}
	})
}
