package group

import (
	"slices"
	"time"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// OffsetCommit 2-10: until 4 a request has a retention of its own, 6 has leader
// epochs, 7 instance ids, 9 member epochs (KIP-848), 10 topic ids.
const (
	commitLastRetention = 4
	commitLeaderEpochs  = 6
	commitNoGroup       = 9
	commitTopicIDs      = 10
)

// maxCommitBytes bounds the records of one request, and those that take away all
// offsets of a group: each names the group again.
const maxCommitBytes = 32 << 20

// commitTopic is a topic of an OffsetCommit, with what is known about it here.
type commitTopic struct {
	topic      Topic
	known      bool
	partitions []kmsg.OffsetCommitRequestTopicPartition
}

// commitOffsets handles OffsetCommit.
func (m *Machine) commitOffsets(now time.Time, req *Request, body *kmsg.OffsetCommitRequest) {
	m.answer(req.Token, m.commitTo(now, body, nil))
}

// commitTo commits offsets to a group. If they are part of a transaction, of is its producer.
func (m *Machine) commitTo(now time.Time, body *kmsg.OffsetCommitRequest, of *Producer) *kmsg.OffsetCommitResponse {
	topics, anyKnown := m.commitTopics(body)
	var g *group
	var refused int16
	if anyKnown {
		g, refused = m.commitGroup(now, body, topics, of != nil)
	}
	bytes := 0 // of records
	resp := kmsg.NewPtrOffsetCommitResponse()
	resp.Version = body.Version
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(topics))
	for i := range topics {
		t := &topics[i]
		out := &resp.Topics[i]
		out.Topic, out.TopicID = body.Topics[i].Topic, body.Topics[i].TopicID
		out.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.partitions))
		keeps := g != nil && mirrorwire.IsFill(&body.UnknownTags) && !m.hasLeftBehind(g, t.topic.Name)
		for j := range t.partitions {
			p := &t.partitions[j]
			code := t.check(p, body.Version)
			if code == 0 {
				code = refused
			}
			if code == 0 && keeps {
				if _, has := g.offsets.get(t.topic.Name, p.Partition); has {
					code = mirrorwire.ErrMoved.Code
				}
			}
			if code == 0 {
				if bytes += len(g.id) + len(t.topic.Name) + offsetRecordBytes; p.Metadata != nil {
					bytes += len(*p.Metadata)
				}
				if code = kerr.InvalidCommitOffsetSize.Code; bytes <= maxCommitBytes {
					code = m.commitPartition(now, g, t.topic, p, body, of)
				}
			}
			out.Partitions[j].Partition, out.Partitions[j].ErrorCode = p.Partition, code
		}
	}
	if g != nil && g.offsets.count == 0 {
		m.forget(g)
	}
	return resp
}

// commitTopics looks the request's topics up. What it returns is valid until the
// next call.
func (m *Machine) commitTopics(body *kmsg.OffsetCommitRequest) (topics []commitTopic, anyKnown bool) {
	clear(m.commit)
	topics = m.commit[:0]
	for i := range body.Topics {
		t := commitTopic{partitions: body.Topics[i].Partitions}
		if body.Version >= commitTopicIDs {
			t.topic, t.known = m.topics.TopicByID(body.Topics[i].TopicID)
		} else {
			t.topic, t.known = m.topics.Topic(body.Topics[i].Topic)
		}
		anyKnown = anyKnown || t.known
		topics = append(topics, t)
	}
	m.commit = topics
	return topics, anyKnown
}

// check says whether a partition is one.
func (t *commitTopic) check(p *kmsg.OffsetCommitRequestTopicPartition, version int16) int16 {
	switch {
	case !t.known && version >= commitTopicIDs:
		return kerr.UnknownTopicID.Code
	case !t.known, p.Partition < 0, p.Partition >= t.topic.Partitions():
		return kerr.UnknownTopicOrPartition.Code
	}
	return 0
}

// commitGroup finds the group and checks whether the request may commit for it.
// A group that does not exist is made for those that are no members: simple
// consumers, and administrators.
func (m *Machine) commitGroup(now time.Time, body *kmsg.OffsetCommitRequest, topics []commitTopic, isTxn bool) (*group, int16) {
	g := m.groups[body.Group]
	switch {
	case len(body.Group) > maxGroupIDBytes:
		return nil, kerr.InvalidGroupID.Code
	case g != nil && mirrorwire.IsFill(&body.UnknownTags) && g.pendingOffsets == 0:
		return g, 0
	case g != nil && mirrorwire.IsCopy(&body.UnknownTags) && g.hasMovedHere():
		return g, mirrorwire.ErrMoved.Code
	case g == nil && body.Generation >= 0 && body.Version >= commitNoGroup && (!isTxn || body.Version >= commitTopicIDs):
		return nil, kerr.GroupIDNotFound.Code
	case g == nil && body.Generation >= 0:
		return nil, kerr.IllegalGeneration.Code
	case g == nil:
		if g = m.open(body.Group); g == nil {
			return nil, kerr.GroupMaxSizeReached.Code
		}
		return g, 0
	case g.consumer != nil:
		return g, m.consumerCheckCommit(g, body.MemberID, body.InstanceID, body.Generation, isTxn, body.Version, topics)
	case g.classic == nil:
		if body.Generation >= 0 || isTxn && (body.MemberID != "" || body.InstanceID != nil) {
			return g, kerr.UnknownMemberID.Code
		}
		return g, 0
	}
	c := g.classic
	if code := c.checkCommit(body.MemberID, body.InstanceID, body.Generation, isTxn); code != 0 {
		return g, code
	}
	if member := c.members[body.MemberID]; member != nil && !member.isNew {
		m.keepSession(now, g, member)
	}
	return g, 0
}

// hasMovedHere reports whether a group has had a member here, or has committed an offset itself. From then on it takes
// no copied offsets until it is deleted, except by mirrorwire.SetFill.
func (g *group) hasMovedHere() bool {
	return g.protocolType() != "" || g.pendingOffsets > 0 || g.hasOwnOffsets()
}

func (g *group) hasOwnOffsets() bool {
	for _, t := range g.offsets.topics {
		if t.hasOwn() {
			return true
		}
	}
	return false
}

// hasOwn reports whether an offset is no copy. t may be nil.
func (t *topicOffsets) hasOwn() bool {
	return t != nil && slices.ContainsFunc(t.partitions, func(c committed) bool { return !c.copied })
}

// hasLeftBehind reports whether a group has moved here only with other topics, as when several programs share its name.
func (m *Machine) hasLeftBehind(g *group, topic string) bool {
	return g.hasOwnOffsets() && !g.offsets.topics[topic].hasOwn() && !m.subscribes(g, topic)
}

// checkCommit returns why somebody with this member id and generation may not commit. The
// generation -1 is that of somebody who is no member. Such clients may commit if the group has no
// members. Producers of old versions commit in transactions without naming a member. Newer ones
// may also commit while the group rebalances.
func (c *classicGroup) checkCommit(memberID string, instanceID *string, generation int32, isTxn bool) int16 {
	switch {
	case generation < 0 && c.state == classicEmpty:
		return 0
	case isTxn && generation < 0 && memberID == "" && instanceID == nil:
		return 0
	case generation < 0 && memberID == "" && instanceID == nil:
		return kerr.UnknownMemberID.Code
	}
	if code := c.validate(memberID, instanceID); code != 0 {
		return code
	}
	switch {
	case generation != c.generation:
		return kerr.IllegalGeneration.Code
	case c.state == classicCompleting && !isTxn:
		// It has joined this generation and does not know its partitions yet.
		return kerr.RebalanceInProgress.Code
	}
	return 0
}

// commitPartition commits one partition's offset.
func (m *Machine) commitPartition(now time.Time, g *group, topic Topic, p *kmsg.OffsetCommitRequestTopicPartition, body *kmsg.OffsetCommitRequest, of *Producer) int16 {
	c := committed{
		partition:   p.Partition,
		leaderEpoch: -1,
		offset:      p.Offset,
		at:          now.UnixMilli(),
		expires:     -1,
		topic:       topic.ID,
		logEpoch:    m.logEpochAtCommit(g, topic, p.Partition),
		copied:      mirrorwire.IsCopy(&body.UnknownTags),
		reset:       queuewire.IsReset(&body.UnknownTags),
	}
	if p.Metadata != nil {
		c.metadata = *p.Metadata
	}
	if len(c.metadata) > stored.MaxStringBytes || characters(c.metadata) > m.cfg.OffsetMetadataMaxBytes {
		return kerr.OffsetMetadataTooLarge.Code
	}
	if g.offsets.count+g.pendingOffsets >= min(m.cfg.MaxOffsetsOfGroup, maxCommitBytes/(len(g.id)+offsetRecordBytes)) {
		if _, ok := g.offsets.get(topic.Name, p.Partition); !ok {
			return kerr.InvalidCommitOffsetSize.Code
		}
	}
	if body.Version >= commitLeaderEpochs {
		c.leaderEpoch = p.LeaderEpoch
	}
	if body.Version <= commitLastRetention && body.RetentionTimeMillis != -1 {
		c.expires = c.at + body.RetentionTimeMillis
		c.leaderEpoch, c.topic, c.logEpoch = -1, [16]byte{}, 0 // such a record has no room for them
	}
	if of != nil {
		m.setPending(g, topic.Name, c, *of)
	} else {
		m.setOffset(g, topic.Name, c)
	}
	m.recordOffset(g, topic.Name, c, of)
	return 0
}

// characters is how long a text is to Kafka, which counts as Java does: in UTF-16.
func characters(text string) int {
	n := 0
	for _, r := range text {
		n += max(utf16.RuneLen(r), 1)
	}
	return n
}
