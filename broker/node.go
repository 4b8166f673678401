package broker

import (
	"github.com/fanfold/fanfold/internal/node"
)

// What a node tells about itself and its partitions.
type (
	// Leadership says who leads a partition.
	Leadership = node.Leadership
	// Quorum is the state of a Raft group.
	Quorum = node.Quorum
	// ReplicaLog says how good the log of a partition's replica is.
	ReplicaLog = node.ReplicaLog
	// QuorumMember is one replica of a Raft group, as its leader sees it.
	QuorumMember = node.QuorumMember
	// LogDir is a data directory.
	LogDir = node.LogDir
	// Replica is a partition's replica on this node.
	Replica = node.Replica
	// Position is an offset of a partition at which somebody goes on reading.
	Position = node.Position
	// Backlog says what a partition has for somebody who goes on reading at a position.
	Backlog = node.Backlog
)
