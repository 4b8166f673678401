package simtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// The versions that members use, and their times.
const (
	joinGroupVersion  = 9
	syncGroupVersion  = 5
	heartbeatVersion  = 4
	leaveGroupVersion = 5

	sessionTimeout   = 6 * time.Second
	rebalanceTimeout = 8 * time.Second
	heartbeatEvery   = time.Second
)

// member is a member of a classic consumer group. It joins, reads its partitions from the
// committed offsets on, and commits.
type member struct {
	w         *workload
	rng       *rand.Rand
	committer *committer // has its client, and finds the coordinator
	topics    []*Topic

	id         string
	generation int32
	settled    bool      // it was in a complete generation, so the group remembers it
	lastSeen   time.Time // when the coordinator last knew this member
	lastWell   time.Time // the same, and it did not have to join again
	readers    []*consumer
}

// newMember makes a member of a group.
func (w *workload) newMember(group uint32, topics []*Topic) *member {
	c := &committer{w: w, client: w.newClient(), rng: w.derive(), group: group}
	c.client.abort = true
	return &member{w: w, rng: w.derive(), committer: c, topics: topics, generation: -1}
}

// run takes part until ctx ends. Now and then it leaves the group.
func (m *member) run(ctx context.Context) {
	defer m.committer.client.Close()
	for ctx.Err() == nil {
		if !m.join(ctx) || !m.begin(ctx) {
			wait.For(ctx, time.Duration(50+m.rng.IntN(100))*time.Millisecond)
			continue
		}
		if m.work(ctx) && m.rng.IntN(4) == 0 {
			m.leave(ctx)
		}
	}
}

// exchange sends a request to the coordinator, and handles its error code.
func (m *member) exchange(ctx context.Context, req kmsg.Request, timeout time.Duration, code func(kmsg.Response) int16) (kmsg.Response, error) {
	node, err := m.committer.coordinator(ctx)
	if err != nil {
		return nil, err
	}
	m.w.count(&m.w.requests)
	heard := time.Now() // or later, since an answer may wait long for a majority
	resp, err := m.committer.client.Ask(ctx, node, req, timeout)
	if err != nil {
		m.w.count(&m.w.failedAsks)
		m.committer.node = 0
		return nil, err
	}
	switch req.(type) {
	case *kmsg.JoinGroupRequest, *kmsg.SyncGroupRequest:
		heard = time.Now() // while it waits for the others, its session goes on
	}
	if err := kerr.ErrorForCode(code(resp)); err != nil {
		m.w.refused(err)
		m.heed(err, heard)
		return resp, err
	}
	m.lastSeen, m.lastWell = heard, heard
	return resp, nil
}

// heed handles an error of the coordinator. heard is when the coordinator heard from this
// member.
func (m *member) heed(err error, heard time.Time) {
	switch {
	case errors.Is(err, kerr.NotCoordinator), errors.Is(err, kerr.CoordinatorNotAvailable), errors.Is(err, kerr.CoordinatorLoadInProgress):
		m.committer.node = 0
	case errors.Is(err, kerr.RebalanceInProgress), errors.Is(err, kerr.IllegalGeneration):
		m.lastSeen = heard // the coordinator knows the member
	case errors.Is(err, kerr.UnknownMemberID):
		// A member is also removed if it does not join again in time.
		if since := time.Since(m.lastSeen); m.settled && since < sessionTimeout && time.Since(m.lastWell) < rebalanceTimeout {
			m.w.complain("member %s of %s is not known %v after it was", m.id, m.committer.name(), since)
		}
		m.forget()
	case errors.Is(err, kerr.MemberIDRequired):
	case kerr.IsRetriable(err):
	default:
		m.w.complain("the coordinator of %s answers a member: %v", m.committer.name(), err)
	}
}

// join joins the group, and takes part in the rebalance until it has its assignment.
func (m *member) join(ctx context.Context) bool {
	resp, err := m.exchange(ctx, m.joinRequest(), rebalanceTimeout+5*time.Second, func(r kmsg.Response) int16 { return r.(*kmsg.JoinGroupResponse).ErrorCode })
	if errors.Is(err, kerr.MemberIDRequired) {
		m.id = resp.(*kmsg.JoinGroupResponse).MemberID
		return false
	}
	if err != nil {
		return false
	}
	joined := resp.(*kmsg.JoinGroupResponse)
	m.id, m.generation = joined.MemberID, joined.Generation
	req := kmsg.NewPtrSyncGroupRequest()
	req.SetVersion(syncGroupVersion)
	req.Group, req.Generation, req.MemberID = m.committer.name(), m.generation, m.id
	req.ProtocolType, req.Protocol = kmsg.StringPtr("consumer"), kmsg.StringPtr("turns")
	if joined.LeaderID == m.id {
		req.GroupAssignment = m.assign(joined.Members)
	}
	resp, err = m.exchange(ctx, req, rebalanceTimeout+5*time.Second, func(r kmsg.Response) int16 { return r.(*kmsg.SyncGroupResponse).ErrorCode })
	if err != nil {
		return false
	}
	var assigned kmsg.ConsumerMemberAssignment
	if err := assigned.ReadFrom(resp.(*kmsg.SyncGroupResponse).MemberAssignment); err != nil {
		m.w.complain("member %s is assigned what it cannot read: %v", m.id, err)
		return false
	}
	m.settled = true
	m.take(&assigned)
	return true
}

func (m *member) joinRequest() *kmsg.JoinGroupRequest {
	subscription := kmsg.NewConsumerMemberMetadata()
	for _, t := range m.topics {
		subscription.Topics = append(subscription.Topics, t.Name)
	}
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name, protocol.Metadata = "turns", subscription.AppendTo(nil)
	req := kmsg.NewPtrJoinGroupRequest()
	req.SetVersion(joinGroupVersion)
	req.Group, req.MemberID, req.ProtocolType = m.committer.name(), m.id, "consumer"
	req.SessionTimeoutMillis = int32(sessionTimeout / time.Millisecond)
	req.RebalanceTimeoutMillis = int32(rebalanceTimeout / time.Millisecond)
	req.Protocols = append(req.Protocols, protocol)
	return req
}

// assign gives the partitions to the members in turn.
func (m *member) assign(members []kmsg.JoinGroupResponseMember) []kmsg.SyncGroupRequestGroupAssignment {
	if len(members) == 0 {
		return nil // the only other member is this one's old process, so nothing changes
	}
	var ids []string
	for _, other := range members {
		ids = append(ids, other.MemberID)
	}
	slices.Sort(ids)
	parts := make([]kmsg.ConsumerMemberAssignment, len(ids))
	next := 0
	for _, t := range m.topics {
		for number := range t.Partitions {
			part := &parts[next%len(ids)]
			if n := len(part.Topics); n == 0 || part.Topics[n-1].Topic != t.Name {
				part.Topics = append(part.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name})
			}
			last := &part.Topics[len(part.Topics)-1]
			last.Partitions = append(last.Partitions, number)
			next++
		}
	}
	list := make([]kmsg.SyncGroupRequestGroupAssignment, len(ids))
	for i, id := range ids {
		list[i] = kmsg.NewSyncGroupRequestGroupAssignment()
		list[i].MemberID, list[i].MemberAssignment = id, parts[i].AppendTo(nil)
	}
	return list
}

// take starts to use an assignment.
func (m *member) take(assigned *kmsg.ConsumerMemberAssignment) {
	m.readers = nil
	for _, a := range assigned.Topics {
		i := slices.IndexFunc(m.topics, func(t *Topic) bool { return t.Name == a.Topic })
		if i < 0 {
			m.w.complain("member %s is assigned the topic %s, which nobody subscribed to", m.id, a.Topic)
			continue
		}
		m.readers = append(m.readers, m.w.newConsumer(m.committer.client, m.rng, m.topics[i], a.Partitions...))
	}
}

// begin goes to the offsets that the group has committed.
func (m *member) begin(ctx context.Context) bool {
	for _, r := range m.readers {
		committed, ok := m.committer.fetch(ctx, r.topic)
		if !ok {
			return false
		}
		for number := range r.at {
			r.seek(number, max(committed[number], 0))
		}
	}
	return true
}

// work reads and commits until the group rebalances. leaves says that the member should
// leave.
func (m *member) work(ctx context.Context) (leaves bool) {
	until := time.Now().Add(time.Duration(m.rng.ExpFloat64() * float64(10*time.Second)))
	for next := time.Now(); ctx.Err() == nil && time.Now().Before(until); {
		if !time.Now().Before(next) {
			if !m.heartbeat(ctx) {
				m.commit(ctx)
				return false
			}
			next = time.Now().Add(heartbeatEvery)
		}
		for _, r := range m.readers {
			r.round(ctx)
		}
		if m.rng.IntN(3) == 0 && !m.commit(ctx) {
			return false
		}
		wait.For(ctx, time.Duration(m.rng.ExpFloat64()*float64(80*time.Millisecond)))
	}
	return true
}

// heartbeat reports whether the generation goes on, as far as is known.
func (m *member) heartbeat(ctx context.Context) bool {
	req := kmsg.NewPtrHeartbeatRequest()
	req.SetVersion(heartbeatVersion)
	req.Group, req.Generation, req.MemberID = m.committer.name(), m.generation, m.id
	_, err := m.exchange(ctx, req, askTimeout, func(r kmsg.Response) int16 { return r.(*kmsg.HeartbeatResponse).ErrorCode })
	switch {
	case errors.Is(err, kerr.RebalanceInProgress), errors.Is(err, kerr.IllegalGeneration), errors.Is(err, kerr.UnknownMemberID):
		return false
	}
	return true
}

// commit commits what was read. It returns false if the generation is over.
func (m *member) commit(ctx context.Context) bool {
	if m.id == "" {
		return false
	}
	for _, r := range m.readers {
		req := kmsg.NewPtrOffsetCommitRequest()
		req.SetVersion(offsetCommitVersion)
		req.Group, req.Generation, req.MemberID = m.committer.name(), m.generation, m.id
		t := kmsg.NewOffsetCommitRequestTopic()
		t.Topic = r.topic.Name
		for number, at := range r.at {
			p := kmsg.NewOffsetCommitRequestTopicPartition()
			p.Partition, p.Offset, p.LeaderEpoch = number, at.offset, at.epoch
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
		start := m.w.history.Now()
		_, err := m.exchange(ctx, req, askTimeout, func(resp kmsg.Response) int16 {
			for _, t := range resp.(*kmsg.OffsetCommitResponse).Topics {
				for _, p := range t.Partitions {
					if p.ErrorCode != 0 {
						return p.ErrorCode
					}
				}
			}
			return 0
		})
		outcome := history.OK
		if err != nil {
			outcome = history.Unknown
		}
		m.committer.record(r.topic, t, start, outcome)
		if errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.RebalanceInProgress) {
			return false
		}
	}
	return true
}

// leave leaves the group. The member comes back as another one.
func (m *member) leave(ctx context.Context) {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.SetVersion(leaveGroupVersion)
	req.Group = m.committer.name()
	id := kmsg.NewLeaveGroupRequestMember()
	id.MemberID = m.id
	req.Members = append(req.Members, id)
	_, _ = m.exchange(ctx, req, askTimeout, func(r kmsg.Response) int16 { return r.(*kmsg.LeaveGroupResponse).ErrorCode })
	m.forget()
}

// forget makes this a new member.
func (m *member) forget() { m.id, m.generation, m.settled = "", -1, false }
