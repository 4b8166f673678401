package coordinators

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// laggingNode has only metadata. It shows old metadata until it is asked to catch up.
type laggingNode struct {
	*node.Node // nil: the other methods are not called
	t          *testing.T
	machine    *cluster.Machine
	index      uint64
	newest     atomic.Pointer[cluster.Image]
	old        atomic.Pointer[cluster.Image] // nil: it does not lag
	cutOff     atomic.Bool                   // it cannot catch up
}

func newLaggingNode(t *testing.T) *laggingNode {
	n := &laggingNode{t: t, machine: cluster.NewMachine()}
	n.mustPropose(&cluster.BootstrapCluster{ClusterID: "Zm9sZGVkLXBhcGVyLWZvcg", FeatureLevel: node.FeatureLevel, TimeMs: 1})
	n.mustPropose(&cluster.RegisterNode{Node: cluster.Node{
		ID: 1, Directory: [16]byte{1}, MinFeatureLevel: node.LowestFeatureLevel, MaxFeatureLevel: node.FeatureLevel, Version: "test",
		Listeners: []cluster.Listener{{Name: "KAFKA", Host: "kafka.example", Port: 9092}},
	}})
	return n
}

func (n *laggingNode) mustPropose(cmd cluster.Command) {
	n.t.Helper()
	n.index++
	if err := n.machine.Apply(n.index, cluster.Encode(cmd)).Err; err != nil {
		n.t.Fatal(err)
	}
	n.newest.Store(n.machine.Image())
}

func (n *laggingNode) topic(name string, partitions int32) *cluster.Topic {
	n.t.Helper()
	spec := cluster.TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: 1}
	cmd, err := cluster.NewCreateTopic(n.newest.Load(), host.NewTopicID(), 1, spec, cluster.Defaults{})
	if err != nil {
		n.t.Fatal(err)
	}
	n.mustPropose(cmd)
	return n.newest.Load().Topic(name)
}

func (n *laggingNode) NodeID() int32 { return 1 }

func (n *laggingNode) Image() *cluster.Image { return cmp.Or(n.old.Load(), n.newest.Load()) }

func (n *laggingNode) Leader([16]byte, int32) node.Leadership {
	return node.Leadership{Node: -1, Epoch: -1}
}

func (n *laggingNode) CatchUp(context.Context) error {
	if n.cutOff.Load() {
		return kerr.LeaderNotAvailable
	}
	n.old.Store(nil)
	return nil
}

func testConfig(t *testing.T, n interface {
	Node
	host.Node
	peercall.Node
}) Config {
	h := host.New(n, slog.New(slog.DiscardHandler))
	t.Cleanup(func() {
		h.Stop()
		h.Wait()
	})
	return Config{Host: h, Node: n, Peers: peercall.New(h, n)}
}

// laggingTransactions returns coordinators that have heard nothing of the topic "jobs".
func laggingTransactions(t *testing.T) (*Transactions, *laggingNode, *cluster.Topic) {
	n := newLaggingNode(t)
	n.old.Store(n.Image())
	cfg := testConfig(t, n)
	return NewTransactions(cfg, NewGroups(cfg)), n, n.topic("jobs", 1)
}

// A marker counts as written without a write only if current metadata lacks its partition.
func TestMarkerOfUnknownTopicWaitsForMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n, topic := laggingTransactions(t)
		n.cutOff.Store(true)
		var done atomic.Bool
		e := &ending{leads: func() bool { return true }, done: func() { done.Store(true) }}
		e.left.Store(1)
		s.markers.send([]*markerWrite{{of: e, Marker: Marker{Topic: "jobs"}}})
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
	s, n, old := laggingTransactions(t)
	n.old.Store(n.newest.Load())
	n.mustPropose(&cluster.DeleteTopic{ID: old.ID})
	again := n.topic("jobs", 1)
	asked := kmsg.AddPartitionsToTxnRequestTransaction{
		TransactionalID: "t", Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "jobs", Partitions: []int32{0}}},
	}
	asked.Topics[0].UnknownTags.Set(tagJoinTopicID, again.ID[:])
	n.cutOff.Store(true)
	if code := s.addToTransaction(t.Context(), &asked, false, true)("jobs", 0); code != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("a join is answered with %v", kerr.ErrorForCode(code))
	}
	n.cutOff.Store(false)
	if s.addToTransaction(t.Context(), &asked, false, true); n.Image().Topic("jobs").ID != again.ID {
		t.Error("the coordinator still knows the old topic")
	}
}
