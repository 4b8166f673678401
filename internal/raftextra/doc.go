// Package raftextra gives a node calls of package replication that are not part of that package's public API.
// Other programs can import replication, so a method that was added there could never be removed.
// The Internal methods of Group, Node and MetadataGroup return these calls.
package raftextra

import "time"

// ConfirmationLasts is how long a majority's confirmation of a leader counts for a request that was already waiting.
// It is far below the silence after which other nodes suspect a leader.
const ConfirmationLasts = 20 * time.Millisecond

// Group is one replica's view of a partition's Raft group.
type Group interface {
	// ConfirmedSince reports whether this replica leads, and a majority of the voters has just accepted requests
	// that it sent after t. It does not wait, so false does not mean that another replica leads.
	ConfirmedSince(t time.Time) bool
	// Replicating reports whether the replica has entries that wait for other replicas.
	Replicating() bool
	// FetchedFromFollower records that a consumer reads from this replica, which is a follower. The leader
	// then announces commits without delay.
	FetchedFromFollower()
}
