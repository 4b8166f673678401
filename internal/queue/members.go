package queue

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
)

// Members asks the coordinator of a share group for its state and its members.
func (s *Service) Members(ctx context.Context, id string) (g queuewire.Group, _ error) {
	offsets := s.node.Image().Topic(node.OffsetsTopic)
	if offsets == nil {
		return g, kerr.GroupIDNotFound
	}
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.Members, coordinatorOf(offsets, id))
	if err != nil {
		return g, err
	}
	text, err := peercall.Decode(a.Result)
	if err != nil {
		return g, err
	}
	err = json.Unmarshal(text, &g)
	return g, err
}

func (s *Service) answerMembers(ctx context.Context, k peercall.Key, _ node.Replica) (none peercall.ResultAnswer, _ error) {
	answer, refused := coordinators.Await(ctx, func(t machine.Token) {
		body := &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{k.Group}}
		s.groups.Shards.Submit(k.Group, coordinators.GroupRequest(&group.Request{Body: body, Token: t}))
	})
	if refused != nil {
		return none, refused
	}
	described := &answer.(*kmsg.ShareGroupDescribeResponse).Groups[0]
	if err := kerr.ErrorForCode(described.ErrorCode); err != nil {
		return peercall.ResultAnswer{Result: peercall.Failure(err)}, nil
	}
	g := queuewire.Group{State: described.GroupState}
	for _, m := range described.Members {
		member := queuewire.Member{ID: m.MemberID, RackID: m.RackID, ClientID: m.ClientID, Host: m.ClientHost, Protocol: "share", Epoch: &m.MemberEpoch}
		for _, t := range m.Assignment.TopicPartitions {
			member.Assigned = append(member.Assigned, queuewire.MemberPartitions{Topic: t.Topic, Partitions: t.Partitions})
		}
		g.Members = append(g.Members, member)
	}
	return peercall.ResultAnswer{Result: peercall.Encode(json.Marshal(g))}, nil
}
