package group

import "slices"

// The cluster's metadata says which queues there are. A share group follows it, and reports the topics
// that it gets in Kafka's way.

// ShareQueues makes a share group agree with its queues, also while it has members. A group of another
// kind stays as it is.
type ShareQueues struct {
	Group string
	Made  []Topic // the topics of its queues; the group is created if there are some
	// Deleted are the names of the topics of its deleted queues. It forgets those, unless a member subscribes to one.
	Deleted []string
	// Remove deletes the group if it has neither topics nor members then.
	Remove bool
}

func (ShareQueues) event() {}

// ShareRead says that a share group has got a topic.
type ShareRead struct{ Group, Topic string }

func (m *Machine) shareQueues(e ShareQueues) {
	if m.groups[e.Group] == nil {
		m.shareStates(ShareStates{Group: e.Group, Made: e.Made})
	}
	g := m.groups[e.Group]
	if g == nil || g.share == nil {
		return
	}
	s := g.share
	for _, t := range e.Made {
		if _, known := s.read[t.ID]; !known {
			m.noteRead(g, t)
		}
	}
	if len(e.Deleted) == 0 {
		return
	}
	before, subscribed := len(s.read), s.topics()
	for id, t := range s.read {
		if slices.Contains(e.Deleted, t.Name) && !slices.Contains(subscribed, t.Name) && !slices.ContainsFunc(e.Made, func(made Topic) bool { return made.ID == id }) {
			delete(s.read, id)
			delete(s.added, id)
		}
	}
	switch {
	case e.Remove && len(s.read)+len(s.members) == 0:
		m.deleteGroup(g)
		m.note(g, "is deleted with its last queue")
	case len(s.read) != before:
		m.recordRead(g)
	}
}

// ShareMembers returns the type of a group, or "" if there is none. For a share group it also returns how
// many members it has, and the topics that they subscribe to.
func (m *Machine) ShareMembers(id string) (kind string, members int, topics []string) {
	switch g := m.groups[id]; {
	case g == nil:
		return "", 0, nil
	case g.share == nil:
		return g.kind(), 0, nil
	default:
		return g.kind(), len(g.share.members), g.share.topics()
	}
}
