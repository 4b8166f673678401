package broker

import (
	"math"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/replication"
)

// keptQueue is a broker whose group "workers" keeps its jobs in the topic "jobs", and is at offset 2
// there. No worker has ever read it.
func keptQueue(t *testing.T) (*Server, *cluster.Topic) {
	t.Helper()
	s, topic := shareBroker(t)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c")))).ErrorCode, nil)
	setConfigs(t, s, kmsg.ConfigResourceTypeGroupConfig, "workers", "fanfold.retention.spare", "true")
	_, err := s.groups.coordinatorOf(t.Context(), "workers")
	must(t, err)
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = "workers"
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 2}}}}
	c := dial(t, s)
	eventually(t, "the group begins", func() bool {
		resp := c.ask(req).(*kmsg.AlterShareGroupOffsetsResponse)
		return resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	eventually(t, "all coordinators answer", func() bool { return s.positionsHere().complete(s.node.Image()) })
	return s, topic
}

// A topic that is created again is still the queue's, and the states of the old one are deleted.
func TestRetentionAfterTopicIsCreatedAgain(t *testing.T) {
	s, old := keptQueue(t)
	node := s.node.(*testNode)
	s.retention.Refresh()
	node.mustPropose(&cluster.DeleteTopic{ID: old.ID})
	again := node.topic("jobs", 2, nil)
	for _, when := range []string{"before", "after"} {
		if from := s.retention.From(again.ID, 1); from != 0 {
			t.Errorf("%s the coordinators were asked again, retention keeps what is from %d on", when, from)
		}
		s.retention.Refresh()
	}
	s.deleteOrphanStates()
	if l, err := s.shareStates.Peek(t.Context(), share.Key{Group: "workers", Topic: old.ID}); err != nil || l.Known {
		t.Errorf("the state of the deleted topic is still there: %v", err)
	}

	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID, req.Topics = "workers", []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "jobs"}}
	wantCode(t, "delete offsets", dial(t, s).ask(req).(*kmsg.DeleteShareGroupOffsetsResponse).Topics[0].ErrorCode, nil)
	s.retention.Refresh()
	if from := s.retention.From(again.ID, 1); from != math.MaxInt64 {
		t.Errorf("the group has left the topic, and retention keeps what is from %d on", from)
	}
}

// Coordinators that do not answer stop retention only where a queue may need the records.
func TestRetentionWithoutSomeCoordinators(t *testing.T) {
	s, jobs := keptQueue(t)
	logs := s.node.(*testNode).topic("logs", 1, nil)
	for _, c := range []struct {
		offsets, states bool // whether they answer
		jobs, logs      int64
	}{
		{true, true, 2, math.MaxInt64},
		{false, true, 2, math.MaxInt64},
		{true, false, 0, math.MaxInt64},
		{false, false, 0, 0},
	} {
		image := s.node.Image()
		p, w := s.positionsHere(), s.wantedPositions(image)
		if !c.offsets {
			clear(p.offsets)
			clear(p.readers)
		}
		if !c.states {
			clear(p.states)
			clear(p.begun)
			clear(p.of)
		}
		s.keepUnread(p, nil, image, &w)
		k := sparing{positions: p, image: image}
		if jobs, logs := k.from(replication.GroupID{Topic: jobs.ID}), k.from(replication.GroupID{Topic: logs.ID}); jobs != c.jobs || logs != c.logs {
			t.Errorf("%+v: jobs are kept from %d on, logs from %d", c, jobs, logs)
		}
	}
}

// A topic is created again while its queue's coordinator does not answer.
func TestRetentionOfNewTopicWithoutCoordinator(t *testing.T) {
	s, old := keptQueue(t)
	node := s.node.(*testNode)
	s.retention.Refresh()
	before := s.retention.known.Load().positions
	node.mustPropose(&cluster.DeleteTopic{ID: old.ID})
	jobs, logs := node.topic("jobs", 1, nil), node.topic("logs", 1, nil)
	for last, wantLogs := range map[*positions]int64{before: math.MaxInt64, nil: 0} {
		image := s.node.Image()
		p, w := s.positionsHere(), s.wantedPositions(image)
		clear(p.offsets)
		clear(p.readers)
		s.keepUnread(p, last, image, &w)
		k := sparing{positions: p, image: image}
		if jobs, logs := k.from(replication.GroupID{Topic: jobs.ID}), k.from(replication.GroupID{Topic: logs.ID}); jobs != 0 || logs != wantLogs {
			t.Errorf("it has answered before: %v; jobs are kept from %d on, logs from %d", last != nil, jobs, logs)
		}
	}
}

func TestInternalTopicsRefuseLoss(t *testing.T) {
	s, _ := keptQueue(t)
	c := dial(t, s)
	for _, try := range []struct {
		topic, name, value string
		want               *kerr.Error
	}{
		{shareStateTopic, "retention.ms", "1000", kerr.InvalidConfig},
		{shareStateTopic, "retention.ms", "-1", nil},
		{shareStateTopic, "cleanup.policy", "compact", kerr.InvalidConfig},
		{shareStateTopic, "fanfold.delete.finished", "true", kerr.InvalidConfig},
		{shareStateTopic, "segment.bytes", "2000000", nil},
		{offsetsTopic, "cleanup.policy", "delete", kerr.InvalidConfig},
		{offsetsTopic, "max.message.bytes", "100", kerr.InvalidConfig},
	} {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: try.topic,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: try.name, Value: &try.value}},
		}}
		wantCode(t, try.name, c.ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, try.want)
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: shareStateTopic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}
	wantCode(t, "delete records", c.ask(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode, kerr.PolicyViolation)
}

// Whatever answer about positions or dead letters is accepted means the same when it is encoded again.
func FuzzQueueAnswers(f *testing.F) {
	p := newPositions()
	p.offsets[3], p.readers[topicReader{"workers", "jobs"}], p.begun[share.Key{Group: "workers", Topic: [16]byte{1}, Partition: 7}] = true, true, true
	p.add(cluster.TopicID{1}, 7, position{5, math.MaxInt64})
	if got := newPositions(); got.mergeWithReaders(p.encodeWithReaders()) != nil || !reflect.DeepEqual(got, p) {
		f.Fatalf("%+v, want %+v", got, p)
	}
	f.Add(p.encodeWithReaders())
	f.Add(encodeOrigins([]sharehub.Origin{{Offset: 1, Timestamp: 2}}, nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, again := newPositions(), newPositions(); p.mergeWithReaders(b) == nil {
			if err := again.mergeWithReaders(p.encodeWithReaders()); err != nil || !reflect.DeepEqual(p, again) {
				t.Errorf("%+v comes back as %+v, %v", p, again, err)
			}
		}
		if origins, err := decodeOrigins(b); err == nil && !reflect.DeepEqual(encodeOrigins(origins, nil), b) {
			t.Errorf("%x is read as %v", b, origins)
		}
	})
}

// Records that are brought back are kept at once, before retention asks how far the groups are.
func TestRetentionKeepsWhatIsBroughtBack(t *testing.T) {
	s, topic := keptQueue(t)
	s.retention.Refresh()
	must(t, s.steer(t.Context(), leaderAsk{kind: leaderBack, key: share.Key{Group: "workers", Topic: topic.ID}, offset: 1, number: 1}))
	for range 2 {
		if from := s.retention.From(topic.ID, 0); from != 1 {
			t.Errorf("retention keeps what is from %d on, want 1", from)
		}
		s.retention.Refresh()
	}
	eventually(t, "the hold ends", func() bool {
		s.retention.Refresh()
		return s.retention.heldFrom(replication.GroupID{Topic: topic.ID}) == math.MaxInt64
	})
}
