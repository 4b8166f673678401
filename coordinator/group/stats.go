package group

import "time"

// Rebalances returns how many rebalances have completed since the machine was made:
// generations of classic groups, and new target assignments of consumer groups.
func (m *Machine) Rebalances() uint64 { return m.rebalances + m.consumers.rebalances }

// size is the count of members.
func (g *group) size() int {
	switch {
	case g.consumer != nil:
		return len(g.consumer.members)
	case g.share != nil:
		return len(g.share.members)
	case g.classic != nil:
		return len(g.classic.members)
	default:
		return 0
	}
}

// GroupInfo is a group, for metrics.
type GroupInfo struct {
	ID, Kind, State string
	Members         int
}

// Groups yields all groups, in no order.
func (m *Machine) Groups(yield func(GroupInfo) bool) {
	for id, g := range m.groups {
		if !yield(GroupInfo{id, g.kind(), m.stateName(g), g.size()}) {
			return
		}
	}
}

// OffsetInfo is a committed offset, for metrics.
type OffsetInfo struct {
	Group     string
	Topic     string
	Partition int32
	Offset    int64
	Committed time.Time
	// Unchecked says that the log may have lost records below the offset, and has other
	// records there now. See [Machine.CheckOffsets].
	Unchecked bool
	// Unsubscribed says that the group no longer reads the topic, so that the offset only waits for its expiry.
	Unsubscribed bool
}

// Offsets yields all committed offsets of topics that exist, in no order.
func (m *Machine) Offsets(yield func(OffsetInfo) bool) {
	for id, g := range m.groups {
		for name, t := range g.offsets.topics {
			topic, ok := m.topics.Topic(name)
			if !ok {
				continue
			}
			for i := range t.partitions {
				c := &t.partitions[i]
				if c.is(topic.ID) && !yield(OffsetInfo{id, name, c.partition, c.offset, time.UnixMilli(c.at), m.awaitsCheck(topic.ID, c), !m.reads(g, name, c)}) {
					return
				}
			}
		}
	}
}
