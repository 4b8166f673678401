package broker

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
)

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
	s.queues.DeleteOrphanStates()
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
