//go:build ci || processes

package services_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/wait"
)

// slowFetches is a client hook that delays each fetch response, as a distant source does.
type slowFetches struct{ ctx context.Context }

func (s slowFetches) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		wait.For(s.ctx, 300*time.Millisecond)
	}
}

// All writes of the slower mirror are refused, because the faster mirror has already stored those batches.
func TestTwoMirrorsReportNoProblem(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/orders", `{"partitions":1}`)
		r.run(r.config())
		r.awaitSame("orders", 0)
		slow := r.config()
		slow.Source = r.source.Connect(append(mirror.ClientOptions(), kgo.WithHooks(slowFetches{t.Context()}))...)
		r.run(slow)

		const records = 300
		for range records {
			must(t, write(r.source.Client, t, "orders", 0, "paper"))
			r.source.Pass(100 * time.Millisecond)
			if s := r.statusOf("orders"); len(s.Problems) > 0 {
				t.Fatalf("the mirror is %s: %q", s.State, s.Problems)
			}
		}
		r.awaitSame("orders", records)
	})
}
