//go:build ci

package released

import (
	context "context"

	broker "github.com/fanfold/fanfold/broker"
	cluster "github.com/fanfold/fanfold/cluster"
	configs "github.com/fanfold/fanfold/cluster/configs"
	replication "github.com/fanfold/fanfold/replication"
)

// brokerNode implements broker.Node as it was released. The generator cannot write it: the interface
// has moved below internal, and its methods name types that others know only by their aliases.
type brokerNode struct{}

//lint:ignore SA1019 released programs use it
var _ broker.Node = brokerNode{} //nolint:staticcheck // the same

func (brokerNode) Alive(node int32) bool { panic("never called") }

func (brokerNode) AllocateProducerID(ctx context.Context) (int64, error) { panic("never called") }

func (brokerNode) Backlogs(ctx context.Context, node int32, from []broker.Position) []broker.Backlog {
	panic("never called")
}

func (brokerNode) Changed() <-chan struct{} { panic("never called") }

func (brokerNode) ClusterID() string { panic("never called") }

func (brokerNode) Configs() configs.BrokerConfig { panic("never called") }

func (brokerNode) Confirmed(topic [16]byte, partition int32) bool { panic("never called") }

func (brokerNode) Controller() int32 { panic("never called") }

func (brokerNode) Doubt(topic [16]byte, partition int32) { panic("never called") }

func (brokerNode) Elect(ctx context.Context, topic [16]byte, partition int32) error {
	panic("never called")
}

func (brokerNode) Fetched(topic [16]byte, partition int32) int64 { panic("never called") }

func (brokerNode) Force(ctx context.Context, topic [16]byte, partition int32) error {
	panic("never called")
}

func (brokerNode) ForceEmpty(ctx context.Context, topic [16]byte, partition int32) error {
	panic("never called")
}

func (brokerNode) Image() *cluster.Image { panic("never called") }

func (brokerNode) Leader(topic [16]byte, partition int32) broker.Leadership { panic("never called") }

func (brokerNode) LogDirs() []broker.LogDir { panic("never called") }

func (brokerNode) Lost(topic [16]byte, partition int32) error { panic("never called") }

func (brokerNode) NodeID() int32 { panic("never called") }

func (brokerNode) Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	panic("never called")
}

func (brokerNode) Quorum(ctx context.Context, topic [16]byte, partition int32) (broker.Quorum, error) {
	panic("never called")
}

func (brokerNode) Reaches(topic [16]byte, partition int32, node int32, offset int64) bool {
	panic("never called")
}

func (brokerNode) Ready() error { panic("never called") }

func (brokerNode) Replica(topic [16]byte, partition int32) (broker.Replica, error) {
	panic("never called")
}

func (brokerNode) Room(ctx context.Context, node int32, of []replication.GroupID) (left int64, sizes []int64, err error) {
	panic("never called")
}

func (brokerNode) WaitReady(ctx context.Context, topic [16]byte, from int32) error {
	panic("never called")
}
