package raftextra

import "time"

// Fault is a failure of a node's own storage or certificates. Heartbeats carry it in four bits, so the numbers never change.
type Fault uint8

// The faults.
const (
	NoFault            Fault = iota
	DiskHangs                // a write to the disk does not return
	DiskFails                // writes to the disk return errors
	MetadataFails            // the metadata store cannot be written
	MetadataFull             // the metadata store cannot be written, because its disk is full
	CertificateExpired       // clients cannot open new connections
)

// Participation says how far a node takes part in its cluster.
type Participation uint8

const (
	// Participates is the normal state.
	Participates Participation = iota
	// Follows means that the node leads no Raft group that the other voters can run without it.
	Follows
	// Withdrawn means that the node also stops responding to heartbeats, and ignores the responses to its own.
	// The others then treat it as a dead node, and it treats itself as cut off, so no service needs a further case.
	Withdrawn
)

// Node has the calls with which a node with a fault leaves its work to the others.
type Node interface {
	// SetFault sets the fault that this node's heartbeats report.
	SetFault(Fault)
	// PeerFault returns the fault that another node reports. running is false if it has sent no heartbeat lately.
	// Unlike the failure detector, this also works while one of the two nodes is withdrawn.
	PeerFault(node int32) (fault Fault, running bool)
	// IsSound reports whether another node is running, and reports no fault.
	IsSound(node int32) bool
	// SetParticipation changes how far this node takes part in its cluster.
	SetParticipation(Participation)
	// SetDemoted sets the nodes that get a leadership only if no other node can take it. The caller must not change the slice.
	SetDemoted(nodes []int32)
	// GiveUpLeaderships ends this node's leaderships at once, in the groups that have a majority of voters which are
	// running and not demoted.
	GiveUpLeaderships()
	// HangingWrites returns how many partition replicas have been waiting too long for a write, and the longest wait.
	HangingWrites() (replicas int, longest time.Duration)
}

// Metadata is a node's replica of the metadata.
type Metadata interface {
	// Failure returns why the replica is offline, or nil.
	Failure() error
	// Hangs reports whether the replica has been waiting too long for a write.
	Hangs() bool
}

// StoppedMetadata is the open metadata store of a node that is not running.
type StoppedMetadata interface {
	// Last returns the position of the last entry.
	Last() (index, term uint64)
	// Replay passes on the snapshot, if there is one, and then the later commands, which may not all be committed.
	Replay(restore func(state []byte) error, apply func(index uint64, command []byte)) error
	// Recover does what replication.RecoverMetadata describes. Only Close may be called afterwards.
	Recover(node int32, directory [16]byte, command []byte) error
	Close() error
}

// Abandoner is the request of a proposal whose caller can be answered while the proposal is still being written.
type Abandoner interface {
	// Abandon reports to the caller that the outcome is unknown. The proposal's bytes remain in use, and the
	// machine is still told what becomes of the proposal if the write ever returns.
	Abandon(err error)
}
