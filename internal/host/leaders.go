package host

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// CheckPartition returns UNKNOWN_TOPIC_OR_PARTITION if the topic does not have that
// partition.
func CheckPartition(t *cluster.Topic, number int32) error {
	if t != nil && (number < 0 || int(number) >= len(t.Partitions)) {
		return protocol.Errorf(kerr.UnknownTopicOrPartition, "topic %q has %d partitions, and no partition %d", t.Name, len(t.Partitions), number)
	}
	return nil
}

// ReplicaOf returns this node's replica of a partition of the topic.
func (h *Host) ReplicaOf(t *cluster.Topic, partition int32) (node.Replica, error) {
	if err := CheckPartition(t, partition); err != nil {
		return nil, err
	}
	return h.node.Replica(t.ID, partition)
}

// ReplicaByID is ReplicaOf for a topic's id.
func (h *Host) ReplicaByID(topic cluster.TopicID, partition int32) (node.Replica, error) {
	t, err := TopicByID(h.node.Image(), topic)
	if err != nil {
		return nil, err
	}
	return h.ReplicaOf(t, partition)
}

// FollowerError returns an error if another replica is known to be the leader.
func (h *Host) FollowerError(t *cluster.Topic, partition int32, r node.Replica) error {
	if r.Serving() {
		return nil
	}
	if l := h.node.Leader(t.ID, partition); l.Node >= 0 && l.Node != h.node.NodeID() {
		return protocol.Errorf(kerr.NotLeaderForPartition, "node %d leads %s-%d", l.Node, t.Name, partition)
	}
	return nil
}

// LeaderToAsk returns the node that a client should ask as the leader of a partition, and its
// epoch (−1: not known).
//
// If no leader is known, but one can be elected, it returns the preferred living replica. A
// client learns more from that node than from an answer without a leader, which some
// clients take for fatal. If none can be elected, as far as this node hears, it returns an
// error. It does so even if this node believes that it leads, because the others may have
// elected another leader. While replicas are being moved, the voters may differ from those
// in the metadata, and only a leader knows them.
func (h *Host) LeaderToAsk(t *cluster.Topic, partition int32) (node, epoch int32, err error) {
	l := h.node.Leader(t.ID, partition)
	if l.Node >= 0 && l.Node != h.node.NodeID() && h.node.Alive(l.Node) {
		return l.Node, l.Epoch, nil
	}
	replicas := t.Partitions[partition].Replicas
	alive, first := 0, int32(-1)
	for _, r := range replicas {
		if h.node.Alive(r.Node) {
			if alive++; first < 0 {
				first = r.Node
			}
		}
	}
	switch {
	case 2*alive <= len(replicas) && (l.Node < 0 || !h.node.Confirmed(t.ID, partition)):
		return -1, l.Epoch, protocol.Errorf(kerr.LeaderNotAvailable, "%d of %d replicas of %s-%d are heard from: no majority", alive, len(replicas), t.Name, partition)
	case l.Node >= 0:
		return l.Node, l.Epoch, nil // this node leads, or an election is under way
	}
	return first, l.Epoch, nil
}

// ConfirmLeading returns which of the partitions this node leads. It waits for other nodes.
//
// A node that was paused still believes at first that it leads what it led before. Some
// answers make clients do something that cannot be taken back: where a partition ends, what
// a group has committed, and that a client is ahead of the log, which clients take for a
// loss of records. These are sent only after a majority has confirmed that this node leads.
func (h *Host) ConfirmLeading(of []replication.GroupID) []bool {
	if len(of) == 0 {
		return nil
	}
	answer := make(chan []bool, 1)
	h.node.Confirm(of, func(leads []bool) { answer <- leads })
	return <-answer
}

// ErrOutdated is the answer if ConfirmLeading says no.
var ErrOutdated = protocol.Errorf(kerr.NotLeaderForPartition, "another node may lead the partition: no majority of its replicas has confirmed that this one does")
