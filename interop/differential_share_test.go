package interop

import (
	"encoding/base64"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareGroupsArea sends the requests by which members of share groups join and leave, and
// those that describe and change groups (KIP-932).
func shareGroupsArea(p *pair) {
	p.awaitCoordinators()
	p.topic("sg", 2)
	p.produce("records", 9, -1, "sg", 0, simple("a", "b", "c"))
	p.awaitShareStates("sg")
	p.shareLife()
	p.refusedShareHeartbeats()
	p.groupsOfOtherTypes()
	p.shareOffsets()
}

// awaitShareStates waits until a broker can store what a share group does: Kafka makes the
// topic for it when the first group needs it.
func (p *pair) awaitShareStates(topic string) {
	p.t.Helper()
	for _, s := range []*side{p.kafka, p.fanfold} {
		for deadline := time.Now().Add(time.Minute); ; {
			find := kmsg.NewPtrFindCoordinatorRequest()
			find.Version, find.CoordinatorType = 6, 2
			for n := range 2 {
				id := s.ids[topic]
				find.CoordinatorKeys = append(find.CoordinatorKeys, fmt.Sprintf("warm:%s:%d", base64.RawURLEncoding.EncodeToString(id[:]), n))
			}
			_, err := s.wire.ask(find)
			alter := alterShareRequest("warm", topic, 0, 0)
			if resp, wrong := s.wire.ask(alter); err == nil && wrong == nil {
				got := resp.(*kmsg.AlterShareGroupOffsetsResponse)
				if got.ErrorCode == 0 && got.Topics[0].Partitions[0].ErrorCode == 0 {
					break
				}
			}
			if time.Now().After(deadline) {
				p.t.Fatalf("%s: share groups cannot store their state", s.name)
			}
			<-time.After(50 * time.Millisecond)
		}
		if _, err := s.wire.ask(deleteGroupsRequest("warm")); err != nil {
			p.t.Fatal(err)
		}
	}
}

func shareHeartbeatRequest(group, member string, epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatRequest {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.MemberEpoch, req.SubscribedTopicNames = group, member, epoch, topics
	return req
}

func shareDescribeRequest(groups ...string) *kmsg.ShareGroupDescribeRequest {
	req := kmsg.NewPtrShareGroupDescribeRequest()
	req.GroupIDs = groups
	return req
}

// shareMember joins a share group and waits for partitions: a broker may answer first and
// assign later.
func (p *pair) shareMember(group, member, topic string) {
	p.t.Helper()
	p.do("given to "+member, 1, func(s *side) (kmsg.Response, error) {
		s.memberNames[member] = member
		req := shareHeartbeatRequest(group, member, 0, topic)
		req.Version = 1
		for deadline := time.Now().Add(time.Minute); ; {
			resp, err := s.wire.ask(req)
			if err != nil {
				return resp, err
			}
			got := resp.(*kmsg.ShareGroupHeartbeatResponse)
			if got.ErrorCode != 0 || got.Assignment != nil && len(got.Assignment.TopicPartitions) > 0 || time.Now().After(deadline) {
				s.joinedAt, got.MemberEpoch = got.MemberEpoch, 0
				return got, nil
			}
			req.MemberEpoch, req.SubscribedTopicNames = got.MemberEpoch, nil
			<-time.After(50 * time.Millisecond)
		}
	}, false)
}

// shareLife is the life of a group: one member, a second one, none.
func (p *pair) shareLife() {
	p.t.Helper()
	const group, first, second = "sg-life", "AAAAAAAAAAAAAAAAAAAAAA", "BBBBBBBBBBBBBBBBBBBBBB"
	beat := func(what, member string, epoch int32, topics ...string) {
		p.t.Helper()
		p.ask(what, 1, func(s *side) kmsg.Request {
			return shareHeartbeatRequest(group, member, s.memberEpoch(epoch), topics...)
		})
	}
	describe := func(what string) {
		p.t.Helper()
		p.ask("describe"+what, 1, func(*side) kmsg.Request { return shareDescribeRequest(group) })
		p.ask("delete"+what, 2, func(*side) kmsg.Request { return deleteGroupsRequest(group) })
	}
	p.shareMember(group, first, "sg")
	beat("nothing new", first, 1)
	beat("the same topics", first, 1, "sg")
	describe(" with one member")
	beat("an epoch too high", first, 9)
	beat("a member that there is not", second, 1)
	beat("leaving of a member that there is not", second, -1)
	p.shareMember(group, second, "sg")
	beat("nothing new for the second", second, 1)
	beat("leave", first, -1)
	beat("leave again", first, -1)
	beat("after it left", first, 1)
	beat("the second leaves", second, -1)
	describe(" without members")
	beat("after the group was deleted", second, 1)
}

// refusedShareHeartbeats are requests that no broker takes.
func (p *pair) refusedShareHeartbeats() {
	p.t.Helper()
	empty := ""
	for _, c := range []struct {
		label string
		build func(req *kmsg.ShareGroupHeartbeatRequest)
	}{
		{"no group", func(req *kmsg.ShareGroupHeartbeatRequest) { req.GroupID = "" }},
		{"no member id", func(req *kmsg.ShareGroupHeartbeatRequest) { req.MemberID = "" }},
		{"empty rack", func(req *kmsg.ShareGroupHeartbeatRequest) { req.RackID = &empty }},
		{"no subscription", func(req *kmsg.ShareGroupHeartbeatRequest) { req.SubscribedTopicNames = nil }},
		{"empty subscription", func(req *kmsg.ShareGroupHeartbeatRequest) { req.SubscribedTopicNames = []string{} }},
		{"an epoch without a group", func(req *kmsg.ShareGroupHeartbeatRequest) { req.MemberEpoch = 1 }},
		{"leaving a group that there is not", func(req *kmsg.ShareGroupHeartbeatRequest) { req.MemberEpoch = -1 }},
		{"an epoch that is none", func(req *kmsg.ShareGroupHeartbeatRequest) { req.MemberEpoch = -7 }},
	} {
		p.ask(c.label, 1, func(*side) kmsg.Request {
			req := shareHeartbeatRequest("sg-refused", "AAAAAAAAAAAAAAAAAAAAAg", 0, "sg")
			c.build(req)
			return req
		})
	}
	for _, group := range []string{"sg-refused", ""} {
		p.ask(fmt.Sprintf("describe %q, which there is not", group), 1, func(*side) kmsg.Request { return shareDescribeRequest(group) })
	}
}

// groupsOfOtherTypes asks share groups' questions of others, and others' of a share group.
func (p *pair) groupsOfOtherTypes() {
	p.t.Helper()
	const share, member = "sg-share", "CCCCCCCCCCCCCCCCCCCCCC"
	for _, s := range []*side{p.kafka, p.fanfold} {
		s.joinedAt = 0
	}
	p.join("a classic group", 9, "sg-classic", "the classic member")
	p.join("a classic group, with the id", 9, "sg-classic", "the classic member")
	p.ask("join a classic group", 1, func(*side) kmsg.Request { return shareHeartbeatRequest("sg-classic", member, 0, "sg") })
	p.ask("describe a classic group", 1, func(*side) kmsg.Request { return shareDescribeRequest("sg-classic") })
	p.ask("offsets of a classic group", 1, func(*side) kmsg.Request { return shareOffsetsRequest("sg-classic", "sg", 0) })
	p.ask("alter a classic group", 0, func(*side) kmsg.Request { return alterShareRequest("sg-classic", "sg", 0, 1) })
	p.ask("delete a classic group's topic", 0, func(*side) kmsg.Request { return deleteShareRequest("sg-classic", "sg") })
	p.ask("the classic member leaves", 5, func(s *side) kmsg.Request {
		return leaveRequest(5, "sg-classic", s.memberIDs["the classic member"])
	})

	p.shareMember(share, member, "sg")
	p.ask("join a share group as classic", 9, func(*side) kmsg.Request { return joinRequest(share, "", "consumer", "range") })
	p.ask("join a share group as consumer", 1, func(*side) kmsg.Request {
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group, req.MemberID, req.RebalanceTimeoutMillis = share, "DDDDDDDDDDDDDDDDDDDDDD", 60_000
		req.SubscribedTopicNames, req.Topics = []string{"sg"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		return req
	})
	p.ask("commit to a share group", 9, func(s *side) kmsg.Request {
		req := s.commitRequest(9, share, "", -1, 0, 1)
		req.Topics[0].Topic = "sg"
		return req
	})
	p.ask("fetch a share group's offsets", 9, func(s *side) kmsg.Request { return s.offsetFetchRequest(9, share, false) })
	p.ask("describe a share group as classic", 6, func(*side) kmsg.Request { return describeGroupsRequest(share) })
	p.ask("describe a share group as consumers", 1, func(*side) kmsg.Request { return describeConsumersRequest(share) })
	p.ask("list share groups", 5, func(*side) kmsg.Request {
		req := listGroupsRequest()
		req.TypesFilter = []string{"share"}
		return req
	})
	p.ask("alter offsets of a group with a member", 0, func(*side) kmsg.Request { return alterShareRequest(share, "sg", 0, 1) })
	p.ask("delete offsets of a group with a member", 0, func(*side) kmsg.Request { return deleteShareRequest(share, "sg") })
	p.ask("leave the share group", 1, func(*side) kmsg.Request { return shareHeartbeatRequest(share, member, -1) })
	p.ask("delete the share group", 2, func(*side) kmsg.Request { return deleteGroupsRequest(share, "sg-classic") })
}

func shareOffsetsRequest(group, topic string, partitions ...int32) *kmsg.DescribeShareGroupOffsetsRequest {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
	g.GroupID = group
	if topic != "" {
		g.Topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: partitions}}
	}
	req.Groups = append(req.Groups, g)
	return req
}

func alterShareRequest(group, topic string, partition int32, offset int64) *kmsg.AlterShareGroupOffsetsRequest {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = group
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}},
	}}
	return req
}

func deleteShareRequest(group string, topics ...string) *kmsg.DeleteShareGroupOffsetsRequest {
	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID = group
	for _, t := range topics {
		req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: t})
	}
	return req
}

// shareOffsets describes, alters and deletes the offsets of groups without members.
func (p *pair) shareOffsets() {
	p.t.Helper()
	const group = "sg-offsets"
	describe := func(what, group, topic string, partitions ...int32) {
		p.t.Helper()
		p.each("offsets"+what, 0, 1, func(*side, int16) kmsg.Request { return shareOffsetsRequest(group, topic, partitions...) })
	}
	alter := func(what, group, topic string, partition int32, offset int64) {
		p.t.Helper()
		p.ask("alter"+what, 0, func(*side) kmsg.Request { return alterShareRequest(group, topic, partition, offset) })
	}
	remove := func(what, group string, topics ...string) {
		p.t.Helper()
		p.ask("forget"+what, 0, func(*side) kmsg.Request { return deleteShareRequest(group, topics...) })
	}
	describe(" of an unknown group", group, "sg", 0)
	describe(" of all topics of an unknown group", group, "")
	describe(" of no group", "", "sg", 0)
	remove(" topics of an unknown group", group, "sg")
	alter(" no group", "", "sg", 0, 1)
	alter(" a group to come", group, "sg", 0, 1)
	describe("", group, "sg", 0, 1)
	describe(" of all topics", group, "")
	// Kafka never answers who asks for a partition that there is not.
	describe(" of an unknown topic", group, "unknown", 0)
	alter(" an unknown topic", group, "unknown", 0, 1)
	alter(" an unknown partition", group, "sg", 9, 1)
	alter(" to a negative offset", group, "sg", 0, -1)
	alter(" to beyond the end", group, "sg", 1, 1000)
	describe(" after bad alterations", group, "sg", 0, 1)
	remove(" an unknown topic", group, "unknown")
	describe(" after bad deletions", group, "sg", 0)
	remove(" a topic", group, "sg")
	remove(" it again", group, "sg")
	describe(" after the deletion", group, "sg", 0)
	p.ask("delete the group", 2, func(*side) kmsg.Request { return deleteGroupsRequest(group) })
	describe(" of the deleted group", group, "sg", 0)
}
