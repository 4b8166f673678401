package simtest

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// Faults that depend on who leads a partition.

// leader returns the node that leads the partition, as the running nodes see it that are
// not in without. It is nil if they know of none.
func (f *faults) leader(topic [16]byte, number int32, without ...*Node) *Node {
	for _, n := range f.shuffled() {
		local := n.Local()
		if local == nil || slices.Contains(without, n) {
			continue
		}
		if l := local.Leader(topic, number); l.Node > 0 && int(l.Node) <= len(f.cluster.nodes) {
			return f.cluster.Node(l.Node)
		}
	}
	return nil
}

// anyPartition returns any partition of any topic, and false if nobody knows one.
func (f *faults) anyPartition() (topic [16]byte, number int32, ok bool) {
	n := f.node(true)
	if n == nil || n.Local() == nil {
		return topic, 0, false
	}
	var all []*cluster.Topic
	for t := range n.Local().Image().Topics() {
		all = append(all, t)
	}
	if len(all) == 0 {
		return topic, 0, false
	}
	t := all[f.rng.IntN(len(all))]
	return t.ID, f.rng.Int32N(int32(len(t.Partitions))), true
}

// apart separates one node from the others, or ends that.
func (f *faults) apart(n *Node, blocked bool) {
	change := f.cluster.Net.Heal
	if blocked {
		change = f.cluster.Net.Block
	}
	for _, other := range f.cluster.nodes {
		if other != n {
			change(n.host, other.host)
			change(other.host, n.host)
		}
	}
}

// How long the steps of a succession take.
const (
	successorWithin = 3 * time.Second
	reignLasts      = 400 * time.Millisecond
	leaderPoll      = 20 * time.Millisecond
)

// succession is a fault with several steps. A leader is isolated. When its successor has
// led for a while, the successor is isolated too, the nodes that elected it lose their
// power for a moment, and the first leader is back. When there is a third leader, the
// second one is back too. A node that forgot its vote would now vote twice in one term, or
// follow the first leader again.
type succession struct {
	*faults
	topic         [16]byte
	number        int32
	first, second *Node
	electors      []*Node
	last          time.Duration
}

func (f *faults) succession(last time.Duration) bool {
	topic, number, ok := f.anyPartition()
	if !ok || f.succeeding {
		return false
	}
	s := &succession{faults: f, topic: topic, number: number, last: last}
	if s.first = f.leader(topic, number); s.first == nil {
		return false
	}
	f.succeeding = true
	f.cluster.trace("succession: node %d, the first leader, is isolated", s.first.ID)
	f.apart(s.first, true)
	s.await(successorWithin, func() { f.at(reignLasts, s.swap) }, s.first)
	return true
}

// await calls do when nodes outside of without know another leader than the first of these,
// or at the latest after most.
func (s *succession) await(most time.Duration, do func(), without ...*Node) {
	l := s.leader(s.topic, s.number, without...)
	if most <= 0 || l != nil && l != without[0] {
		do()
		return
	}
	s.at(leaderPoll, func() { s.await(most-leaderPoll, do, without...) })
}

// swap isolates the second leader, and connects the first one again.
func (s *succession) swap() {
	s.apart(s.first, false)
	s.second = s.leader(s.topic, s.number, s.first)
	if s.second == nil || s.second == s.first {
		s.cluster.trace("succession: nobody follows node %d", s.first.ID)
		s.succeeding = false
		return
	}
	s.cluster.trace("succession: node %d, the second leader, is isolated, node %d is back", s.second.ID, s.first.ID)
	s.apart(s.second, true)
	for _, n := range s.cluster.nodes {
		if n != s.first && n != s.second && n.Running() {
			s.electors = append(s.electors, n)
			n.Kill(crashfs.DropAll, true)
			s.at(50*time.Millisecond, s.revive(n))
		}
	}
	s.await(successorWithin, func() { s.at(reignLasts, s.end) }, s.second, s.first)
}

// end connects the second leader again.
func (s *succession) end() {
	s.cluster.trace("succession: node %d is back", s.second.ID)
	s.apart(s.second, false)
	for _, n := range s.electors {
		n.Kill(crashfs.DropAll, true)
		s.after(s.last, s.revive(n))
	}
	s.succeeding = false
}
