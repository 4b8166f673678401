//go:build ci

package broker

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/deadletter"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// laggingNode shows old metadata until it is asked to catch up.
type laggingNode struct {
	*testNode
	old    atomic.Pointer[cluster.Image] // nil: it does not lag
	cutOff atomic.Bool                   // it cannot catch up
}

func (n *laggingNode) Image() *cluster.Image {
	if old := n.old.Load(); old != nil {
		return old
	}
	return n.testNode.Image()
}

func (n *laggingNode) CatchUp(context.Context) error {
	if n.cutOff.Load() {
		return kerr.LeaderNotAvailable
	}
	n.old.Store(nil)
	return nil
}

// laggingBroker returns a broker that has heard nothing of the topic "jobs".
func laggingBroker(t *testing.T) (*Server, *laggingNode, *cluster.Topic) {
	t.Helper()
	n := &laggingNode{testNode: newTestNode(t)}
	n.static["share.coordinator.state.topic.num.partitions"] = "1"
	n.old.Store(n.Image())
	s := pipeServer(t, n, Config{})
	t.Cleanup(func() { closeServer(t, s, n.testNode) })
	return s, n, n.topic("jobs", 1, nil)
}

func TestShareGroupBeginsByCurrentConfig(t *testing.T) {
	s, n, topic := laggingBroker(t)
	must(t, n.CatchUp(t.Context()))
	wantCode(t, "produce", producedPartition(t, dialPipe(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b")))).ErrorCode, nil)
	before := n.Image()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: ptr("earliest")}},
	}}
	wantCode(t, "configs", ask[*kmsg.IncrementalAlterConfigsResponse](dialPipe(t, s), 1, req).Resources[0].ErrorCode, nil)
	n.old.Store(before)
	if start, err := s.queues.Begin(t.Context(), share.Key{Group: "workers", Topic: topic.ID}, n.replica("jobs", 0), true); start != 0 || err != nil {
		t.Errorf("the group begins at %d (%v), want 0", start, err)
	}
}

// A node that cannot catch up takes no topic for deleted, and no state for missing.
func TestNoDecisionFromLaggingMetadata(t *testing.T) {
	s, n, topic := laggingBroker(t)
	n.cutOff.Store(true)
	k := share.Key{Group: "workers", Topic: topic.ID}
	_, last := deadletter.New(s.host, &s.node, peercall.New(s.host, &s.node), nil).Last(t.Context(), share.Producer{Topic: topic.ID})
	_, peek := s.queues.Store.Peek(t.Context(), k)
	_, begin := s.queues.Begin(t.Context(), k, n.replica("jobs", 0), true)
	for what, err := range map[string]error{
		"the last dead letter": last, "a look at a state": peek, "the start of a group": begin,
		"the deletion of a state": s.queues.Store.Delete(t.Context(), k),
		"a restart of a group":    s.queues.Rewind(t.Context(), []share.Key{k}, func(int) int64 { return 0 })[0],
	} {
		if !errors.Is(err, kerr.LeaderNotAvailable) {
			t.Errorf("%s: %v, want LEADER_NOT_AVAILABLE", what, err)
		}
	}
	if err := s.transactions.Verify(t.Context(), "payments", transaction.Producer{}, nil, false); !errors.Is(err, kerr.CoordinatorNotAvailable) {
		t.Errorf("a question about a transaction: %v, want COORDINATOR_NOT_AVAILABLE", err)
	}
}

// The coordinator of a new queue's group may not have heard of its topic yet.
func TestShareGroupBeginsInATopicThatIsNew(t *testing.T) {
	s, n, _ := laggingBroker(t)
	client := &sharer{testClient: dialPipe(t, s)}
	must(t, n.CatchUp(t.Context()))
	wantCode(t, "coordinator", ask[*kmsg.FindCoordinatorResponse](client.testClient, 0, &kmsg.FindCoordinatorRequest{CoordinatorKey: "workers"}).ErrorCode, nil)
	before := n.Image()
	n.topic("new", 1, nil)
	n.old.Store(before)

	n.cutOff.Store(true)
	group, _ := client.alter("new", 0, 0)
	wantCode(t, "a node that cannot catch up", group, kerr.CoordinatorNotAvailable)
	n.cutOff.Store(false)
	group, partition := client.alter("new", 0, 0)
	wantCode(t, "the group", group, nil)
	wantCode(t, "the partition", partition, nil)
	_, partition = client.alter("missing", 0, 0)
	wantCode(t, "a topic that does not exist", partition, kerr.UnknownTopicOrPartition)
}
