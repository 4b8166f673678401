//go:build ci

package broker

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Sessions of several sizes take turns, and each answer has only what belongs to it. Each record is
// accepted in an entry of its own, so requests name partitions twice.
func TestShareFetchOfManyPartitions(t *testing.T) {
	node := newTestNode(t)
	s := testServer(t, node, Config{})
	beginEarliest(t, s)
	for i, partitions := range []int32{3, fewPartitions + 4, 1, fewPartitions} {
		name := fmt.Sprint("jobs-", i)
		member := &sharer{testClient: dial(t, s), topic: node.topic(name, partitions, nil).ID, member: name}
		var named []kmsg.ShareFetchRequestTopicPartition
		for p := range partitions {
			wantCode(t, "produce", producedPartition(t, member.ask(produceRequest(name, p, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
			named = append(named, kmsg.ShareFetchRequestTopicPartition{Partition: p})
		}
		got := map[[2]int64]bool{}
		for tries := 0; len(named) > 0 || len(got) < 2*int(partitions); tries++ {
			if tries > 200 {
				t.Fatalf("of %d partitions it got %v", partitions, got)
			}
			named = member.acceptEach(named, got)
		}
		for p := range partitions {
			l, err := s.queues.Store.Peek(t.Context(), share.Key{Group: "workers", Topic: member.topic, Partition: p})
			if must(t, err); l.State.Start() != 2 {
				t.Errorf("partition %d of %d is finished up to offset %d", p, partitions, l.State.Start())
			}
		}
	}
	if n := len(node.Image().Topic(queue.StateTopic).Partitions); n != 1 {
		t.Errorf("one node has its states in %d partitions", n)
	}
}

// acceptEach fetches, notes partition and offset of what it gets, and returns the acknowledgements.
func (s *sharer) acceptEach(named []kmsg.ShareFetchRequestTopicPartition, got map[[2]int64]bool) (next []kmsg.ShareFetchRequestTopicPartition) {
	req := kmsg.NewPtrShareFetchRequest()
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, new("workers"), &s.member, s.epoch
	req.MaxWaitMillis, req.MaxRecords, req.MaxBytes = 100, 8, 1<<20
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: s.topic, Partitions: named}}
	s.epoch++
	resp := s.ask(req).(*kmsg.ShareFetchResponse)
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			if topic.TopicID != s.topic || p.ErrorCode != 0 || p.AcknowledgeErrorCode != 0 {
				s.t.Fatalf("the answer has %+v", topic)
			}
			for _, a := range p.AcquiredRecords {
				for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
					at := [2]int64{int64(p.Partition), offset}
					if got[at] {
						s.t.Fatalf("%v comes twice", at)
					}
					got[at] = true
					one := kmsg.ShareFetchRequestTopicPartition{Partition: p.Partition}
					one.AcknowledgementBatches = append(one.AcknowledgementBatches, accept(offset, offset))
					next = append(next, one)
				}
			}
		}
	}
	return next
}
