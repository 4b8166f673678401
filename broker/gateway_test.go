package broker

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// A node of an earlier release knows neither the calls nor the key for receipts.
func TestGatewaysWaitForAllNodes(t *testing.T) {
	n := newTestNode(t)
	n.mu.machine = cluster.NewMachine()
	n.mustPropose(&cluster.BootstrapCluster{ClusterID: testClusterID, FeatureLevel: node.GatewaysLevel - 1, TimeMs: 1})
	s := testServer(t, n, Config{})
	service := queueapi.New(s.Queues(queue.Internal{}), s.Gate(queue.Internal{}), queueapi.NewMemory(0))
	defer service.Close(t.Context())
	q := queueapi.Queue{Topic: "q", Group: "q"}
	_, create := service.Create(t.Context(), queue.Caller{}, queuewire.Spec{Queue: q})
	_, publish := service.Publish(t.Context(), queue.Caller{}, q.Topic, []queueapi.Message{{}})
	_, take := service.Take(t.Context(), queue.Caller{}, q, queueapi.Take{Max: 1})
	_, settle := service.Settle(t.Context(), queue.Caller{}, q, []string{""}, queueapi.Outcome{Verdict: queueapi.Ack})
	for _, err := range []error{create, publish, take, settle} {
		if err == nil || !strings.Contains(err.Error(), "feature level 6") {
			t.Errorf("the error is %v; want one that names the level", err)
		}
	}
}

func FuzzClientRequest(f *testing.F) {
	f.Add(encodeClientRequest(queue.Caller{Principal: principal.User("ada"), Address: netip.MustParseAddrPort("[::1]:5"), Listener: "HTTP"}, []byte("frame")))
	f.Add(encodeClientRequest(queue.Caller{}, nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, frame, err := parseClientRequest(b); err == nil {
			if again, rest, err := parseClientRequest(encodeClientRequest(c, frame)); err != nil || again != c || !bytes.Equal(rest, frame) {
				t.Errorf("%+v became %+v, %v", c, again, err)
			}
		}
	})
}
