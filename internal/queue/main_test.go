package queue

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls until ok, or fails the test.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for !ok() {
		if !wait.For(ctx, time.Millisecond) {
			t.Fatalf("%s: not in time", what)
		}
	}
}

func openNode(t *testing.T) *node.Node {
	t.Helper()
	n, err := node.Open(t.Context(), node.Options{
		DataDir: t.TempDir(), NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler),
		Static:    map[string]string{"offsets.topic.num.partitions": "2", "share.coordinator.state.topic.num.partitions": "2"},
		Listeners: []cluster.Listener{{Name: "KAFKA", Host: "kafka.example", Port: 9092}},
	})
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	return n
}

// newService returns a Service without a Kafka server. It is not started.
func newService(t *testing.T, n interface {
	Node
	host.Node
	peercall.Node
}) *Service {
	h := host.New(n, slog.New(slog.DiscardHandler))
	with := coordinators.Config{Host: h, Node: n, Peers: peercall.New(h, n)}
	groups := coordinators.NewGroups(with)
	h.Start()
	t.Cleanup(func() {
		h.Stop()
		h.Wait()
	})
	return New(Config{Host: h, Node: n, Peers: with.Peers, Groups: groups, Transactions: coordinators.NewTransactions(with, groups)})
}

func createTopic(t *testing.T, s *Service, name string, partitions int32) *cluster.Topic {
	t.Helper()
	topic, err := s.host.CreateInternal(t.Context(), cluster.TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: 1})
	must(t, err)
	return topic
}
