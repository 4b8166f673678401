package node

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/replication"
)

// Core is the methods that every node has had since the first release. Other programs implement
// it as broker.Node, so it never gets another one. A package that needs more declares an interface
// of its own, and broker's servedNode supplies a fallback.
//
// All methods may be called from any goroutine. Methods without a context do not block.
type Core interface {
	// Image returns the newest metadata that this node has.
	Image() *cluster.Image
	NodeID() int32
	ClusterID() string
	// Replica returns this node's replica of a partition. The error is a *protocol.Error:
	// UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER or
	// KAFKA_STORAGE_ERROR.
	Replica(topic [16]byte, partition int32) (Replica, error)
	// Propose changes the metadata. It returns when the change is in Image. If the command
	// was refused, the error is that of its result.
	Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error)
	// WaitReady waits until all partitions of the topic from that number on have leaders,
	// and until those that this node leads serve.
	WaitReady(ctx context.Context, topic [16]byte, from int32) error
	// Leader returns who leads a partition, as far as this node knows.
	Leader(topic [16]byte, partition int32) Leadership
	// Confirmed reports whether this node leads a partition and has heard from a majority
	// of its replicas just now, or has the only replica. It may be wrong on a machine that
	// was paused.
	Confirmed(topic [16]byte, partition int32) bool
	// Reaches reports whether this node leads a partition and knows that another node's
	// replica has everything below offset.
	Reaches(topic [16]byte, partition, node int32, offset int64) bool
	// Fetched returns how many bytes this node's replica has of the whole segments that it
	// is fetching to replace its log. It is 0 if it fetches none.
	Fetched(topic [16]byte, partition int32) int64
	// Doubt says that the log of this node's replica is damaged. The node then reads it,
	// and replaces the replica if there are others.
	Doubt(topic [16]byte, partition int32)
	// Lost returns why a partition has no intact replica left, if its only replica is this
	// node's. It is nil if there is one, or if this node does not know.
	Lost(topic [16]byte, partition int32) error
	// Alive reports whether a node is heard from. This node always is.
	Alive(node int32) bool
	// Controller returns the node that leads the metadata, or −1 if none is known.
	Controller() int32
	// Quorum returns the state of a partition's Raft group as its leader sees it. For the
	// zero topic it is the metadata's group.
	Quorum(ctx context.Context, topic [16]byte, partition int32) (Quorum, error)
	// Force makes the best remaining replica the whole partition, if a majority of the
	// voters is not heard from. Acknowledged records that this replica does not have are
	// lost. If a majority is heard from, the error is ELECTION_NOT_NEEDED.
	Force(ctx context.Context, topic [16]byte, partition int32) error
	// ForceEmpty begins a partition anew, if no living replica has any of its records. All
	// records are lost.
	ForceEmpty(ctx context.Context, topic [16]byte, partition int32) error
	// Elect hands the leadership of a partition to its preferred replica. Errors are
	// ELECTION_NOT_NEEDED and PREFERRED_LEADER_NOT_AVAILABLE.
	Elect(ctx context.Context, topic [16]byte, partition int32) error
	// Changed returns a channel that is closed at the next change of the metadata or of
	// this node's replicas.
	Changed() <-chan struct{}
	// AllocateProducerID returns a producer id that nobody had before.
	AllocateProducerID(ctx context.Context) (int64, error)
	// Ready returns why clients should not come to the node and no other node should be
	// taken down, or nil.
	Ready() error
	LogDirs() []LogDir
	// Room returns how many bytes a node's disk has left (−1: not known), and the size of
	// its replicas of the partitions (−1: it has none).
	Room(ctx context.Context, node int32, of []replication.GroupID) (left int64, sizes []int64, err error)
	// Backlogs asks another node what its replicas have from these positions on. If the
	// node does not answer before ctx ends, the last positions are missing.
	Backlogs(ctx context.Context, node int32, from []Position) []Backlog
	// Configs returns the node's current configs in their layers.
	Configs() configs.BrokerConfig
}
