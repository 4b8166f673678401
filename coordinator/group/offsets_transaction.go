package group

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/protocol/record"
)

// Offsets that a producer commits as a part of its transaction are pending until the marker
// of the transaction comes. Nobody sees them before. If the transaction commits, they become
// the group's offsets, unless something newer was committed meanwhile.

// TxnOffsetCommit 0-6: 3 has the member and its generation (KIP-447), 5 adds the group to the
// transaction by itself (KIP-890), 6 has topic ids.
const txnCommitTopicIDs = 6

// transactions are those that have pending offsets in this machine.
type transactions struct {
	byProducer map[int64]*transaction
	byOffset   map[offsetName][]*pendingOffset // in the order in which they were committed
}

// transaction has the pending offsets of one producer.
type transaction struct {
	epoch   int16
	offsets map[offsetName]*pendingOffset
}

// offsetName says whose offset it is, and of which partition.
type offsetName struct {
	group, topic string
	partition    int32
}

type pendingOffset struct {
	producer int64
	c        committed
	outdated bool // something newer was committed or deleted
}

// Marker says how a transaction with pending offsets has ended. It is an [Event]. Its answer
// has no response.
type Marker struct {
	record.Marker
	Version int8 // transaction.version that the transaction has
	Token   any  // nil: nobody waits
}

// raises reports whether the epoch of the marker is above that of the transaction (KIP-890).
func (m *Marker) raises() bool { return m.Version >= 2 }

func (Marker) event() {}

// Producer is a producer's id and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

// ReplayPending takes a committed record of a transaction from the log. What it says is
// pending until its marker comes.
func (m *Machine) ReplayPending(key, value []byte, of Producer) error {
	parsed, err := stored.ParseKey(key)
	if err != nil {
		return fmt.Errorf("replay record of a transaction: %w", err)
	}
	k, ok := parsed.(stored.OffsetCommitKey)
	if !ok || value == nil {
		return fmt.Errorf("replay record of a transaction: it commits no offset, but has a %T", parsed)
	}
	c, err := committedFrom(k.Partition, value)
	if err != nil {
		return fmt.Errorf("replay pending offset of group %q for %s-%d: %w", clip(k.Group), k.Topic, k.Partition, err)
	}
	m.setPending(m.replayGroup(k.Group), k.Topic, c, of)
	return nil
}

// ReplayMarker takes the marker of a transaction from the log.
func (m *Machine) ReplayMarker(marker record.Marker) {
	m.endPendingOffsets(marker)
	m.marked.note(Marker{Marker: marker})
}

// commitPending handles TxnOffsetCommit.
func (m *Machine) commitPending(now time.Time, req *Request, body *kmsg.TxnOffsetCommitRequest) {
	// It is checked and answered like a plain commit of the newest version without topic
	// ids, or with them.
	plain := kmsg.NewPtrOffsetCommitRequest()
	plain.Version = commitTopicIDs - 1
	if body.Version >= txnCommitTopicIDs {
		plain.Version = commitTopicIDs
	}
	plain.Group, plain.Generation, plain.MemberID, plain.InstanceID = body.Group, body.Generation, body.MemberID, body.InstanceID
	plain.Topics = make([]kmsg.OffsetCommitRequestTopic, len(body.Topics))
	for i := range body.Topics {
		t := &body.Topics[i]
		plain.Topics[i] = kmsg.OffsetCommitRequestTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			plain.Topics[i].Partitions = append(plain.Topics[i].Partitions, kmsg.OffsetCommitRequestTopicPartition{
				Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata,
			})
		}
	}
	of := Producer{body.ProducerID, body.ProducerEpoch}
	if v := req.Verified; v != nil {
		if err := v.check(m, of); err != nil {
			m.out.Answers = append(m.out.Answers, Answer{Token: req.Token, Refused: err})
			return
		}
	}
	done := m.commitTo(now, plain, &of)
	resp := kmsg.NewPtrTxnOffsetCommitResponse()
	resp.Version = body.Version
	for i := range done.Topics {
		t := &done.Topics[i]
		out := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			code := p.ErrorCode
			if code == kerr.StaleMemberEpoch.Code && body.Version < txnCommitTopicIDs {
				code = kerr.IllegalGeneration.Code // which those clients know
			}
			out.Partitions = append(out.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: code})
		}
		resp.Topics = append(resp.Topics, out)
	}
	m.answer(req.Token, resp)
}

// setPending keeps an offset until its transaction ends.
func (m *Machine) setPending(g *group, topic string, c committed, of Producer) {
	all := &m.transactions
	t := all.byProducer[of.ID]
	if t == nil {
		if all.byProducer == nil {
			all.byProducer, all.byOffset = map[int64]*transaction{}, map[offsetName][]*pendingOffset{}
		}
		t = &transaction{offsets: map[offsetName]*pendingOffset{}}
		all.byProducer[of.ID] = t
	}
	t.epoch = of.Epoch
	name := offsetName{g.id, topic, c.partition}
	if old := t.offsets[name]; old != nil {
		m.dropPending(g, name, old)
	}
	p := &pendingOffset{producer: of.ID, c: c}
	t.offsets[name] = p
	all.byOffset[name] = append(all.byOffset[name], p)
	g.pendingOffsets++
}

// dropPending forgets a pending offset.
func (m *Machine) dropPending(g *group, name offsetName, p *pendingOffset) {
	delete(m.transactions.byProducer[p.producer].offsets, name)
	list := slices.DeleteFunc(m.transactions.byOffset[name], func(q *pendingOffset) bool { return q == p })
	if m.transactions.byOffset[name] = list; len(list) == 0 {
		delete(m.transactions.byOffset, name)
	}
	g.pendingOffsets--
}

// outdate notes that an offset was committed. What was pending before that does not come into
// effect any more.
func (m *Machine) outdate(g *group, topic string, partition int32) {
	if g.pendingOffsets == 0 {
		return
	}
	for _, p := range m.transactions.byOffset[offsetName{g.id, topic, partition}] {
		p.outdated = true
	}
}

// cancelPending forgets what is pending for an offset that was deleted. It reports whether there
// was something.
func (m *Machine) cancelPending(g *group, topic string, partition int32) bool {
	if g.pendingOffsets == 0 {
		return false
	}
	name := offsetName{g.id, topic, partition}
	list := slices.Clone(m.transactions.byOffset[name])
	for _, p := range list {
		m.dropPending(g, name, p)
	}
	return len(list) > 0
}

// dropAllPending removes all pending offsets of a group, and records it.
func (m *Machine) dropAllPending(g *group) {
	if g.pendingOffsets == 0 {
		return
	}
	var names []offsetName
	for name := range m.transactions.byOffset {
		if name.group == g.id {
			names = append(names, name)
		}
	}
	for _, name := range names {
		m.dropOffset(g, name.topic, name.partition)
	}
}

// isPending reports whether an open transaction may change an offset.
func (m *Machine) isPending(g *group, topic string, partition int32) bool {
	return g.pendingOffsets > 0 && len(m.transactions.byOffset[offsetName{g.id, topic, partition}]) > 0
}

// mark handles the marker of a transaction. It is recorded only if there is something to end,
// since a marker may be sent again.
func (m *Machine) mark(e Marker) {
	t := m.transactions.byProducer[e.ProducerID]
	refused := m.marked.fences(e.Marker)
	switch {
	case refused != nil:
	case t != nil && (e.ProducerEpoch < t.epoch || e.raises() && e.ProducerEpoch == t.epoch):
		refused = kerr.InvalidProducerEpoch // it is of an earlier transaction, which has ended
	case t != nil:
		m.out.Records = append(m.out.Records, Record{Marker: &e})
		m.endPendingOffsets(e.Marker)
		fallthrough
	default:
		m.marked.note(e)
	}
	if e.Token != nil {
		m.out.Answers = append(m.out.Answers, Answer{Token: e.Token, Refused: refused})
	}
}

// endPendingOffsets commits or drops the pending offsets of a transaction, as its marker says.
func (m *Machine) endPendingOffsets(marker record.Marker) {
	t := m.transactions.byProducer[marker.ProducerID]
	if t == nil {
		return
	}
	for name, p := range t.offsets {
		g := m.groups[name.group]
		if marker.Commit && !p.outdated {
			// What others have pending since before this one is outdated. What came later is
			// not.
			for _, q := range m.transactions.byOffset[name] {
				if q == p {
					break
				}
				q.outdated = true
			}
			m.putOffset(g, name.topic, p.c)
		}
		m.dropPending(g, name, p)
		m.forget(g)
	}
	delete(m.transactions.byProducer, marker.ProducerID)
}
