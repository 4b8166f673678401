package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

const (
	// moveInterval is how often a leader checks whether a change of replicas is done.
	moveInterval = 250 * time.Millisecond

	// proposeTimeout is the time limit for a change of the metadata that a node makes by
	// itself. It tries again later.
	proposeTimeout = 10 * time.Second

	// handOversInParallel limits the handovers at a time when all partitions are checked.
	handOversInParallel = 8
)

// runMoves tells the metadata what the groups have done. If a leader has finished a change
// of replicas, the change is marked as done. If a replica has lost its files, it gets
// another incarnation.
func (n *Node) runMoves(ctx context.Context) {
	t := time.NewTicker(moveInterval)
	defer t.Stop()
	var internal growth
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		for _, m := range n.moving.Load().partitions {
			n.completeMove(ctx, m)
		}
		n.eachLost(func(r *localReplica, why error) { n.replaceLost(ctx, r, why) })
		n.raiseLevel(ctx)
		n.growInternalTopics(ctx, &internal)
	}
}

// moveTable is the list of partitions whose replicas are changing. It is never modified.
type moveTable struct{ partitions []movingPartition }

type movingPartition struct {
	topic  *cluster.Topic
	number int32
}

// after returns the table for an image in which only those topics have changed.
func (m *moveTable) after(image *cluster.Image, changed map[cluster.TopicID]bool) *moveTable {
	table := &moveTable{slices.DeleteFunc(slices.Clone(m.partitions), func(p movingPartition) bool { return changed[p.topic.ID] })}
	for id := range changed {
		t := image.TopicByID(id)
		if t == nil {
			continue
		}
		for number := range t.Partitions {
			if t.Partitions[number].Target != nil {
				table.partitions = append(table.partitions, movingPartition{t, int32(number)})
			}
		}
	}
	return table
}

// completeMove marks a change of replicas as done, if this node leads the partition and its Raft
// group has the new replicas.
func (n *Node) completeMove(ctx context.Context, m movingPartition) {
	r := n.replica(replication.GroupID{Topic: m.topic.ID, Partition: m.number})
	if r == nil || r.group == nil || !r.part.Serving() {
		return
	}
	p := &m.topic.Partitions[m.number]
	if !r.group.SettledAs(p.Servers()) {
		return
	}
	n.proposeQuietly(ctx, "note a change of replicas as done", &cluster.ReassignmentDone{Topic: m.topic.ID, Partition: m.number, Target: p.Target})
}

// replaceLost asks for another incarnation of a replica whose files are gone or damaged.
// Under its old incarnation it must never vote again.
func (n *Node) replaceLost(ctx context.Context, r *localReplica, why error) {
	t := n.machine.Image().TopicByID(r.topic)
	if t == nil || int(r.number) >= len(t.Partitions) {
		return
	}
	p := &t.Partitions[r.number]
	meta := cluster.Replica{Node: n.opts.NodeID, Incarnation: r.incarnation}
	cmd := &cluster.ReplaceReplica{Topic: r.topic, Partition: r.number, Replica: meta}
	if n.machine.Image().Validate(cmd) != nil {
		return // it is the only replica, so nobody can fill a new one
	}
	damaged := !errors.Is(why, replication.ErrReplicaLost)
	if damaged && n.cedes(ctx, r) {
		return // the rest is done when the replicas are checked again
	}
	if !slices.Contains(p.Wanted(), meta) || damaged && !n.othersHaveAll(ctx, r, p) {
		return
	}
	n.opts.Logger.Warn("a replica is filled anew from the others", "topic", t.Name, "partition", r.number, "cause", why)
	n.proposeQuietly(ctx, "replace a replica that lost its files", cmd)
}

// othersHaveAll reports whether the files of a damaged replica may be removed. Until then
// they stay, since their intact part could be all that is left. Others must have everything
// that is committed, and everything that this replica has. They must be a majority of the
// voters, and one of them must lead. To be in sync is not enough, because such a replica
// may be behind for a while.
//
// The voters are asked too, because the leader may only know what they had before they were
// restarted.
func (n *Node) othersHaveAll(ctx context.Context, r *localReplica, p *cluster.PartitionMeta) bool {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	id := replication.GroupID{Topic: r.topic, Partition: r.number}
	if l := n.Leader(r.topic, r.number); l.Node < 0 || l.Node == n.opts.NodeID || !n.Alive(l.Node) {
		return false
	}
	q, err := n.Quorum(ctx, r.topic, r.number)
	if err != nil {
		return false
	}
	all, others := max(q.HighWatermark, r.part.EndOffset()), 0
	for _, m := range q.Voters {
		if m.Node == n.opts.NodeID || !n.Alive(m.Node) || m.EndOffset < all {
			continue
		}
		if meta, has := p.On(m.Node); has && meta.Incarnation == m.Incarnation && n.saysItHas(ctx, id, m, all) {
			others++
		}
	}
	return 2*others > len(q.Voters)
}

// cedes reports whether a damaged replica leads, and makes it hand over. It cannot send the
// others everything that they need.
func (n *Node) cedes(ctx context.Context, r *localReplica) bool {
	if n.Leader(r.topic, r.number).Node != n.opts.NodeID {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if err := n.handOver(ctx, replication.GroupID{Topic: r.topic, Partition: r.number}, -1); err != nil {
		n.opts.Logger.Warn("a damaged replica leads, because no other one takes over", "dir", r.dir, "error", err)
	}
	return true
}

// saysItHas reports whether a voter itself says that it has everything below an offset.
func (n *Node) saysItHas(ctx context.Context, id replication.GroupID, voter QuorumMember, offset int64) bool {
	q, err := n.quorumOn(ctx, voter.Node, id)
	return err == nil && slices.ContainsFunc(q.Voters, func(m QuorumMember) bool {
		return m.Node == voter.Node && m.Incarnation == voter.Incarnation && m.EndOffset >= offset
	})
}

// eachLost calls f for the replicas whose files are gone or damaged.
func (n *Node) eachLost(f func(r *localReplica, why error)) {
	for id := range n.suspects.take() {
		r := n.replica(id)
		if r == nil {
			continue
		}
		err := r.lost()
		if err != nil || r.offline() {
			n.suspects.add(r)
		}
		if err != nil {
			f(r, err)
		}
	}
}

// Lost returns why a partition has no intact files left, if its only replica is on this
// node. Otherwise it returns nil.
func (n *Node) Lost(topic [16]byte, number int32) error {
	r := n.replica(replication.GroupID{Topic: topic, Partition: number})
	t := n.machine.Image().TopicByID(topic)
	if r == nil || t == nil || int(number) >= len(t.Partitions) {
		return nil
	}
	if only := t.Partitions[number].Replicas; len(only) > 1 || only[0] != (cluster.Replica{Node: n.opts.NodeID, Incarnation: r.incarnation}) {
		return nil
	}
	return r.lost()
}

// lost returns what is wrong with a replica's files, or nil.
func (r *localReplica) lost() error {
	if err := r.damaged.Load(); err != nil {
		return *err
	}
	var err error
	if failed := r.failed.Load(); failed != nil {
		err = *failed
	} else if r.group != nil {
		err = r.group.Err()
	}
	var corrupt *log.CorruptionError
	if errors.Is(err, replication.ErrReplicaLost) || errors.As(err, &corrupt) {
		return err
	}
	return nil
}

// proposeQuietly proposes a command. A failure is not important, because the command is
// proposed again later.
func (n *Node) proposeQuietly(ctx context.Context, what string, cmd cluster.Command) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if _, err := n.Propose(ctx, cmd); err != nil && ctx.Err() == nil {
		n.opts.Logger.Warn(what+"; it will be tried again", "error", err)
	}
}

// runBalance gives leaderships back to the preferred replicas, a few at a time. A demoted node hands over all of its own.
func (n *Node) runBalance(ctx context.Context) {
	ripe := map[replication.GroupID]int32{}
	var last time.Time
	for wait.For(ctx, time.Second) {
		s := n.brokerSettings()
		isDemoted := n.isDemoted(n.Image(), n.opts.NodeID)
		if isDemoted {
			n.handOverMetadata(ctx)
		}
		if isDemoted || s.AutoLeaderRebalance && time.Since(last) >= time.Duration(s.LeaderRebalanceSeconds)*time.Second {
			ripe = n.balance(ctx, ripe)
			last = time.Now()
		}
	}
}

// successor returns the node to which this one should hand a partition that it leads, or −1. A node whose disk is full would
// give the leadership away again.
func (n *Node) successor(r *localReplica, p cluster.PartitionMeta, demoted []int32, isFull func(node int32) bool) int32 {
	candidates := p.Wanted()
	if !slices.Contains(demoted, n.opts.NodeID) {
		candidates = candidates[:1]
	}
	for _, c := range candidates {
		if c.Node != n.opts.NodeID && !slices.Contains(demoted, c.Node) && n.mayLead(r, c.Node) && !isFull(c.Node) {
			return c.Node
		}
	}
	return -1
}

// balance hands over partitions that this node leads and another node should lead. That
// node's replica must have been in sync at the last check too. It returns the ones that are
// in sync now.
func (n *Node) balance(ctx context.Context, before map[replication.GroupID]int32) map[replication.GroupID]int32 {
	var jobs []func()
	now := map[replication.GroupID]int32{}
	full := map[int32]bool{}
	isFull := func(node int32) bool {
		if _, known := full[node]; !known {
			full[node] = n.isFull(ctx, node)
		}
		return full[node]
	}
	demoted := n.followDemotions()
	for t := range n.replicas.all {
		for number, r := range t.replicas {
			if r == nil || r.group == nil || !r.part.Serving() || number >= len(t.topic.Partitions) {
				continue
			}
			id := replication.GroupID{Topic: r.topic, Partition: r.number}
			preferred := n.successor(r, t.topic.Partitions[number], demoted, isFull)
			if preferred < 0 {
				continue
			}
			now[id] = preferred
			if was, ok := before[id]; ok && was == preferred {
				jobs = append(jobs, func() {
					ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
					defer cancel()
					if err := n.handOver(ctx, id, preferred); err != nil {
						n.opts.Logger.Debug("leadership stays", "partition", id, "preferred", preferred, "cause", err)
					}
				})
			}
		}
	}
	wait.Parallel(jobs, handOversInParallel)
	return now
}

func (n *Node) isFull(ctx context.Context, node int32) bool {
	ctx, cancel := context.WithTimeout(ctx, spaceWait)
	defer cancel()
	left, _, err := n.Room(ctx, node, nil)
	return err == nil && left == 0
}

// overloadedFrom is the slack from which a node gets no leaderships back. Each handover is an
// election, and may not end in time.
const overloadedFrom = 2 * time.Second

// mayLead reports whether a replica has everything, and its node is not overloaded.
func (n *Node) mayLead(r *localReplica, node int32) bool {
	if !n.Alive(node) || n.raft.Slack(node) >= overloadedFrom {
		return false
	}
	list, leads := r.group.Replicas()
	if !leads {
		return false
	}
	for _, m := range list {
		if m.Node == node {
			return m.Voter && time.Since(m.CaughtUp) < time.Second
		}
	}
	return false
}
