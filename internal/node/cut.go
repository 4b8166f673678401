package node

import (
	"time"

	"github.com/fanfold/fanfold/replication"
)

// Hold begins the cut of a backup: see [replication.Cut].
func (n *Node) Hold(most time.Duration) (*replication.Cut, error) { return n.raft.Hold(most) }

// NeverWritten reports whether this node certainly has never stored a record of a partition. It must be one of the
// partition's first replicas.
func (n *Node) NeverWritten(id replication.GroupID) bool {
	if r := n.replica(id); r != nil {
		return r.incarnation == 1 && !r.offline() && r.part.EndOffset() == 0
	}
	return n.raft.EndOffset(id) == 0 // a group runs before it is in the table
}
