package group

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// replayShare takes a record of a share group.
func (m *Machine) replayShare(key any, value []byte) error {
	var id string
	var err error
	switch k := key.(type) {
	case stored.ShareGroupMetadataKey:
		id, err = k.Group, m.replayShareEpoch(k.Group, value)
	case stored.ShareGroupMemberMetadataKey:
		id, err = k.Group, m.replayShareMember(k.Group, k.Member, value)
	case stored.ShareGroupCurrentMemberAssignmentKey:
		id, err = k.Group, m.replayShareCurrent(k.Group, k.Member, value)
	case stored.ShareGroupStatePartitionMetadataKey:
		id, err = k.Group, m.replayShareRead(k.Group, value)
	}
	if err != nil {
		return fmt.Errorf("replay share group %q: %w", clip(id), err)
	}
	return nil
}

// replayedShare gives the share group of a record, and makes it if need be.
func (m *Machine) replayedShare(id string) *shareGroup {
	g := m.replayGroup(id)
	if g.share == nil {
		g.share = newShareGroup()
	}
	return g.share
}

// existingShare is the share group that a tombstone is of, or nil.
func (m *Machine) existingShare(id string) *shareGroup {
	if g := m.groups[id]; g != nil {
		return g.share
	}
	return nil
}

func (m *Machine) replayShareEpoch(id string, value []byte) error {
	if value == nil {
		if g := m.groups[id]; g != nil {
			g.share = nil
			m.forget(g)
		}
		return nil
	}
	v, err := stored.ParseShareGroupMetadataValue(value)
	if err != nil {
		return err
	}
	s := m.replayedShare(id)
	s.epoch, s.hash = v.Epoch, v.MetadataHash
	return nil
}

func (s *shareGroup) replayedMember(id string) *shareMember {
	if s.members[id] == nil {
		s.members[id] = &shareMember{id: id}
	}
	return s.members[id]
}

func (m *Machine) replayShareMember(id, memberID string, value []byte) error {
	if value == nil {
		if s := m.existingShare(id); s != nil {
			delete(s.members, memberID)
		}
		return nil
	}
	v, err := stored.ParseShareGroupMemberMetadataValue(value)
	if err != nil {
		return err
	}
	member := m.replayedShare(id).replayedMember(memberID)
	member.rack, member.client = orEmpty(v.RackID), Client{ID: v.ClientID, Host: v.ClientHost}
	member.names = slices.Compact(slices.Sorted(slices.Values(v.SubscribedTopicNames)))
	return nil
}

func (m *Machine) replayShareCurrent(id, memberID string, value []byte) error {
	if value == nil {
		if s := m.existingShare(id); s != nil && s.members[memberID] != nil {
			s.members[memberID].partitions = nil
		}
		return nil
	}
	v, err := stored.ParseShareGroupCurrentMemberAssignmentValue(value)
	if err != nil {
		return err
	}
	member := m.replayedShare(id).replayedMember(memberID)
	member.epoch, member.previous = v.MemberEpoch, v.PreviousMemberEpoch
	member.partitions = withoutEpochs(fromStored(v.AssignedPartitions, v.MemberEpoch))
	return nil
}

func (m *Machine) replayShareRead(id string, value []byte) error {
	if value == nil {
		if s := m.existingShare(id); s != nil {
			clear(s.read)
			clear(s.added)
		}
		return nil
	}
	v, err := stored.ParseShareGroupStatePartitionMetadataValue(value)
	if err != nil {
		return err
	}
	m.replayedShare(id).restoreRead(v)
	return nil
}

// shareActivate starts the members' sessions.
func (m *Machine) shareActivate(now time.Time, g *group) {
	s := g.share
	s.assigned = 0
	for _, topic := range slices.SortedFunc(maps.Keys(s.added), compareIDs) {
		m.askToBegin(g, topic)
	}
	m.noteAdded(g)
	for _, id := range s.memberIDs() {
		m.memberBytes += s.members[id].bytes()
		m.keepShareAlive(now, g, s.members[id])
	}
	if len(s.members) > 0 && m.shareHash(s) != s.hash {
		m.newShareEpoch(g, "its topics changed")
	}
}
