package services_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// A producer keeps its id when it follows its address to another cluster.
func TestClustersHaveTheirOwnProducerIDs(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		first, _, err := r.source.Connect().ProducerID(t.Context())
		must(t, err)
		second, _, err := r.target.Connect().ProducerID(t.Context())
		must(t, err)
		if first == second || min(first, second) < 1<<51 || max(first, second) >= 1<<53 {
			t.Errorf("the first producers have the ids %d and %d", first, second)
		}
	})
}

// finishOrders publishes jobs to the orders queue, and acknowledges them.
func finishOrders(r *simrig.Rig, values ...string) {
	for _, value := range values {
		r.Call(http.MethodPost, "topics/orders/messages", value)
		receipt := r.Call(http.MethodPost, "queues/orders/take?wait=5s", "").Messages[0].Receipt
		r.Call(http.MethodPost, "queues/orders/ack", `{"receipts":["`+receipt+`"]}`)
	}
}

func TestMirrorIgnoresPositionsOfARestoredSource(t *testing.T) {
	for _, event := range []string{"mirror restarts", "source deletes its records"} {
		t.Run(event, func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				r.source.Call(http.MethodPut, "queues/orders", `{"partitions":1}`)
				finishOrders(r.source, "early")
				commitAt(r.source, "billing", 1)
				restore := r.source.Node(1).Backup()
				must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
				stop := r.run(r.config())
				r.awaitSame("orders", 3)
				r.target.Pass(10 * time.Second)
				restore()
				r.source.Mend()
				r.awaitText("orders", "has gone back")
				finishOrders(r.source, "x", "y", "z")
				commitAt(r.source, "billing", 4)

				cfg := r.config()
				if event == "mirror restarts" {
					stop()
					stop = r.run(r.config())
				} else {
					must(t, deleteBefore(r.source, "orders", 0, 4))
					cfg.Source = nil
				}
				r.target.Pass(20 * time.Second)
				if cfg.Source == nil {
					stop()
				}
				_, err := r.promote(cfg, mirror.PromoteOptions{Force: true}, "orders")
				must(t, err)
				r.target.Pass(10 * time.Second)
				r.target.WantJobs("orders", "a:1 b:1 ")
				if got := committedAt(r.target, "billing").At; got != 1 {
					t.Errorf("the group has read one record of the copy, and resumes at %d", got)
				}
			})
		})
	}
}
