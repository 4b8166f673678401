package broker

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/transaction"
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

// A marker counts as written without a write only if current metadata lacks its partition.
func TestMarkerOfUnknownTopicWaitsForMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n, topic := laggingBroker(t)
		n.cutOff.Store(true)
		n.elects.Store(true) // nobody takes the marker
		var done atomic.Bool
		e := &ending{leads: func() bool { return true }, done: func() { done.Store(true) }}
		e.left.Store(1)
		s.transactions.markers.send([]*markerWrite{{of: e, marker: marker{topic: "jobs"}}})
		want := func(when string, ended bool) {
			t.Helper()
			time.Sleep(time.Minute) // virtual time
			if done.Load() != ended {
				t.Fatalf("%s: the transaction has ended: %t", when, !ended)
			}
		}
		want("while the metadata lags", false)
		n.cutOff.Store(false)
		want("when the topic is known", false)
		n.mustPropose(&cluster.DeleteTopic{ID: topic.ID})
		want("when the topic is deleted", true)
	})
}

// A coordinator that knows an earlier topic of the same name catches up before a partition of the new
// one joins a transaction. Otherwise it would write the marker to the old topic.
func TestJoinOfATopicThatWasMadeAgain(t *testing.T) {
	s, n, old := laggingBroker(t)
	n.old.Store(n.testNode.Image())
	n.mustPropose(&cluster.DeleteTopic{ID: old.ID})
	again := n.topic("jobs", 1, nil)
	asked := kmsg.AddPartitionsToTxnRequestTransaction{
		TransactionalID: "t", Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "jobs", Partitions: []int32{0}}},
	}
	asked.Topics[0].UnknownTags.Set(tagJoinTopicID, again.ID[:])
	n.cutOff.Store(true)
	wantCode(t, "join", s.addToTransaction(t.Context(), &asked, 2, joinsVersion)("jobs", 0), kerr.CoordinatorLoadInProgress)
	n.cutOff.Store(false)
	if s.addToTransaction(t.Context(), &asked, 2, joinsVersion); n.Image().Topic("jobs").ID != again.ID {
		t.Error("the coordinator still knows the old topic")
	}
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
	if start, err := s.beginShare(t.Context(), share.Key{Group: "workers", Topic: topic.ID}, n.replica("jobs", 0)); start != 0 || err != nil {
		t.Errorf("the group begins at %d (%v), want 0", start, err)
	}
}

// A node that cannot catch up takes no topic for deleted, and no state for missing.
func TestNoDecisionFromLaggingMetadata(t *testing.T) {
	s, n, topic := laggingBroker(t)
	n.cutOff.Store(true)
	k := share.Key{Group: "workers", Topic: topic.ID}
	_, last := shareLetters{s}.Last(t.Context(), share.Producer{Topic: topic.ID})
	_, peek := s.shareStates.Peek(t.Context(), k)
	_, begin := s.beginShare(t.Context(), k, n.replica("jobs", 0))
	for what, err := range map[string]error{
		"the last dead letter": last, "a look at a state": peek, "the start of a group": begin,
		"the deletion of a state": s.shareStates.Delete(t.Context(), k),
		"a restart of a group":    s.restartShares(t.Context(), []share.Key{k}, func(int) int64 { return 0 })[0],
	} {
		if !errors.Is(err, kerr.LeaderNotAvailable) {
			t.Errorf("%s: %v, want LEADER_NOT_AVAILABLE", what, err)
		}
	}
	if err := s.transactions.verify(t.Context(), "payments", transaction.Producer{}, nil, false); !errors.Is(err, kerr.CoordinatorNotAvailable) {
		t.Errorf("a question about a transaction: %v, want COORDINATOR_NOT_AVAILABLE", err)
	}
}
