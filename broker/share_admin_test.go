//go:build ci

package broker

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// beat sends a heartbeat of the member to its group; 0 joins and -1 leaves.
func (s *sharer) beat(epoch int32) {
	s.t.Helper()
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version, req.GroupID, req.MemberID, req.MemberEpoch = 1, "workers", s.member, epoch
	if epoch == 0 {
		req.SubscribedTopicNames = []string{"jobs"}
	}
	wantCode(s.t.(*testing.T), "heartbeat", s.ask(req).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode, nil)
}

// offsets are the start offset and the lag of each partition, or the group's error.
func (s *sharer) offsets() string {
	s.t.Helper()
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Version, req.Groups = 1, []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "workers"}}
	g := s.ask(req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
	if g.ErrorCode != 0 {
		return kerr.TypedErrorForCode(g.ErrorCode).Message
	}
	out := ""
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			wantCode(s.t.(*testing.T), "offset", p.ErrorCode, nil)
			if known := p.StartOffset >= 0; known != (p.LeaderEpoch > 0) {
				s.t.Errorf("the start is %d in leader epoch %d", p.StartOffset, p.LeaderEpoch)
			}
			out += fmt.Sprintf("%s-%d from %d, lag %d;", t.Topic, p.Partition, p.StartOffset, p.Lag)
		}
	}
	return out
}

func (s *sharer) want(offsets string) {
	s.t.Helper()
	if got := s.offsets(); got != offsets {
		s.t.Errorf("the group is at %q, not at %q", got, offsets)
	}
}

func (s *sharer) alter(topic string, partition int32, offset int64) (group, one int16) {
	s.t.Helper()
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = "workers", []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}},
	}}
	resp := s.ask(req).(*kmsg.AlterShareGroupOffsetsResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode, 0
	}
	return 0, resp.Topics[0].Partitions[0].ErrorCode
}

func (s *sharer) deleteOffsets() int16 {
	s.t.Helper()
	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID, req.Topics = "workers", []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "jobs"}}
	resp := s.ask(req).(*kmsg.DeleteShareGroupOffsetsResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].ErrorCode
}

func (s *sharer) deleteGroup() int16 {
	s.t.Helper()
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{"workers"}
	return s.ask(req).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
}

// An administrator sees how far a share group is, and has it begin elsewhere, while the
// partition's leader has what it did in memory. What is deleted is begun anew.
func TestShareGroupAdministration(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	_, err := s.groups.CoordinatorOf(t.Context(), "workers")
	must(t, err)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d", "e", "f")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	a.beat(0)
	a.want("jobs-0 from -1, lag -1;")
	if got := a.fetchSome(4); !maps.Equal(got, map[int64]int16{0: 1, 1: 1, 2: 1, 3: 1}) {
		t.Fatalf("a has %v", got)
	}
	a.fetch(0, accept(0, 0), accept(2, 2))
	a.want("jobs-0 from 1, lag 4;")

	group, _ := a.alter("jobs", 0, 3)
	wantCode(t, "altering a group with members", group, kerr.NonEmptyGroup)
	wantCode(t, "deleting offsets of a group with members", a.deleteOffsets(), kerr.NonEmptyGroup)
	wantCode(t, "deleting a group with members", a.deleteGroup(), kerr.NonEmptyGroup)
	a.beat(-1)

	_, one := a.alter("jobs", 7, 3)
	wantCode(t, "altering a partition that does not exist", one, kerr.UnknownTopicOrPartition)
	_, one = a.alter("none", 0, 3)
	wantCode(t, "altering a topic that does not exist", one, kerr.UnknownTopicOrPartition)
	_, one = a.alter("jobs", 0, -5)
	wantCode(t, "altering to a negative offset", one, kerr.InvalidRequest)
	a.want("jobs-0 from 1, lag 4;")

	for _, to := range []int64{5, 2} {
		_, one = a.alter("jobs", 0, to)
		wantCode(t, "altering", one, nil)
		a.want(fmt.Sprintf("jobs-0 from %d, lag %d;", to, 6-to))
		if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{to: 1}) {
			t.Errorf("a has %v, after the group was set to %d", got, to)
		}
	}

	wantCode(t, "deleting offsets", a.deleteOffsets(), nil)
	a.want("")
	if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{0: 1}) {
		t.Errorf("a has %v, after the group's offsets were deleted", got)
	}
	a.beat(0)
	a.beat(-1)
	a.fetch(0, accept(0, 0))
	a.want("jobs-0 from 1, lag 5;")

	wantCode(t, "deleting", a.deleteGroup(), nil)
	a.want("GROUP_ID_NOT_FOUND")
	wantCode(t, "deleting what is deleted", a.deleteGroup(), kerr.GroupIDNotFound)
	if got := a.fetchSome(2); !maps.Equal(got, map[int64]int16{0: 1, 1: 1}) {
		t.Errorf("a has %v, after the group was deleted", got)
	}

	// A group that is to come can have offsets before.
	wantCode(t, "deleting", a.deleteGroup(), kerr.GroupIDNotFound)
	_, one = a.alter("jobs", 0, 4)
	wantCode(t, "altering a group to come", one, nil)
	a.want("jobs-0 from 4, lag 2;")
}
