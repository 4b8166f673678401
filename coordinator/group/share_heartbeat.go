package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// shareHeartbeat handles ShareGroupHeartbeat 1: members join, leave, and are told what
// to read.
func (m *Machine) shareHeartbeat(now time.Time, req *Request, body *kmsg.ShareGroupHeartbeatRequest) {
	resp := kmsg.NewPtrShareGroupHeartbeatResponse()
	resp.Version = body.Version
	err := checkShareHeartbeat(body)
	if err == nil {
		err = m.shareBeat(now, req, body, resp)
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = err.code, &err.text
	}
	m.answer(req.Token, resp)
}

// checkShareHeartbeat refuses what no client sends.
func checkShareHeartbeat(body *kmsg.ShareGroupHeartbeatRequest) *denial {
	switch {
	case body.MemberID == "":
		return deny(kerr.InvalidRequest, "MemberId can't be empty.")
	case !validGroupID(body.GroupID):
		return deny(kerr.InvalidRequest, "GroupId can't be empty, or longer than %d bytes.", maxGroupIDBytes)
	case len(body.MemberID) > maxIDBytes:
		return deny(kerr.InvalidRequest, "MemberId can't be longer than %d bytes.", maxIDBytes)
	case body.RackID != nil && *body.RackID == "":
		return deny(kerr.InvalidRequest, "RackId can't be empty.")
	case body.MemberEpoch < leaveEpoch:
		return deny(kerr.InvalidRequest, "MemberEpoch is invalid.")
	case body.MemberEpoch == joinEpoch && len(body.SubscribedTopicNames) == 0:
		return deny(kerr.InvalidRequest, "SubscribedTopicNames must be set in first request.")
	}
	return nil
}

func (m *Machine) shareBeat(now time.Time, req *Request, body *kmsg.ShareGroupHeartbeatRequest, resp *kmsg.ShareGroupHeartbeatResponse) *denial {
	g, err := m.shareGroupOf(body)
	if err != nil {
		return err
	}
	m.watch(g)
	member := g.share.members[body.MemberID]
	switch {
	case member == nil && body.MemberEpoch != joinEpoch:
		return deny(kerr.UnknownMemberID, "Member %s is not a member of group %s.", clip(body.MemberID), clip(g.id))
	case member == nil && len(g.share.members) >= m.cfg.ShareMaxSize:
		return deny(kerr.GroupMaxSizeReached, "The share group has reached its maximum capacity of %d members.", m.cfg.ShareMaxSize)
	case body.MemberEpoch == leaveEpoch:
		m.removeShareMember(g, member, "it left")
		resp.MemberID, resp.MemberEpoch = &body.MemberID, leaveEpoch
		return nil
	case member != nil && body.MemberEpoch != joinEpoch && body.MemberEpoch != member.epoch && body.MemberEpoch != member.previous:
		return deny(kerr.FencedMemberEpoch, "The share group member has the epoch %d, the group coordinator knows %d. "+
			"The member must abandon all its partitions and rejoin.", body.MemberEpoch, member.epoch)
	}
	if member, err = m.updateShareMember(g, member, req, body); err != nil {
		return err
	}
	if member.silent {
		m.hearShareMember(g, member)
	}
	m.assignShare(now, g)
	// A client that names an earlier epoch has missed an answer.
	news := body.MemberEpoch == joinEpoch || body.MemberEpoch != member.epoch || body.SubscribedTopicNames != nil
	// Who joins before the next assignment waits for it at the epoch of the last one.
	if member.epoch != g.share.assigned {
		news = news || !member.partitions.samePartitions(member.target)
		member.previous, member.epoch, member.partitions = member.epoch, g.share.assigned, member.target
		m.record(stored.ShareGroupCurrentMemberAssignmentKey{Group: g.id, Member: member.id}.Append(nil),
			stored.ShareGroupCurrentMemberAssignmentValue{
				MemberEpoch: member.epoch, PreviousMemberEpoch: member.previous, State: int8(memberStable),
				AssignedPartitions: member.partitions.toStored(),
			}.Append(nil))
	}
	m.keepShareAlive(now, g, member)
	resp.MemberID, resp.MemberEpoch = &body.MemberID, member.epoch
	resp.HeartbeatIntervalMillis = asMillis(m.cfg.Group(g.id).ShareHeartbeatInterval)
	if news {
		resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{
			TopicPartitions: []kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{},
		}
		for _, t := range member.partitions {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: t.id, Partitions: t.partitions})
		}
	}
	return nil
}

// shareGroupOf is the group of a heartbeat, made for who joins.
func (m *Machine) shareGroupOf(body *kmsg.ShareGroupHeartbeatRequest) (*group, *denial) {
	g := m.groups[body.GroupID]
	switch {
	case g != nil && g.share != nil:
		return g, nil
	case g != nil:
		return nil, deny(kerr.GroupIDNotFound, "Group %s is not a share group.", clip(body.GroupID))
	case body.MemberEpoch != joinEpoch:
		return nil, deny(kerr.GroupIDNotFound, "Share group %s not found.", clip(body.GroupID))
	}
	if g = m.open(body.GroupID); g == nil {
		return nil, deny(kerr.GroupMaxSizeReached, "There are too many groups.")
	}
	g.share = newShareGroup()
	return g, nil
}

// updateShareMember makes the member what it says of itself; nil is one that is new.
func (m *Machine) updateShareMember(g *group, member *shareMember, req *Request, body *kmsg.ShareGroupHeartbeatRequest) (*shareMember, *denial) {
	next := shareMember{id: body.MemberID, client: req.Client}
	before := 0
	if member != nil {
		next = *member
		next.client = req.Client
		before = member.bytes()
	}
	if body.RackID != nil {
		next.rack = *body.RackID
	}
	if body.SubscribedTopicNames != nil {
		next.names = slices.Compact(slices.Sorted(slices.Values(body.SubscribedTopicNames)))
	}
	more := next.bytes() - before
	if next.bytes() > m.cfg.MaxMetadataBytes || !m.room(more, member == nil) {
		if member == nil {
			m.forgetShare(g)
		}
		return nil, deny(kerr.GroupMaxSizeReached, "The members of groups say more of themselves than the broker keeps.")
	}
	if member != nil && member.rack == next.rack && member.client == next.client && slices.Equal(member.names, next.names) {
		return member, nil
	}
	subscribed := member == nil || !slices.Equal(member.names, next.names)
	if member == nil {
		member = &shareMember{}
		g.share.members[next.id] = member
		m.note(g, "member %q joins", clip(next.id))
	}
	*member = next
	m.memberBytes += more
	m.record(stored.ShareGroupMemberMetadataKey{Group: g.id, Member: member.id}.Append(nil),
		stored.ShareGroupMemberMetadataValue{
			RackID: stringOrNil(member.rack), ClientID: member.client.ID, ClientHost: member.client.Host, SubscribedTopicNames: member.names,
		}.Append(nil))
	if subscribed {
		m.newShareEpoch(g, "a member joined, or reads other topics")
	}
	return member, nil
}

// forgetShare drops a group that was made for a member that did not get in.
func (m *Machine) forgetShare(g *group) {
	if g.share.epoch == 0 {
		g.share = nil
		m.forget(g)
	}
}

// sharePatience is how long a member is silent before others get its partitions too: the
// heartbeat after a late one should have come by then.
func sharePatience(cfg GroupConfig) time.Duration {
	return min(cfg.ShareHeartbeatInterval*5/2, cfg.ShareSessionTimeout)
}

// keepShareAlive starts a member's session anew.
func (m *Machine) keepShareAlive(now time.Time, g *group, member *shareMember) {
	key := timerKey{sessionTimer, g.id, member.id}
	at := now.Add(sharePatience(m.cfg.Group(g.id)))
	if !m.timers.move(key, at) {
		m.timers.set(key, at, func(now time.Time) { m.missShareMember(now, g, member) })
	}
}

// missShareMember gives others the partitions of a member that is silent. It keeps them too,
// since it may still work. If it is silent for the rest of its session, it is removed.
func (m *Machine) missShareMember(now time.Time, g *group, member *shareMember) {
	remove := func(time.Time) { m.removeShareMember(g, member, "its session timed out") }
	cfg := m.cfg.Group(g.id)
	rest := cfg.ShareSessionTimeout - sharePatience(cfg)
	if rest <= 0 {
		remove(now)
		return
	}
	member.silent = true
	m.timers.set(timerKey{sessionTimer, g.id, member.id}, now.Add(rest), remove)
	if len(g.share.members) > 1 {
		m.newShareEpoch(g, "a member is silent")
	}
}

// hearShareMember counts a member in again that was silent.
func (m *Machine) hearShareMember(g *group, member *shareMember) {
	member.silent = false
	m.timers.stop(timerKey{sessionTimer, g.id, member.id})
	if len(g.share.members) > 1 {
		m.newShareEpoch(g, "a member is back")
	}
}

// shareDescribe handles ShareGroupDescribe 1.
func (m *Machine) shareDescribe(req *Request, body *kmsg.ShareGroupDescribeRequest) {
	resp := kmsg.NewPtrShareGroupDescribeResponse()
	resp.Version = body.Version
	for _, id := range body.GroupIDs {
		out := kmsg.NewShareGroupDescribeResponseGroup()
		out.GroupID = id
		g := m.groups[id]
		if g == nil || g.share == nil {
			out.ErrorCode, out.ErrorMessage = kerr.GroupIDNotFound.Code, message("Group %s not found.", clip(id))
			switch {
			case id == "":
				out.ErrorCode, out.ErrorMessage = kerr.InvalidGroupID.Code, message("GroupId can't be empty.")
			case g != nil:
				out.ErrorMessage = message("Group %s is not a share group.", clip(id))
			}
			resp.Groups = append(resp.Groups, out)
			continue
		}
		out.GroupState, out.GroupEpoch, out.AssignmentEpoch, out.Assignor = g.share.stateName(), g.share.epoch, g.share.assigned, "simple"
		for _, id := range g.share.memberIDs() {
			member := g.share.members[id]
			d := kmsg.NewShareGroupDescribeResponseGroupMember()
			d.MemberID, d.RackID, d.MemberEpoch = member.id, stringOrNil(member.rack), member.epoch
			d.ClientID, d.ClientHost, d.SubscribedTopicNames = member.client.ID, member.client.Host, member.names
			for _, t := range member.partitions {
				topic, ok := m.topics.TopicByID(t.id)
				if !ok {
					continue
				}
				d.Assignment.TopicPartitions = append(d.Assignment.TopicPartitions, kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{
					TopicID: t.id, Topic: topic.Name, Partitions: t.partitions,
				})
			}
			out.Members = append(out.Members, d)
		}
		resp.Groups = append(resp.Groups, out)
	}
	m.answer(req.Token, resp)
}
