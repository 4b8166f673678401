package broker

import (
	"maps"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue"
)

// setConfigs sets configs of a group or topic; pairs are names and values.
func setConfigs(t *testing.T, s *Server, kind kmsg.ConfigResourceType, name string, pairs ...string) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kind, ResourceName: name}
	for i := 0; i < len(pairs); i += 2 {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: pairs[i], Value: &pairs[i+1]})
	}
	req.Resources = append(req.Resources, r)
	wantCode(t, "configs", dial(t, s).ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, nil)
}

// awaitCoordinators waits until the coordinators of all partitions have read their logs. A
// request waits only for its own coordinator, but positions are known only if all answer.
func awaitCoordinators(t *testing.T, s *Server) {
	t.Helper()
	eventually(t, "all coordinators answer", func() bool { return !s.groups.Loading() && !s.queues.Store.Loading() })
}

// Retention keeps what a share group has not finished with, if it asks for that; while
// that is not known everything stays.
func TestRetentionKeepsQueues(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	if got := a.fetchSome(2); !maps.Equal(got, map[int64]int16{0: 1, 1: 1}) {
		t.Fatalf("a has %v", got)
	}
	a.fetch(0, accept(0, 1))
	if from := (&queue.Retention{}).From(topic.ID, 0); from != 0 {
		t.Errorf("before anything is known, retention leaves what is from %d on", from)
	}
	s.queues.Retention.Refresh()
	if from := s.queues.Retention.From(topic.ID, 0); from != math.MaxInt64 {
		t.Errorf("nobody has asked for it, and retention leaves what is from %d on", from)
	}
	setConfigs(t, s, kmsg.ConfigResourceTypeGroupConfig, "workers", "fanfold.retention.spare", "true")
	awaitCoordinators(t, s)
	s.queues.Retention.Refresh()
	if from := s.queues.Retention.From(topic.ID, 0); from != 2 {
		t.Errorf("retention leaves what is from %d on, want 2", from)
	}
	s.queues.Retention.Spared(topic.ID, 0, 500)
	if s.queues.Retention.KeptBytes() != 500 {
		t.Errorf("%d bytes are kept", s.queues.Retention.KeptBytes())
	}
	s.queues.Retention.Spared(topic.ID, 0, 0)
	if s.queues.Retention.KeptBytes() != 0 {
		t.Errorf("%d bytes are kept", s.queues.Retention.KeptBytes())
	}
}

// A topic that keeps nothing finished loses what the slowest group is through with, and
// nothing while no group reads it.
func TestFinishedRecordsAreDeleted(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	setConfigs(t, s, kmsg.ConfigResourceTypeTopic, "jobs", "fanfold.delete.finished", "true")
	_, err := s.groups.CoordinatorOf(t.Context(), "readers")
	must(t, err)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d", "e")))).ErrorCode, nil)
	r := s.node.Core.(*testNode).replica("jobs", 0)
	want := func(start int64) {
		t.Helper()
		awaitCoordinators(t, s)
		s.queues.Retention.Refresh()
		if got := r.LogStartOffset(); got != start {
			t.Errorf("the log starts at %d, want %d", got, start)
		}
	}
	want(0)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	a.fetchSome(3)
	want(0)
	a.fetch(0, accept(0, 2))
	want(3)
	commit := func(offset int64) {
		t.Helper()
		req := commitOf("readers", offset)
		req.Topics[0].Topic, req.Topics[0].Partitions[0].Partition = "jobs", 0
		wantCode(t, "commit", a.ask(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, nil)
	}
	commit(4)
	a.fetchSome(2)
	a.fetch(0, accept(3, 4))
	want(4)
	commit(5)
	want(5)
}
