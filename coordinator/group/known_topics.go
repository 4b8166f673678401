package group

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"
	"unicode/utf8"
)

// A consumer group remembers the topics that it reads, because a subscription leaves with its member. An autoscaler
// has to see the records that arrive for a group without members, even in a topic for which nothing was committed.
//
// Kafka has no such record, so its type is far above Kafka's. It is not flexible:
//
//	key    type int16, group string
//	value  version int16 (0), topics [string]
const typeKnownTopics = 10000

// forgetTopicAfter is how long a group must run without a topic before it forgets that topic. Members with different
// subscriptions stop one after the other, and the last of them must not decide what the group reads.
const forgetTopicAfter = 3 * time.Minute

// subscriptions returns the topics of a consumer group's members, in no order. It is nil if there are none, or if
// the coordinator cannot know them.
func (g *group) subscriptions() []string {
	switch {
	case g.size() == 0:
		return nil
	case g.consumer != nil:
		return slices.Collect(maps.Keys(g.consumer.subscribed))
	case g.classic != nil:
		return slices.Collect(maps.Keys(g.classic.subscribed))
	}
	return nil
}

func (m *Machine) recordsUsage() bool { return m.cfg.RecordsUsage != nil && m.cfg.RecordsUsage() }

// rememberTopics adds the members' topics to those that the group is known to read. The others are forgotten unless
// it is called again within forgetTopicAfter.
func (m *Machine) rememberTopics(now time.Time, g *group) {
	subscribed := g.subscriptions()
	if len(subscribed) == 0 || !m.recordsUsage() {
		return
	}
	all := slices.Concat(subscribed, g.knownTopics, g.offsets.names())
	if slices.ContainsFunc(all, func(topic string) bool { return !m.subscribes(g, topic) }) {
		m.timers.set(timerKey{kind: topicsTimer, group: g.id}, now.Add(forgetTopicAfter), func(time.Time) {
			if subscribed := g.subscriptions(); len(subscribed) > 0 {
				m.setKnownTopics(g, subscribed)
			}
		})
	}
	if g.knownTopics != nil { // offsets count only the first time, because they outlast a topic that was forgotten
		all = slices.Concat(subscribed, g.knownTopics)
	}
	m.setKnownTopics(g, all)
}

// setKnownTopics records the topics if they have changed. It reorders the slice.
func (m *Machine) setKnownTopics(g *group, topics []string) {
	slices.Sort(topics)
	topics = m.worthKeeping(slices.Compact(topics))
	if slices.Equal(topics, g.knownTopics) {
		return
	}
	value := binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(len(topics)))
	for _, topic := range topics {
		value = appendString(value, topic)
	}
	if len(topics) == 0 || len(value) > m.cfg.MaxMetadataBytes {
		m.dropKnownTopics(g) // an incomplete list would hide the other topics' offsets
		return
	}
	g.knownTopics = topics
	m.record(knownTopicsKey(g.id), value)
}

// worthKeeping returns the topics that exist, and a few that may be created later. A client can subscribe to any
// number of arbitrary names, which must not hold memory after it has left.
func (m *Machine) worthKeeping(names []string) (kept []string) {
	const mostMissing, longestName = 16, 249
	missing := 0
	for _, name := range names {
		if t, exists := m.topics.Topic(name); exists {
			kept = append(kept, t.Name)
		} else if missing < mostMissing && len(name) <= longestName && utf8.ValidString(name) {
			kept = append(kept, name)
			missing++
		}
	}
	return kept
}

// dropKnownTopics deletes the record, if the group has one.
func (m *Machine) dropKnownTopics(g *group) {
	m.timers.stop(timerKey{kind: topicsTimer, group: g.id})
	if g.knownTopics != nil {
		g.knownTopics = nil
		m.record(knownTopicsKey(g.id), nil)
	}
}

func knownTopicsKey(id string) []byte {
	return appendString(binary.BigEndian.AppendUint16(nil, typeKnownTopics), id)
}

func appendString(dst []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(s))), s...)
}

func (m *Machine) replayKnownTopics(key, value []byte) error {
	const header = 2 + 2
	if len(key) < header || int(binary.BigEndian.Uint16(key[2:])) != len(key)-header {
		return errors.New("replay topics of a group: the key is malformed")
	}
	id := string(key[header:])
	if value == nil {
		if g := m.groups[id]; g != nil {
			g.knownTopics = nil
			m.forget(g)
		}
		return nil
	}
	topics, ok := subscriptionTopics(value) // a subscription begins with the same fields
	if !ok {
		return errors.New("replay topics of a group: the value is malformed")
	}
	m.replayGroup(id).knownTopics = topics
	return nil
}

// reads reports whether a group still reads a topic in which it has committed an offset.
func (m *Machine) reads(g *group, topic string, c *committed) bool {
	if joining := g.classic != nil && g.classic.protocol == nil; g.size() > 0 && !joining {
		return m.subscribes(g, topic)
	}
	if _, known := slices.BinarySearch(g.knownTopics, topic); known || g.knownTopics == nil {
		return true
	}
	emptySince, isEmpty := g.expiresSince()
	return isEmpty && c.at > emptySince // an operator or a reader that is no member has committed it
}
