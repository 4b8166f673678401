package group

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// offsets are those that a group has committed.
type offsets struct {
	topics map[string]*topicOffsets
	count  int
}

// topicOffsets are a topic's, by partition, in order.
type topicOffsets struct{ partitions []committed }

// committed is the offset of one partition.
type committed struct {
	partition   int32
	leaderEpoch int32 // -1: not known
	offset      int64
	metadata    string
	at          int64    // ms
	previous    int64    // ms of the commit before this one; 0: not known. It is not stored, but follows from the log
	expires     int64    // ms; -1: by the broker's retention
	topic       [16]byte // the topic's id; zero: not known
	logEpoch    int32    // the partition's leader epoch at the commit, or at the last check; 0: not known
	copied      bool     // a mirror has brought it from another cluster
	reset       bool     // an operator has set it
}

// none is the answer if nothing is committed.
var none = committed{leaderEpoch: -1, offset: -1, expires: -1}

// is says whether the offset is of the topic of that id, as far as ids are
// known: a topic that was created again is another one.
func (c *committed) is(topic [16]byte) bool {
	return topic == c.topic || topic == [16]byte{} || c.topic == [16]byte{}
}

func (t *topicOffsets) index(partition int32) (int, bool) {
	// Most topics have all partitions from 0.
	if i := int(partition); i >= 0 && i < len(t.partitions) && t.partitions[i].partition == partition {
		return i, true
	}
	return slices.BinarySearchFunc(t.partitions, partition, func(c committed, partition int32) int {
		return cmp.Compare(c.partition, partition)
	})
}

// get finds the offset of a partition.
func (o *offsets) get(topic string, partition int32) (committed, bool) {
	if t := o.topics[topic]; t != nil {
		if i, ok := t.index(partition); ok {
			return t.partitions[i], true
		}
	}
	return none, false
}

// names are the topics that groups have offsets of: each is kept once, whatever
// the number of groups.
type names map[string]*topicName

type topicName struct {
	name   string
	groups int
}

func (n *names) take(name string) string {
	if *n == nil {
		*n = names{}
	}
	t := (*n)[name]
	if t == nil {
		t = &topicName{name: name}
		(*n)[name] = t
	}
	t.groups++
	return t.name
}

func (n names) give(name string) {
	t := n[name]
	if t.groups--; t.groups == 0 {
		delete(n, name)
	}
}

// setOffset keeps what a group has committed.
func (m *Machine) setOffset(g *group, topic string, c committed) {
	m.outdate(g, topic, c.partition)
	m.putOffset(g, topic, c)
}

// previousOf returns the value of previous for the commit that replaces c.
func (c *committed) previousOf(next *committed) int64 {
	switch {
	case c.copied || next.copied, c.reset || next.reset: // neither a mirror nor an operator is a reader
		return 0
	case c.at == next.at: // the same commit is written again
		return c.previous
	}
	return c.at
}

func (m *Machine) putOffset(g *group, topic string, c committed) {
	t := g.offsets.topics[topic]
	if t == nil {
		if g.offsets.topics == nil {
			g.offsets.topics = map[string]*topicOffsets{}
		}
		t = &topicOffsets{}
		g.offsets.topics[m.names.take(topic)] = t
	}
	i, ok := t.index(c.partition)
	if ok {
		c.previous = t.partitions[i].previousOf(&c)
		t.partitions[i] = c
		return
	}
	t.partitions = slices.Insert(t.partitions, i, c)
	g.offsets.count++
}

// removeOffset removes an offset, and what is pending for it. It reports whether there was one.
func (m *Machine) removeOffset(g *group, topic string, partition int32) bool {
	cancelled := m.cancelPending(g, topic, partition)
	t := g.offsets.topics[topic]
	if t == nil {
		return cancelled
	}
	i, ok := t.index(partition)
	if !ok {
		return cancelled
	}
	t.partitions = slices.Delete(t.partitions, i, i+1)
	g.offsets.count--
	if len(t.partitions) == 0 {
		delete(g.offsets.topics, topic)
		m.names.give(topic)
	}
	return true
}

// dropOffset removes an offset and records it.
func (m *Machine) dropOffset(g *group, topic string, partition int32) bool {
	if !m.removeOffset(g, topic, partition) {
		return false
	}
	m.record(stored.OffsetCommitKey{Group: g.id, Topic: topic, Partition: partition}.Append(nil), nil)
	return true
}

// names are the group's topics with offsets, in order.
func (o *offsets) names() []string { return slices.Sorted(maps.Keys(o.topics)) }

// partitionsOf returns the partitions of a topic whose offsets fulfil a condition.
func (o *offsets) partitionsOf(topic string, holds func(*committed) bool) []int32 {
	t := o.topics[topic]
	if t == nil {
		return nil
	}
	var list []int32
	for i := range t.partitions {
		if holds(&t.partitions[i]) {
			list = append(list, t.partitions[i].partition)
		}
	}
	return list
}

// offsetRecordBytes is at least what the record of an offset takes beside its texts.
const offsetRecordBytes = 64

// logEpochBytes is what the tagged field with the partition's leader epoch takes.
const logEpochBytes = 7

// recordOffset records what a group has committed. Key and value are one
// allocation: this is the coordinator's most frequent record by far.
func (m *Machine) recordOffset(g *group, topic string, c committed, of *Producer) {
	key := stored.OffsetCommitKey{Group: g.id, Topic: topic, Partition: c.partition}
	value := stored.OffsetCommitValue{
		Offset:       c.offset,
		LeaderEpoch:  c.leaderEpoch,
		Metadata:     c.metadata,
		CommitMillis: c.at,
		ExpireMillis: c.expires,
		TopicID:      c.topic,
		LogEpoch:     c.logEpoch,
		Copied:       c.copied,
		Reset:        c.reset && m.recordsUsage(),
	}
	buf := make([]byte, 0, offsetRecordBytes+logEpochBytes+len(g.id)+len(topic)+len(c.metadata))
	k := key.Append(buf)
	v := value.Append(k[len(k):])
	m.out.Records = append(m.out.Records, Record{Key: k[:len(k):len(k)], Value: v, Producer: of})
}
