//go:build ci

package broker

import (
	"maps"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/retention"
	"github.com/fanfold/fanfold/internal/queue/share"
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
	if from := (&retention.Retention{}).From(topic.ID, 0); from != 0 {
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
	s.queues.Retention.Spared([16]byte{1}, 0, 70) // of a topic that is deleted since
	s.queues.Retention.Refresh()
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

// keptQueue is a broker whose group "workers" keeps its jobs in the topic "jobs", and is at offset 2
// there. No worker has ever read it.
func keptQueue(t *testing.T) (*Server, *cluster.Topic) {
	t.Helper()
	s, topic := shareBroker(t)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c")))).ErrorCode, nil)
	setConfigs(t, s, kmsg.ConfigResourceTypeGroupConfig, "workers", "fanfold.retention.spare", "true")
	_, err := s.groups.CoordinatorOf(t.Context(), "workers")
	must(t, err)
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = "workers"
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 2}}}}
	c := dial(t, s)
	eventually(t, "the group begins", func() bool {
		resp := c.ask(req).(*kmsg.AlterShareGroupOffsetsResponse)
		return resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	awaitCoordinators(t, s)
	return s, topic
}

// A topic that is created again is still the queue's, and the states of the old one are deleted.
func TestRetentionAfterTopicIsCreatedAgain(t *testing.T) {
	s, old := keptQueue(t)
	node := s.node.Core.(*testNode)
	s.queues.Retention.Refresh()
	node.mustPropose(&cluster.DeleteTopic{ID: old.ID})
	again := node.topic("jobs", 2, nil)
	for _, when := range []string{"before", "after"} {
		if from := s.queues.Retention.From(again.ID, 1); from != 0 {
			t.Errorf("%s the coordinators were asked again, retention keeps what is from %d on", when, from)
		}
		s.queues.Retention.Refresh()
	}
	s.queues.CheckStates()
	if l, err := s.queues.Store.Peek(t.Context(), share.Key{Group: "workers", Topic: old.ID}); err != nil || l.Known {
		t.Errorf("the state of the deleted topic is still there: %v", err)
	}

	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID, req.Topics = "workers", []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "jobs"}}
	wantCode(t, "delete offsets", dial(t, s).ask(req).(*kmsg.DeleteShareGroupOffsetsResponse).Topics[0].ErrorCode, nil)
	s.queues.Retention.Refresh()
	if from := s.queues.Retention.From(again.ID, 1); from != math.MaxInt64 {
		t.Errorf("the group has left the topic, and retention keeps what is from %d on", from)
	}
}

func TestInternalTopicsRefuseLoss(t *testing.T) {
	s, _ := keptQueue(t)
	c := dial(t, s)
	for _, try := range []struct {
		topic, name, value string
		want               *kerr.Error
	}{
		{queue.StateTopic, "retention.ms", "1000", kerr.InvalidConfig},
		{queue.StateTopic, "retention.ms", "-1", nil},
		{queue.StateTopic, "cleanup.policy", "compact", kerr.InvalidConfig},
		{queue.StateTopic, "fanfold.delete.finished", "true", kerr.InvalidConfig},
		{queue.StateTopic, "segment.bytes", "2000000", nil},
		{coordinators.OffsetsTopic, "cleanup.policy", "delete", kerr.InvalidConfig},
		{coordinators.OffsetsTopic, "max.message.bytes", "100", kerr.InvalidConfig},
	} {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: try.topic,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: try.name, Value: &try.value}},
		}}
		wantCode(t, try.name, c.ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, try.want)
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: queue.StateTopic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}
	wantCode(t, "delete records", c.ask(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode, kerr.PolicyViolation)
}
