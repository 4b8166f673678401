package cluster

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// ReplaceNodeLevel is the feature level that begins [ReplaceNode].
const ReplaceNodeLevel = 10

// ReplaceNode gives up a node's data directory for good. The node stays a member, and keeps its place
// in all partitions. The next directory that registers with its id takes over, and its replicas are
// filled from the others. Repeating the command changes nothing, also after that registration.
type ReplaceNode struct {
	ID        int32
	Directory [16]byte // the lost one
	TimeMs    int64
}

func (*ReplaceNode) kind() commandKind { return kindReplaceNode }

func (c *ReplaceNode) encodeBody(w *writer) {
	w.int(int64(c.ID))
	w.id(c.Directory)
	w.int(c.TimeMs)
}

func (c *ReplaceNode) decodeBody(r *reader, _ byte) {
	c.ID, c.Directory, c.TimeMs = r.int32(), r.UUID(), r.Varint()
}

func (c *ReplaceNode) check(i *Image) error {
	// Logs from lower levels are still applied, and must give the results that they gave then.
	if i.featureLevel < ReplaceNodeLevel {
		return protocol.Errorf(kerr.InvalidRequest,
			"replacing a node needs feature level %d, and the cluster is at %d: start a node with a new id, and run: fanfold cluster decommission %d",
			ReplaceNodeLevel, i.featureLevel, c.ID)
	}
	if i.isRemoved(c.Directory) {
		return nil
	}
	if n := i.Node(c.ID); n == nil || n.Directory != c.Directory {
		return protocol.Errorf(kerr.BrokerIDNotRegistered, "node %d is not registered with this data directory", c.ID)
	}
	return c.CheckMajorities(i, func(int32) bool { return true })
}

// CheckMajorities returns an error if a partition of the node has no majority among the other nodes
// that are alive. The lost directory may then have the only copy of acknowledged records.
func (c *ReplaceNode) CheckMajorities(i *Image, alive func(node int32) bool) error {
	for t := range i.Topics() {
		for number, p := range t.Partitions {
			if _, holds := find(p.Replicas, c.ID); !holds {
				continue
			}
			others := slices.DeleteFunc(slices.Clone(p.Replicas), func(r Replica) bool {
				held, _ := p.On(r.Node) // another incarnation, if that node has lost its files too and is still copying
				return r.Node == c.ID || !alive(r.Node) || held != r
			})
			if 2*len(others) <= len(p.Replicas) {
				return protocol.Errorf(kerr.InvalidRequest,
					"partition %s:%d has no majority without node %d, because other replicas are down, still being copied, or too few: start the nodes that can run, or see: fanfold cluster recover",
					t.Name, number, c.ID)
			}
		}
	}
	return nil
}

func (c *ReplaceNode) validate(*Image) error { return nil }

func (c *ReplaceNode) apply(i *Image) Result {
	if !i.isRemoved(c.Directory) {
		i.removeDirectory(i.Node(c.ID), c.TimeMs)
	}
	return Result{}
}

func (i *Image) isRemoved(directory [16]byte) bool {
	_, removed := i.findRemoved(directory)
	return removed
}

// removeDirectory bars the node's data directory from the cluster.
func (i *Image) removeDirectory(n *Node, timeMs int64) {
	i.dropOwned(RunOwner(n))
	if at, removed := i.findRemoved(n.Directory); !removed {
		gone := RemovedNode{ID: n.ID, Directory: n.Directory, Incarnation: n.Incarnation, RemovedMs: timeMs}
		i.removed = slices.Insert(slices.Clone(i.removed), at, gone)
	}
}

// renewReplicas gives each replica of a node a new incarnation. An empty directory does not know how
// the old incarnations have voted, so it must never act as one of them.
func (i *Image) renewReplicas(node int32) {
	all := newChanges(i)
	for t := range i.Topics() {
		for number, p := range t.Partitions {
			if old, holds := p.On(node); holds {
				all.set(t.ID, int32(number), p.renewed(old))
			}
		}
	}
	all.done()
}

// renewed returns the partition with a new incarnation in place of a replica.
func (p PartitionMeta) renewed(old Replica) PartitionMeta {
	next := Replica{Node: old.Node, Incarnation: p.Incarnations + 1}
	if at := slices.Index(p.Wanted(), old); at >= 0 {
		target := slices.Clone(p.Wanted())
		target[at] = next
		return p.toward(target, next.Incarnation)
	}
	// The replica is moving away, but its node opens it until the move is done.
	others := slices.DeleteFunc(slices.Clone(p.Leaving), func(r Replica) bool { return r == old })
	p.Leaving, p.Incarnations = append(others, next), next.Incarnation
	return p
}
