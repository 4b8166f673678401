package group

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// shareGroup is a share group (KIP-932): members take records one by one, and several
// may read the same partition. So there is nothing to give up before others get it: a
// member has what the newest assignment gives it from its next heartbeat on.
type shareGroup struct {
	epoch    int32 // grows when members, subscriptions or topics change
	hash     int64 // of the topics subscribed to, as of that epoch
	assigned int32 // the epoch of the members' targets; 0: there are none
	at       time.Time
	members  map[string]*shareMember
	// read are the partitions of which the group may have a state, by topic.
	read map[[16]byte]stored.ShareTopicPartitions
	// added has topics that got more partitions since then, with the number of the first one
	// with which the group has not begun yet.
	added map[[16]byte]int
}

// shareMember is a member of a share group.
type shareMember struct {
	id              string
	rack            string
	client          Client
	names           []string // topics it subscribes to, in order, each once
	epoch, previous int32
	partitions      partitionSet // it has
	target          partitionSet // it gets with its next heartbeat
	silent          bool         // two of its heartbeats are missing
}

func newShareGroup() *shareGroup {
	return &shareGroup{members: map[string]*shareMember{}, read: map[[16]byte]stored.ShareTopicPartitions{}, added: map[[16]byte]int{}}
}

// memberIDs are those of all members, in order.
func (s *shareGroup) memberIDs() []string { return slices.Sorted(maps.Keys(s.members)) }

// topics are all that members subscribe to, in order, each once.
func (s *shareGroup) topics() []string {
	all := map[string]struct{}{}
	for _, member := range s.members {
		for _, name := range member.names {
			all[name] = struct{}{}
		}
	}
	return sortedKeys(all)
}

func (s *shareGroup) stateName() string {
	if len(s.members) == 0 {
		return "Empty"
	}
	return "Stable"
}

func (member *shareMember) bytes() int {
	n := len(member.id) + len(member.rack) + len(member.client.ID) + len(member.client.Host)
	for _, name := range member.names {
		n += len(name)
	}
	return n
}

// shareHash changes when anything does that the group's assignment depends on.
func (m *Machine) shareHash(s *shareGroup) int64 {
	h := fnv.New64a()
	for _, name := range s.topics() {
		_ = binary.Write(h, binary.BigEndian, m.topicHash(name)) // never fails
	}
	return int64(h.Sum64())
}

// newShareEpoch begins a new epoch of the group: its members are assigned anew.
func (m *Machine) newShareEpoch(g *group, why string) {
	s := g.share
	s.epoch++
	s.hash = m.shareHash(s)
	m.record(stored.ShareGroupMetadataKey{Group: g.id}.Append(nil),
		stored.ShareGroupMetadataValue{Epoch: s.epoch, MetadataHash: s.hash}.Append(nil))
	m.note(g, "epoch %d: %s", s.epoch, why)
}

// shareTopicsChanged looks which groups are concerned by the newest topics.
func (m *Machine) shareTopicsChanged(onlyAdded bool) {
	if m.watching == nil || !onlyAdded {
		m.watching = map[*group]struct{}{}
		for _, g := range m.groups {
			m.watch(g)
		}
	}
	for _, g := range inOrder(m.watching) {
		if g.share != nil && m.groups[g.id] == g {
			known := m.noteAdded(g)
			if len(g.share.members) > 0 && m.shareHash(g.share) != g.share.hash {
				m.newShareEpoch(g, "its topics changed")
			}
			if len(g.share.members) > 0 || !known {
				continue
			}
		}
		delete(m.watching, g)
	}
	m.watching = maps.Collect(maps.All(m.watching)) // a map that was large stays slow to walk
}

// watch has the next change of topics look at a share group.
func (m *Machine) watch(g *group) {
	if m.watching != nil && g.share != nil {
		m.watching[g] = struct{}{}
	}
}

// assignShare gives the members of a group new targets, unless it did so a moment ago.
func (m *Machine) assignShare(now time.Time, g *group) {
	s := g.share
	if s.assigned == s.epoch {
		return
	}
	if wait := m.shareInterval(g); s.assigned != 0 && now.Sub(s.at) < wait && !now.Before(s.at) {
		return
	}
	targets := map[string]partitionSet{}
	heard, spread := s.heardFrom(), shareOut
	if m.cfg.Group(g.id).SharePaced {
		spread = shareOutPaced
	}
	for _, name := range s.topics() {
		t, ok := m.topics.Topic(name)
		if !ok || t.Partitions() == 0 {
			continue
		}
		var readers []*shareMember
		for _, member := range heard {
			if _, reads := slices.BinarySearch(member.names, name); reads {
				readers = append(readers, member)
			}
		}
		m.noteRead(g, t)
		for i, partitions := range spread(readers, t.ID, s.begun(t)) {
			id := readers[i].id
			targets[id] = append(targets[id], topicPartitions{id: t.ID, partitions: partitions})
		}
	}
	for _, member := range heard {
		member.target = targets[member.id]
		slices.SortFunc(member.target, func(a, b topicPartitions) int { return compareIDs(a.id, b.id) })
	}
	s.assigned, s.at = s.epoch, now
}

// heardFrom returns the members that the partitions are for, in order: all but the silent
// ones. If all are silent, the fault is rather the network's than theirs.
func (s *shareGroup) heardFrom() []*shareMember {
	var all, heard []*shareMember
	for _, id := range s.memberIDs() {
		member := s.members[id]
		if all = append(all, member); !member.silent {
			heard = append(heard, member)
		}
	}
	if len(heard) == 0 {
		return all
	}
	return heard
}

// shareInterval is the least time between two assignments of a group. For small groups
// it is next to nothing.
func (m *Machine) shareInterval(g *group) time.Duration {
	return min(m.cfg.Group(g.id).ShareAssignmentInterval, time.Duration(len(g.share.members))*assignmentCost)
}

// noteRead remembers of which partitions the group may have a state.
func (m *Machine) noteRead(g *group, t Topic) {
	s := g.share
	before, all := len(s.read[t.ID].Partitions), make([]int32, t.Partitions())
	if before == len(all) {
		return
	}
	for p := range all {
		all[p] = int32(p)
	}
	s.read[t.ID] = stored.ShareTopicPartitions{ShareTopic: stored.ShareTopic{ID: t.ID, Name: t.Name}, Partitions: all}
	if _, some := s.added[t.ID]; !some && 0 < before && before < len(all) {
		s.added[t.ID] = before
	}
	if before == 0 {
		m.out.Read = append(m.out.Read, ShareRead{g.id, t.Name})
	}
	m.recordRead(g)
	m.askToBegin(g, t.ID)
}

func (m *Machine) recordRead(g *group) {
	m.watch(g)
	m.record(stored.ShareGroupStatePartitionMetadataKey{Group: g.id}.Append(nil), g.share.storedRead().Append(nil))
}

// removeShareMember removes a member. Its locks end with its session at the brokers that
// it reads from.
func (m *Machine) removeShareMember(g *group, member *shareMember, why string) {
	if g.share == nil || g.share.members[member.id] != member {
		return
	}
	m.note(g, "member %q is gone: %s", clip(member.id), why)
	m.memberBytes -= member.bytes()
	m.timers.stop(timerKey{sessionTimer, g.id, member.id})
	delete(g.share.members, member.id)
	m.record(stored.ShareGroupCurrentMemberAssignmentKey{Group: g.id, Member: member.id}.Append(nil), nil)
	m.record(stored.ShareGroupMemberMetadataKey{Group: g.id, Member: member.id}.Append(nil), nil)
	m.newShareEpoch(g, "a member left")
}

// shareTombstones deletes the records of a group without members.
func (m *Machine) shareTombstones(g *group) {
	m.record(stored.ShareGroupStatePartitionMetadataKey{Group: g.id}.Append(nil), nil)
	m.record(stored.ShareGroupMetadataKey{Group: g.id}.Append(nil), nil)
}

// ofOtherKind refuses requests about members and offsets of a share group that are for
// groups which read by partition.
func (m *Machine) ofOtherKind(body kmsg.Request) *kerr.Error {
	id, refusal := "", kerr.GroupIDNotFound
	switch body := body.(type) {
	case *kmsg.JoinGroupRequest:
		id, refusal = body.Group, kerr.InconsistentGroupProtocol
	case *kmsg.SyncGroupRequest:
		id = body.Group
	case *kmsg.HeartbeatRequest:
		id = body.Group
	case *kmsg.LeaveGroupRequest:
		id = body.Group
	case *kmsg.OffsetCommitRequest:
		id = body.Group
	case *kmsg.TxnOffsetCommitRequest:
		id = body.Group
	case *kmsg.OffsetDeleteRequest:
		id = body.Group
	case *kmsg.ConsumerGroupHeartbeatRequest:
		id = body.Group
	default:
		return nil
	}
	if g := m.groups[id]; g == nil || g.share == nil {
		return nil
	}
	return refusal
}
