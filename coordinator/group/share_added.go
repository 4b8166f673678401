package group

import (
	"maps"
	"slices"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// A topic can get more partitions while a share group reads it. The group has to begin there
// with the oldest record, whatever its config share.auto.offset.reset says. Otherwise it would
// miss what is published before its members know of the partitions (KAFKA-20742). So it is
// made to begin there first, and the members get the partitions after that.

// ShareBegin asks for a share group to begin with the oldest record of some partitions, unless
// it has begun with them. When it has, [ShareBegun] says so. The next machine that is activated
// asks again if that did not happen.
type ShareBegin struct {
	Group      string
	Topic      [16]byte
	Partitions []int32
}

// ShareBegun says that a share group has begun with partitions, as a ShareBegin asked.
type ShareBegun ShareBegin

func (ShareBegun) event() {}

// noteAdded notes partitions that topics have got since a group has begun with them. It reports
// whether all of its topics are known.
func (m *Machine) noteAdded(g *group) (known bool) {
	known = true
	for _, id := range slices.SortedFunc(maps.Keys(g.share.read), compareIDs) {
		if t, ok := m.topics.TopicByID(id); ok {
			m.noteRead(g, t)
		} else {
			known = false
		}
	}
	return known
}

// askToBegin has a group begin with the partitions that a topic got.
func (m *Machine) askToBegin(g *group, topic [16]byte) {
	if first, some := g.share.added[topic]; some {
		m.out.Begin = append(m.out.Begin, ShareBegin{g.id, topic, g.share.read[topic].Partitions[first:]})
	}
}

func (m *Machine) shareBegun(e ShareBegun) {
	g := m.groups[e.Group]
	if g == nil || g.share == nil || len(e.Partitions) == 0 {
		return
	}
	s := g.share
	first, some := s.added[e.Topic]
	next := int(e.Partitions[len(e.Partitions)-1]) + 1
	if !some || int(e.Partitions[0]) > first || next <= first {
		return
	}
	if s.added[e.Topic] = next; next >= len(s.read[e.Topic].Partitions) {
		delete(s.added, e.Topic)
	}
	m.recordRead(g)
	if len(s.members) > 0 {
		m.newShareEpoch(g, "a topic has more partitions")
	}
}

// begun returns how many partitions of a topic the members of a group may read.
func (s *shareGroup) begun(t Topic) int {
	if first, some := s.added[t.ID]; some {
		return first
	}
	return int(t.Partitions())
}

// storedRead returns what is stored of the partitions that a group reads.
func (s *shareGroup) storedRead() (v stored.ShareGroupStatePartitionMetadataValue) {
	for _, id := range slices.SortedFunc(maps.Keys(s.read), compareIDs) {
		t := s.read[id]
		if first, some := s.added[id]; some {
			more := t
			t.Partitions, more.Partitions = t.Partitions[:first], t.Partitions[first:]
			v.Initializing = append(v.Initializing, more)
		}
		v.Initialized = append(v.Initialized, t)
	}
	return v
}

// restoreRead is the reverse of storedRead.
func (s *shareGroup) restoreRead(v stored.ShareGroupStatePartitionMetadataValue) {
	clear(s.read)
	clear(s.added)
	for _, t := range v.Initialized {
		s.read[t.ID] = t
	}
	for _, more := range v.Initializing {
		t, known := s.read[more.ID]
		if known {
			s.added[more.ID] = len(t.Partitions)
			more.Partitions = slices.Concat(t.Partitions, more.Partitions)
		}
		s.read[more.ID] = more
	}
}
