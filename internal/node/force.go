package node

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// Force makes the best remaining replica the whole partition, if the remaining ones cannot
// elect a leader. The log of that replica says who has a vote. The metadata cannot be used
// for that, because it also counts replicas that are still being filled and have no vote.
func (n *Node) Force(ctx context.Context, topic [16]byte, number int32) error {
	t, err := n.unled(topic, number)
	if err != nil {
		return err
	}
	p := &t.Partitions[number]
	best, found, err := n.bestLeft(ctx, p, replication.GroupID{Topic: topic, Partition: number}, 0)
	if err != nil {
		return err
	}
	votes := votesLeft(p, found.Voters, n.Alive)
	switch {
	case best == (cluster.Replica{}):
		return protocol.Errorf(kerr.EligibleLeadersNotAvailable, "no replica of %s-%d is heard from", t.Name, number)
	case len(found.Voters) == 0:
		return protocol.Errorf(kerr.EligibleLeadersNotAvailable, "the replicas of %s-%d that are heard from have nothing of it, or are just starting", t.Name, number)
	case 2*votes > len(found.Voters):
		return protocol.Errorf(kerr.ElectionNotNeeded, "%d of the %d replicas of %s-%d that vote are heard from: they elect a leader by themselves",
			votes, len(found.Voters), t.Name, number)
	}
	n.opts.Logger.Warn("a partition continues with a single replica: acknowledged records that it does not have are lost",
		"topic", t.Name, "partition", number, "replica", best.Server(), "last_epoch", found.Told.LastTerm, "last_index", found.Told.Index)
	_, err = n.Propose(ctx, &cluster.ForceReplica{Topic: topic, Partition: number, Survivor: best})
	return err
}

// unled returns the topic of a partition, if no living node leads the partition.
func (n *Node) unled(topic [16]byte, number int32) (*cluster.Topic, error) {
	t := n.machine.Image().TopicByID(topic)
	if t == nil || number < 0 || int(number) >= len(t.Partitions) {
		return nil, protocol.Errorf(kerr.UnknownTopicOrPartition, "there is no such partition")
	}
	if l := n.Leader(topic, number).Node; l >= 0 && n.Alive(l) {
		return nil, protocol.Errorf(kerr.ElectionNotNeeded, "Leader election not needed for topic partition: node %d leads %s-%d", l, t.Name, number)
	}
	return t, nil
}

// ForceEmpty begins a partition anew, without records, if no living replica has any of its
// records. An empty replica becomes the whole partition. If there is none, a node gets one
// first. After an error, another call goes on with the work.
//
// It is refused if a node with a replica was silent for less than goneAfter, because it may
// come back with all records.
func (n *Node) ForceEmpty(ctx context.Context, topic [16]byte, number int32) error {
	t, err := n.unled(topic, number)
	if err != nil {
		return err
	}
	blank, found, err := n.bestLeft(ctx, &t.Partitions[number], replication.GroupID{Topic: topic, Partition: number}, n.patience)
	if err == nil && found.Told.Index > 0 {
		err = protocol.Errorf(kerr.InvalidRequest, "the replica of %s-%d on node %d has some of the partition's data: continue with that replica", t.Name, number, blank.Node)
	}
	if err != nil {
		return err
	}
	if blank == (cluster.Replica{}) {
		return n.addBlank(ctx, t, number)
	}
	n.opts.Logger.Warn("a partition begins anew: all that it had is lost", "topic", t.Name, "partition", number, "replica", blank.Server())
	_, err = n.Propose(ctx, &cluster.ForceReplica{Topic: topic, Partition: number, Survivor: blank})
	return err
}

// addBlank gives a living node a replica of a partition, and begins the partition anew with
// it. The partitions of a topic are spread over the nodes. If that fails, the change is
// taken back. Otherwise the old nodes would move the partition to the empty replica when
// they return.
func (n *Node) addBlank(ctx context.Context, t *cluster.Topic, number int32) error {
	image := n.machine.Image()
	var nodes []int32
	for _, other := range image.Nodes() {
		if n.Alive(other.ID) && !image.Draining(other.ID) {
			nodes = append(nodes, other.ID)
		}
	}
	if len(nodes) == 0 {
		return protocol.Errorf(kerr.InvalidReplicationFactor, "all nodes that are heard from are being emptied")
	}
	node := nodes[int(number)%len(nodes)]
	result, err := n.Propose(ctx, &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: t.ID, Partition: number, Nodes: []int32{node}}}})
	if err == nil && result.Items[0] != nil {
		return result.Items[0]
	}
	if err == nil {
		err = n.awaitBlank(ctx, node, t, number)
	}
	if err == nil {
		err = n.ForceEmpty(ctx, t.ID, number) // this node's metadata may have been outdated before
	}
	if err != nil {
		n.takeBack(t, number)
	}
	return err
}

// awaitBlank waits until a node's new replica is open.
func (n *Node) awaitBlank(ctx context.Context, node int32, t *cluster.Topic, number int32) error {
	for {
		_, err := n.quorumOn(ctx, node, replication.GroupID{Topic: t.ID, Partition: number})
		if err == nil {
			return nil
		}
		if !wait.For(ctx, blankPause) {
			return protocol.Errorf(kerr.RequestTimedOut, "node %d has no replica of %s-%d yet: %v", node, t.Name, number, err)
		}
	}
}

// takeBack cancels a reassignment, even if the time of the request that made it is over. No
// other reassignment may be under way.
func (n *Node) takeBack(t *cluster.Topic, number int32) {
	ctx, cancel := context.WithTimeout(n.running, takeBackTimeout)
	defer cancel()
	if _, err := n.Propose(ctx, &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: t.ID, Partition: number}}}); err != nil {
		n.opts.Logger.Warn("a partition could not begin anew, and may still be moving to one node", "topic", t.Name, "partition", number, "error", err)
	}
}

const (
	blankPause      = 20 * time.Millisecond
	takeBackTimeout = 3 * time.Second

	// goneAfter is the silence after which a node may be gone for good. Most restarts take
	// less.
	goneAfter = 30 * time.Second
)

// bestLeft returns the living replica with the best log, and what it says about it. If
// there is none, the replica is zero. All living nodes have to answer, and the others must
// have been silent for the given time.
func (n *Node) bestLeft(ctx context.Context, p *cluster.PartitionMeta, id replication.GroupID, silent time.Duration) (best cluster.Replica, found Quorum, err error) {
	for _, r := range p.Hosts() {
		if !n.Alive(r.Node) {
			if left := silent - n.raft.Silence(r.Node); left > 0 {
				return best, found, protocol.Errorf(kerr.EligibleLeadersNotAvailable,
					"node %d, which has a replica, was still heard from less than %v ago: if it does not come back, try again in %v",
					r.Node, silent, left.Truncate(time.Second)+time.Second)
			}
			continue
		}
		q, err := n.quorumOn(ctx, r.Node, id)
		if err == nil && q.Told.Incarnation != r.Incarnation {
			err = protocol.Errorf(kerr.EligibleLeadersNotAvailable, "it is about to be replaced")
		}
		if err != nil {
			return best, found, protocol.Errorf(kerr.EligibleLeadersNotAvailable,
				"what the replica on node %d has is not known: %v; %s", r.Node, err, n.wayWithout(id))
		}
		better := cmp.Or(cmp.Compare(q.Told.LastTerm, found.Told.LastTerm), cmp.Compare(q.Told.Index, found.Told.Index))
		if best == (cluster.Replica{}) || better > 0 {
			best, found = r, q
		}
	}
	return best, found, nil
}

// wayWithout returns what a person can do to go on without a replica. On a single node the
// advice differs, because nobody is left when that node stops.
func (n *Node) wayWithout(id replication.GroupID) string {
	if len(n.machine.Image().Nodes()) > 1 || n.Lost(id.Topic, id.Partition) == nil {
		return "to continue without it, stop that node, or see docs/operation/disks.md if the replica is damaged"
	}
	return "check that its disk is mounted; if its files are lost for good, delete the topic (one of the broker's own is created anew at its next use)"
}

// votesLeft counts the voters that are heard from. A replica whose files were lost does not
// count, because it never votes again: another incarnation took its place.
func votesLeft(p *cluster.PartitionMeta, voters []QuorumMember, alive func(node int32) bool) int {
	votes := 0
	for _, v := range voters {
		if r, here := p.On(v.Node); alive(v.Node) && !(here && r.Incarnation > v.Incarnation) {
			votes++
		}
	}
	return votes
}
