//go:build ci || processes

package gateways_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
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

// A node may exit as soon as its pusher's take has returned. A job of that take would stay locked for the push timeout.
func TestCancelledPushTakeLeavesNoJobLocked(t *testing.T) {
	cfg := simtest.Config{Seed: 1, Nodes: 3, HTTP: true, Network: simnet.Config{MinDelay: 5 * time.Millisecond, MaxDelay: 5 * time.Millisecond}}
	simrig.Run(t, cfg, func(r *simrig.Rig) {
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		r.Call(http.MethodPost, "topics/jobs/messages", "first")
		r.WantJobs("jobs", "first:1 ") // the queue's state is loaded now
		r.Call(http.MethodPost, "topics/jobs/messages", "second")
		pusher := r.Node(r.LeaderOf("jobs").ID%3 + 1)
		ctx, cancel := context.WithCancel(r.T.Context())
		defer cancel()
		cancelOnTheWay := func(context.Context) (func(), error) {
			time.AfterFunc(7*time.Millisecond, cancel)
			return func() {}, nil
		}
		take := queueapi.Take{Max: 1, Visibility: time.Hour, Insist: true, Turn: cancelOnTheWay}
		if jobs, err := pusher.Queues().Take(ctx, queueapi.Itself("push"), queueapi.Queue{Topic: "jobs", Group: "jobs"}, take); err == nil {
			r.T.Fatalf("the cancelled take gets %v", jobs)
		}
		pusher.Kill(crashfs.DropAll, false)
		r.Mend()
		r.WantJobs("jobs", "second:1 ")
	})
}
