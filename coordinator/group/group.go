package group

import (
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// group has everything under one group id. At most one of classic, consumer and share is set. A
// group with none of them has only offsets, as simple consumers make it. A group that has nothing
// is forgotten.
type group struct {
	id       string
	offsets  offsets
	classic  *classicGroup
	consumer *consumerGroup
	share    *shareGroup

	pendingOffsets int // of open transactions
	// knownTopics are the topics that a consumer group reads, in order. They outlast its members. nil: not recorded.
	knownTopics []string
}

// Kinds of group, as ListGroups names them.
const (
	kindClassic  = "classic"
	kindConsumer = "consumer"
	kindShare    = "share"
)

// maxIDBytes bounds the ids of members, and those of groups on average: of all
// groups that a machine may have.
const maxIDBytes = 4096

// maxGroupIDBytes bounds the ids of groups, as records and Kafka's strings do.
const maxGroupIDBytes = stored.MaxStringBytes

// validGroupID says whether a group with members may have this id.
func validGroupID(id string) bool { return id != "" && len(id) <= maxGroupIDBytes }

// isFull says that there is no room for another group.
func (m *Machine) isFull() bool {
	return len(m.groups) >= m.cfg.MaxGroups || m.idBytes/maxIDBytes >= m.cfg.MaxGroups
}

// open returns the group with that id, and creates it if needed. It is nil if there would be too
// many.
func (m *Machine) open(id string) *group {
	g := m.groups[id]
	if g == nil && !m.isFull() {
		return m.replayGroup(id)
	}
	return g
}

// replayGroup returns the group with that id, and creates it if needed. Groups in the log are not
// limited.
func (m *Machine) replayGroup(id string) *group {
	g := m.groups[id]
	if g == nil {
		g = &group{id: id}
		m.groups[id] = g
		m.idBytes += len(id)
	}
	return g
}

// drop takes a group out of the machine.
func (m *Machine) drop(g *group) {
	if m.groups[g.id] == g {
		delete(m.groups, g.id)
		m.idBytes -= len(g.id)
	}
}

// forget drops a group that has nothing left.
func (m *Machine) forget(g *group) {
	if c := g.classic; c != nil && !c.saved && c.state == classicEmpty && len(c.pending) == 0 {
		g.classic = nil
	}
	if g.classic == nil && g.consumer == nil && g.share == nil && g.knownTopics == nil && g.offsets.count+g.pendingOffsets == 0 {
		m.drop(g)
	}
}

// kind is the group's kind.
func (g *group) kind() string {
	switch {
	case g.consumer != nil:
		return kindConsumer
	case g.share != nil:
		return kindShare
	}
	return kindClassic
}

// stateName is the group's state, as clients know it.
func (m *Machine) stateName(g *group) string {
	switch {
	case g.consumer != nil:
		return m.consumerStateName(g)
	case g.share != nil:
		return g.share.stateName()
	case g.classic != nil:
		return g.classic.state.String()
	default:
		return classicEmpty.String()
	}
}

// isEmpty reports whether a group has no members and waits for none to join again.
func (g *group) isEmpty() bool {
	switch {
	case g.consumer != nil:
		return len(g.consumer.members) == 0
	case g.share != nil:
		return len(g.share.members) == 0
	case g.classic != nil:
		return g.classic.state == classicEmpty
	default:
		return true
	}
}

// protocolType returns the group's protocol type. It is "" if the group has only committed
// offsets.
func (g *group) protocolType() string {
	switch {
	case g.consumer != nil:
		return consumerProtocolType
	case g.share != nil:
		return kindShare
	case g.classic != nil:
		return g.classic.protocolType
	default:
		return ""
	}
}

// millis are milliseconds as a duration.
func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }

// asMillis is a duration in milliseconds.
func asMillis(d time.Duration) int32 { return int32(d / time.Millisecond) }

// dateMillis returns a time in milliseconds since 1970, or -1 if it is not known.
func dateMillis(at time.Time) int64 {
	if at.IsZero() {
		return -1
	}
	return at.UnixMilli()
}

// fromMillis is the opposite of dateMillis.
func fromMillis(n int64) time.Time {
	if n == -1 {
		return time.Time{}
	}
	return time.UnixMilli(n)
}
