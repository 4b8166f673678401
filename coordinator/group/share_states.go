package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// What a share group has done with partitions is not kept here: the machine only knows
// of which partitions there may be a state.

// ShareTopics returns the partitions for which a share group may have a state. The error
// is GROUP_ID_NOT_FOUND if there is no such share group.
func (m *Machine) ShareTopics(id string) ([]stored.ShareTopicPartitions, *kerr.Error) {
	g := m.groups[id]
	if g == nil || g.share == nil {
		return nil, kerr.GroupIDNotFound
	}
	var topics []stored.ShareTopicPartitions
	for _, topic := range slices.SortedFunc(maps.Keys(g.share.read), compareIDs) {
		topics = append(topics, g.share.read[topic])
	}
	return topics, nil
}

// ShareReaders yields each share group with the names of the topics that it has read. A topic of
// that name may have been deleted since, or created again.
func (m *Machine) ShareReaders(yield func(group, topic string) bool) {
	for id, g := range m.groups {
		if g.share == nil {
			continue
		}
		for _, t := range g.share.read {
			if !yield(id, t.Name) {
				return
			}
		}
	}
}

// ChangeableShare returns why the states of a share group cannot be changed: it has
// members, or the group is of another kind. It is nil if they can. A group that does not
// exist can have states, and get its members later.
func (m *Machine) ChangeableShare(id string) *kerr.Error {
	switch g := m.groups[id]; {
	case !validGroupID(id):
		return kerr.InvalidGroupID
	case g == nil && m.isFull():
		return kerr.GroupMaxSizeReached
	case g == nil:
		return nil
	case g.share == nil:
		return kerr.GroupIDNotFound
	case !g.isEmpty():
		return kerr.NonEmptyGroup
	}
	return nil
}

func (m *Machine) shareStates(e ShareStates) {
	if m.ChangeableShare(e.Group) != nil {
		return
	}
	g := m.groups[e.Group]
	if g == nil {
		if len(e.Made) == 0 {
			return
		}
		g = m.open(e.Group)
		g.share = newShareGroup()
		m.newShareEpoch(g, "its offsets are set")
	}
	for _, t := range e.Made {
		m.noteRead(g, t)
	}
	before := len(g.share.read)
	for _, id := range e.Deleted {
		delete(g.share.read, id)
		delete(g.share.added, id)
	}
	if len(g.share.read) != before {
		m.recordRead(g)
	}
}
