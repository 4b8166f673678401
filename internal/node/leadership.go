package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
	"github.com/fanfold/fanfold/replication/peer"
)

// Leader returns who leads a partition, as far as this node knows.
func (n *Node) Leader(topic [16]byte, number int32) Leadership {
	l, ok := n.raft.LeaderOf(replication.GroupID{Topic: topic, Partition: number})
	if !ok {
		return Leadership{Node: -1, Epoch: -1}
	}
	return Leadership{Node: l.Node, Epoch: l.Epoch, InSync: l.InSync}
}

// Confirmed reports whether a majority of the partition's replicas was heard from just now.
func (n *Node) Confirmed(topic [16]byte, number int32) bool {
	return n.raft.HasMajority(replication.GroupID{Topic: topic, Partition: number})
}

// Confirm asks a majority which of the partitions this node leads.
func (n *Node) Confirm(of []replication.GroupID, done func(leads []bool)) {
	n.raft.Confirm(of, done)
}

// LeadsAlone reports whether this node leads a partition that has no other replica.
func (n *Node) LeadsAlone(id replication.GroupID) bool { return n.raft.LeadsAlone(id) }

// GroupOf returns the Raft group of a node's replica. It returns nil if the node has no such replica, or is not a *Node.
// It is not a method, because those of Node are public (broker.LocalNode).
func GroupOf(core Core, id replication.GroupID) raftextra.Group {
	n, ok := core.(*Node)
	if !ok {
		return nil
	}
	r := n.replica(id)
	if r == nil || r.group == nil {
		return nil
	}
	return r.group.Internal()
}

// Reaches reports whether another node's replica of a partition that is led here has
// everything below offset.
func (n *Node) Reaches(topic [16]byte, number, node int32, offset int64) bool {
	r := n.replica(replication.GroupID{Topic: topic, Partition: number})
	return r != nil && r.group != nil && r.group.Reaches(node, offset)
}

// Fetched returns how many bytes this node's replica already has of the segments that it is
// fetching.
func (n *Node) Fetched(topic [16]byte, number int32) int64 {
	r := n.replica(replication.GroupID{Topic: topic, Partition: number})
	if r == nil || r.group == nil {
		return 0
	}
	return r.group.Progress().Done
}

// Alive reports whether a node is heard from.
func (n *Node) Alive(node int32) bool { return n.raft.Alive(node) }

// Slack returns the extra time that a node gets in time-outs, because it answers late.
func (n *Node) Slack(node int32) time.Duration { return n.raft.Slack(node) }

// HearsMajority reports whether this node hears a majority of the metadata's voters.
func (n *Node) HearsMajority() bool {
	nodes := n.Image().Nodes()
	if !slices.ContainsFunc(nodes, func(other *cluster.Node) bool { return !n.Alive(other.ID) }) {
		return true
	}
	lead := 0
	for _, other := range nodes {
		switch {
		case !n.metadata.Votes(other.ID):
		case n.Alive(other.ID):
			lead++
		default:
			lead--
		}
	}
	return lead > 0
}

// relayWithin is longer than it takes to reach a node through a third one.
const relayWithin = 4 * time.Second

// MayBeAlive reports whether a node that is not heard from may only have a broken link to this one.
func (n *Node) MayBeAlive(node int32) bool { return n.raft.HeardWithin(node, relayWithin) }

// Controller returns the node that leads the metadata, or −1 if none is known.
func (n *Node) Controller() int32 {
	node, _ := n.metadata.Leader()
	return node
}

// groupChanged is called when the leader, term or replicas in sync of a group
// have changed.
func (n *Node) groupChanged(id replication.GroupID) {
	if n.machine.Image().Deleted(id.Topic) != nil {
		// The replicas of a deleted topic are stopped one after the other. Meanwhile the
		// others elect leaders, and say so.
		n.raft.ForgetLeader(id)
	}
	if r := n.replica(id); r != nil {
		if l, ok := n.raft.LeaderOf(id); ok && l.Node >= 0 && l.Node != n.opts.NodeID {
			r.part.LeaderMoved()
		}
	}
	n.replicaChanged()
}

// replica returns this node's replica of a group, or nil.
func (n *Node) replica(id replication.GroupID) *localReplica {
	t := n.replicas.get(id.Topic)
	if t == nil || id.Partition < 0 || int(id.Partition) >= len(t.replicas) {
		return nil
	}
	return t.replicas[id.Partition]
}

// Elect hands a partition to its preferred replica, by asking the leader.
func (n *Node) Elect(ctx context.Context, topic [16]byte, number int32) error {
	t := n.machine.Image().TopicByID(topic)
	if t == nil || number < 0 || int(number) >= len(t.Partitions) {
		return protocol.Errorf(kerr.UnknownTopicOrPartition, "there is no such partition")
	}
	id := replication.GroupID{Topic: topic, Partition: number}
	preferred := t.Partitions[number].PreferredLeader()
	leader := n.Leader(topic, number).Node
	switch {
	case n.isDemoted(n.Image(), preferred):
		return protocol.Errorf(kerr.PreferredLeaderNotAvailable, "node %d is demoted", preferred)
	case leader < 0:
		return protocol.Errorf(kerr.EligibleLeadersNotAvailable, "%s-%d has no leader that could hand over", t.Name, number)
	case leader == n.opts.NodeID:
		return n.handOver(ctx, id, preferred)
	}
	_, err := n.mesh.Call(ctx, leader, peer.Urgent, peer.Frame{Kind: peer.Elect, Head: appendElect(nil, id, preferred)})
	if err != nil && ctx.Err() == nil {
		return protocol.Errorf(kerr.PreferredLeaderNotAvailable, "node %d, which leads it, does not hand it over: %v", leader, err)
	}
	return err
}

// handOver makes another node lead a group that this one leads. It returns when that node
// is known to lead.
func (n *Node) handOver(ctx context.Context, id replication.GroupID, to int32) error {
	r := n.replica(id)
	if r == nil || r.group == nil {
		return protocol.Errorf(kerr.NotLeaderForPartition, "this node has no replica of it")
	}
	defer n.keepLeases(ctx, id.Topic, id.Partition)()
	if err := r.group.TransferTo(ctx, to); err != nil {
		return protocol.Errorf(kerr.PreferredLeaderNotAvailable, "%v", err)
	}
	return n.await(ctx, func() bool {
		l, ok := n.raft.LeaderOf(id)
		return ok && l.Node >= 0 && l.Node != n.opts.NodeID
	})
}

// The request to hand over a group has topic id, partition and node, big-endian.
const (
	groupIDBytes = 16 + 4
	electBytes   = groupIDBytes + 4
)

func appendElect(b []byte, id replication.GroupID, to int32) []byte {
	return binary.BigEndian.AppendUint32(appendGroupID(b, id), uint32(to))
}

func appendGroupID(b []byte, id replication.GroupID) []byte {
	return binary.BigEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
}

// groupID reads what appendGroupID wrote. b must have at least groupIDBytes.
func groupID(b []byte) replication.GroupID {
	return replication.GroupID{Topic: [16]byte(b), Partition: int32(binary.BigEndian.Uint32(b[16:]))}
}

var errPeerRequest = errors.New("the request has the wrong length")

func decodeElect(b []byte) (id replication.GroupID, to int32, err error) {
	if len(b) != electBytes {
		return id, -1, errPeerRequest
	}
	return groupID(b), int32(binary.BigEndian.Uint32(b[groupIDBytes:])), nil
}

// answerElect hands over a group because a peer asks for it.
func (n *Node) answerElect(m *peer.Message) {
	id, to, err := decodeElect(m.Payload)
	n.answer(m, err, answerWithin, func(ctx context.Context) ([]byte, error) { return nil, n.handOver(ctx, id, to) })
}

// Quorum returns the state of a group as its leader sees it.
func (n *Node) Quorum(ctx context.Context, topic [16]byte, number int32) (Quorum, error) {
	id := replication.GroupID{Topic: topic, Partition: number}
	if topic == ([16]byte{}) {
		return n.metadataQuorum(ctx)
	}
	leader := n.Leader(topic, number).Node
	if leader < 0 {
		return Quorum{}, protocol.Errorf(kerr.LeaderNotAvailable, "the group has no leader now")
	}
	q, err := n.quorumOn(ctx, leader, id)
	if err == nil && q.Leader < 0 {
		err = protocol.Errorf(kerr.NotLeaderForPartition, "node %d does not lead it any more", leader)
	}
	return q, err
}

// quorumOn returns what a node knows about a group of which it has a replica. If it does
// not lead, the leader is −1, and it only knows who the other replicas are.
func (n *Node) quorumOn(ctx context.Context, node int32, id replication.GroupID) (Quorum, error) {
	if node == n.opts.NodeID {
		return n.localQuorum(id)
	}
	b, err := n.mesh.Call(ctx, node, peer.Urgent, peer.Frame{Kind: peer.Status, Head: appendElect(nil, id, -1)})
	if err != nil {
		return Quorum{}, protocol.Errorf(kerr.LeaderNotAvailable, "node %d is not responding: %v", node, err)
	}
	q, err := decodeQuorum(b)
	if err != nil {
		return Quorum{}, protocol.Errorf(kerr.UnknownServerError, "node %d: %v", node, err)
	}
	return q, nil
}

// metadataQuorum returns the state of the metadata's group. Its offsets are indexes.
func (n *Node) metadataQuorum(ctx context.Context) (Quorum, error) {
	s, err := n.metadata.Status(ctx)
	if err != nil {
		return Quorum{}, protocol.Errorf(kerr.LeaderNotAvailable, "%v", err)
	}
	q := Quorum{Leader: s.Leader, Epoch: int32(s.Term), HighWatermark: int64(s.Commit)}
	for _, m := range s.Replicas {
		member := QuorumMember{Node: m.Node, EndOffset: int64(m.Index), Contact: m.Contact, CaughtUp: m.CaughtUp}
		if m.Index == 0 {
			member.EndOffset = -1
		}
		if m.Voter {
			q.Voters = append(q.Voters, member)
		} else {
			q.Observers = append(q.Observers, member)
		}
	}
	return q, nil
}

func (n *Node) localQuorum(id replication.GroupID) (Quorum, error) {
	r := n.replica(id)
	if r == nil || r.group == nil {
		if r != nil && r.failed.Load() != nil {
			return Quorum{}, protocol.Errorf(kerr.KafkaStorageError, "its replica is offline: %v", *r.failed.Load())
		}
		return Quorum{}, protocol.Errorf(kerr.NotLeaderForPartition, "this node has no replica of it")
	}
	index, term, ok := r.group.Last()
	if !ok {
		return Quorum{}, protocol.Errorf(kerr.KafkaStorageError, "its replica is offline: %v", r.group.Err())
	}
	list, leads := r.group.Replicas()
	q := Quorum{
		Leader: n.opts.NodeID, Epoch: r.part.LeaderEpoch(), HighWatermark: r.part.HighWatermark(),
		Told: ReplicaLog{Incarnation: r.incarnation, LastTerm: term, Index: index},
	}
	if !leads {
		q.Leader = -1
	}
	for _, m := range list {
		member := QuorumMember{Node: m.Node, Incarnation: m.Incarnation, EndOffset: m.Offset, Contact: n.Clock().At(m.Answered), CaughtUp: n.Clock().At(m.CaughtUp), CatchUp: m.CatchUp}
		if m.Voter {
			q.Voters = append(q.Voters, member)
		} else {
			q.Observers = append(q.Observers, member)
		}
	}
	return q, nil
}

// The state of a group, as nodes send it, big-endian: leader and epoch int32, high
// watermark int64; incarnation of the answering replica, term and index of its last entry
// uint64; number of voters and of observers uint16. Then for each: node int32, incarnation
// uint64, end offset, contact and caught up int64 (Unix milliseconds, −1: not known).
const (
	quorumHeadBytes   = 4 + 4 + 8 + 3*8 + 2 + 2
	quorumMemberBytes = 4 + 8 + 8 + 8 + 8
)

func (q Quorum) encode() []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(q.Leader))
	b = binary.BigEndian.AppendUint32(b, uint32(q.Epoch))
	b = binary.BigEndian.AppendUint64(b, uint64(q.HighWatermark))
	for _, v := range [...]uint64{q.Told.Incarnation, q.Told.LastTerm, q.Told.Index} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(q.Voters)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(q.Observers)))
	for _, list := range [][]QuorumMember{q.Voters, q.Observers} {
		for _, m := range list {
			b = binary.BigEndian.AppendUint32(b, uint32(m.Node))
			b = binary.BigEndian.AppendUint64(b, m.Incarnation)
			b = binary.BigEndian.AppendUint64(b, uint64(m.EndOffset))
			b = binary.BigEndian.AppendUint64(b, uint64(units.UnixMillis(m.Contact)))
			b = binary.BigEndian.AppendUint64(b, uint64(units.UnixMillis(m.CaughtUp)))
		}
	}
	return b
}

func decodeQuorum(b []byte) (Quorum, error) {
	if len(b) < quorumHeadBytes {
		return Quorum{}, errPeerRequest
	}
	q := Quorum{
		Leader: int32(binary.BigEndian.Uint32(b)), Epoch: int32(binary.BigEndian.Uint32(b[4:])),
		HighWatermark: int64(binary.BigEndian.Uint64(b[8:])),
		Told: ReplicaLog{
			Incarnation: binary.BigEndian.Uint64(b[16:]), LastTerm: binary.BigEndian.Uint64(b[24:]), Index: binary.BigEndian.Uint64(b[32:]),
		},
	}
	voters, observers := int(binary.BigEndian.Uint16(b[40:])), int(binary.BigEndian.Uint16(b[42:]))
	b = b[quorumHeadBytes:]
	if len(b) != (voters+observers)*quorumMemberBytes {
		return Quorum{}, fmt.Errorf("%d replicas in %d bytes", voters+observers, len(b))
	}
	for i := range voters + observers {
		m := QuorumMember{
			Node: int32(binary.BigEndian.Uint32(b)), Incarnation: binary.BigEndian.Uint64(b[4:]), EndOffset: int64(binary.BigEndian.Uint64(b[12:])),
			Contact: timeOf(int64(binary.BigEndian.Uint64(b[20:]))), CaughtUp: timeOf(int64(binary.BigEndian.Uint64(b[28:]))),
		}
		b = b[quorumMemberBytes:]
		if i < voters {
			q.Voters = append(q.Voters, m)
		} else {
			q.Observers = append(q.Observers, m)
		}
	}
	return q, nil
}

// timeOf reads what units.UnixMillis wrote.
func timeOf(millis int64) time.Time {
	if millis < 0 {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}

// answerStatus tells a peer about a group of which this node has a replica.
func (n *Node) answerStatus(m *peer.Message) {
	id, _, err := decodeElect(m.Payload)
	n.answer(m, err, answerWithin, func(context.Context) ([]byte, error) {
		q, err := n.localQuorum(id)
		return q.encode(), err
	})
}
