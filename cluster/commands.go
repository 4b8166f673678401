package cluster

// Command is a change of the metadata, as it stands in the metadata group's log. Its
// effect depends on the command and the image alone. So ids, times, placements and limits
// are chosen by the node that proposes it, and are in the command. Every node and every
// replay then come to the same image.
type Command interface {
	kind() commandKind
	encodeBody(w *writer)
	decodeBody(r *reader, version byte)
	// check returns why the command cannot be applied to the image. It may depend only on
	// the command and the image. A later release must not change it, except under a new
	// feature level: a command that is applied again has to get the same answer as at
	// first.
	check(i *Image) error
	// validate has the rules that hold only for proposers ([Image.Validate]).
	validate(i *Image) error
	// apply turns a copy of the image into the one after the command, which has passed
	// check. It must not change what the copy shares with others.
	apply(i *Image) Result
}

// Result is what a command led to. Every node keeps the newest ones for a while. So they
// hold nothing large that is no longer in the image, such as the former state of a topic.
type Result struct {
	// Err says why the command changed nothing; a protocol.Error has the code for
	// clients. It is nil if the command was applied.
	Err error
	// Topic is set by CreateTopic.
	Topic *Topic
	// ProducerIDs is set by AllocateProducerIDs.
	ProducerIDs ProducerIDBlock
	// Items is set by ReassignPartitions and AlterUsers. For each item it says why it changed
	// nothing, or is nil if it was taken.
	Items []error
}

// ProducerIDBlock is a range of producer ids that belongs to one node:
// First, First+1, … First+Count-1.
type ProducerIDBlock struct {
	First int64
	Count int32
}

// ProducerIDBlockSize is how many producer ids a node takes at a time, as in
// Kafka.
const ProducerIDBlockSize = 1000

// BootstrapCluster names the cluster and begins its metadata.
type BootstrapCluster struct {
	ClusterID    string // 22 characters of URL-safe base64
	FeatureLevel uint16
	TimeMs       int64
}

// RegisterNode adds a node, or sets new addresses for one that is registered. The machine
// sets the node's incarnation.
type RegisterNode struct {
	Node Node
}

// CreateTopic adds a topic. [NewCreateTopic] makes it from a client's request.
type CreateTopic struct {
	Name string
	ID   TopicID
	// Assignment holds the node ids of each partition's replicas, the
	// preferred leader first.
	Assignment [][]int32
	Configs    map[string]string
	Internal   bool
	TimeMs     int64
	Limits     Limits
}

// Limits bound what the cluster holds; a zero means no limit.
type Limits struct {
	Topics     int64
	Partitions int64
}

// DeleteTopic removes a topic for clients. Each node then removes its files, and says so
// with [TopicPurged].
type DeleteTopic struct {
	ID     TopicID
	TimeMs int64
}

// TopicPurged says that a node has removed all files of a deleted topic.
type TopicPurged struct {
	ID   TopicID
	Node int32
}

// CreatePartitions adds partitions to a topic. [NewCreatePartitions] makes it from a
// client's request.
type CreatePartitions struct {
	ID TopicID
	// From is how many partitions the topic has. If that has changed since the command
	// was made, the command is refused.
	From int32
	// Assignment holds the replicas of the added partitions alone.
	Assignment [][]int32
	Limits     Limits
}

// AlterTopicConfigs changes a topic's overrides. [NewAlterTopicConfigs] makes it from a
// client's request.
type AlterTopicConfigs struct {
	ID TopicID
	// Replace drops every override that no operation names (AlterConfigs);
	// otherwise they stay (IncrementalAlterConfigs).
	Replace bool
	Ops     []ConfigOp
}

// AllNodes, as the node of AlterBrokerConfigs, means the cluster-wide default.
const AllNodes int32 = -1

// AlterBrokerConfigs changes the dynamic configs of one node or of all.
// [NewAlterBrokerConfigs] makes it from a client's request.
type AlterBrokerConfigs struct {
	Node    int32 // or AllNodes
	Replace bool
	Ops     []ConfigOp
}

// AlterGroupConfigs changes the configs of a consumer group, which need not exist, and those of its queues.
// [NewAlterGroupConfigs] makes it from a client's request.
type AlterGroupConfigs struct {
	Group   string
	Replace bool
	Ops     []ConfigOp
}

// AlterClientMetrics changes a subscription to metrics of clients (KIP-714). The subscription
// is created by its first config, and removed with its last one. [NewAlterClientMetrics] makes
// the command from a client's request.
type AlterClientMetrics struct {
	Subscription string
	Replace      bool
	Ops          []ConfigOp
}

// ConfigOp changes one config.
type ConfigOp struct {
	Kind ConfigOpKind
	Name string
	// Value is what to set, append or subtract: for the latter two, items of a
	// list, separated by commas.
	Value string
	// Default is the list that append and subtract begin with, if the config has no value
	// of its own.
	Default string
}

// ConfigOpKind is IncrementalAlterConfigs' operation (KIP-339).
type ConfigOpKind int8

// The operations and their numbers on the wire.
const (
	ConfigSet      ConfigOpKind = 0
	ConfigDelete   ConfigOpKind = 1
	ConfigAppend   ConfigOpKind = 2
	ConfigSubtract ConfigOpKind = 3
)

// AllocateProducerIDs gives a node the next block of producer ids.
type AllocateProducerIDs struct {
	Node  int32
	Count int32 // ProducerIDBlockSize
}

// ReassignPartitions changes on which nodes partitions have their replicas. Each item is
// taken or refused by itself: see [Result].Items. [NewReassignPartitions] makes it from a
// client's request (KIP-455).
type ReassignPartitions struct {
	Items []Reassignment
	// KeepFactor refuses items that change how many replicas a partition has
	// (KIP-860).
	KeepFactor bool
}

// Reassignment is one partition's new replicas.
type Reassignment struct {
	Topic     TopicID
	Partition int32
	// Nodes are the new nodes, the preferred leader first. nil cancels the reassignment
	// that is under way.
	Nodes []int32
}

// ReassignmentDone says that the partition's Raft group has reached its target.
type ReassignmentDone struct {
	Topic     TopicID
	Partition int32
	// Target is what the group has reached. If another target is wanted by now, the
	// command is refused.
	Target []Replica
}

// ReplaceReplica says that a replica has lost its files or its votes. The node gets
// another one, with a new incarnation.
type ReplaceReplica struct {
	Topic     TopicID
	Partition int32
	Replica   Replica
}

// ForceReplica makes one surviving replica the whole partition, after a majority of its
// replicas was lost for good. Acknowledged records that the survivor does not have are
// lost. If the other replicas come back, they are removed.
type ForceReplica struct {
	Topic     TopicID
	Partition int32
	Survivor  Replica
}

// RemoveNode takes a node that has no replicas out of the cluster for good. Its
// data directory cannot come back ([RemovedNode]).
type RemoveNode struct {
	ID     int32
	TimeMs int64
}

// RaiseFeatureLevel lets the cluster behave as a newer release does. The level only
// rises, and only as far as the binary of every node can follow.
type RaiseFeatureLevel struct {
	Level uint16
}

type commandKind byte

// Kinds stand in logs and snapshots: their numbers never change.
const (
	kindBootstrapCluster    commandKind = 1
	kindRegisterNode        commandKind = 2
	kindCreateTopic         commandKind = 3
	kindDeleteTopic         commandKind = 4
	kindTopicPurged         commandKind = 5
	kindCreatePartitions    commandKind = 6
	kindAlterTopicConfigs   commandKind = 7
	kindAlterBrokerConfigs  commandKind = 8
	kindAllocateProducerIDs commandKind = 9
	kindAlterGroupConfigs   commandKind = 10
	kindReassignPartitions  commandKind = 11
	kindReassignmentDone    commandKind = 12
	kindReplaceReplica      commandKind = 13
	kindRemoveNode          commandKind = 14
	kindRaiseFeatureLevel   commandKind = 15
	kindForceReplica        commandKind = 16
	kindAlterClientMetrics  commandKind = 17
	kindCreateACLs          commandKind = 18
	kindDeleteACLs          commandKind = 19
	kindAlterUsers          commandKind = 20
	kindAlterQuotas         commandKind = 21
	kindSetReceiptKey       commandKind = 22
	kindDefine              commandKind = 23
	kindTogether            commandKind = 24
	kindUnchanged           commandKind = 25
	kindCreateQueue         commandKind = 26
	kindChangeQueue         commandKind = 27
	kindDeleteQueue         commandKind = 28
	kindQueuePurged         commandKind = 29
	kindQueuesBackfilled    commandKind = 30
	kindReplaceNode         commandKind = 31
)

func newCommand(k commandKind) Command {
	switch k {
	case kindBootstrapCluster:
		return new(BootstrapCluster)
	case kindRegisterNode:
		return new(RegisterNode)
	case kindCreateTopic:
		return new(CreateTopic)
	case kindDeleteTopic:
		return new(DeleteTopic)
	case kindTopicPurged:
		return new(TopicPurged)
	case kindCreatePartitions:
		return new(CreatePartitions)
	case kindAlterTopicConfigs:
		return new(AlterTopicConfigs)
	case kindAlterBrokerConfigs:
		return new(AlterBrokerConfigs)
	case kindAllocateProducerIDs:
		return new(AllocateProducerIDs)
	case kindAlterGroupConfigs:
		return new(AlterGroupConfigs)
	case kindReassignPartitions:
		return new(ReassignPartitions)
	case kindReassignmentDone:
		return new(ReassignmentDone)
	case kindReplaceReplica:
		return new(ReplaceReplica)
	case kindRemoveNode:
		return new(RemoveNode)
	case kindReplaceNode:
		return new(ReplaceNode)
	case kindForceReplica:
		return new(ForceReplica)
	case kindAlterClientMetrics:
		return new(AlterClientMetrics)
	case kindCreateACLs:
		return new(CreateACLs)
	case kindDeleteACLs:
		return new(DeleteACLs)
	case kindAlterUsers:
		return new(AlterUsers)
	case kindAlterQuotas:
		return new(AlterQuotas)
	case kindSetReceiptKey:
		return new(SetReceiptKey)
	case kindDefine:
		return new(Define)
	case kindRaiseFeatureLevel:
		return new(RaiseFeatureLevel)
	case kindTogether:
		return new(Together)
	case kindUnchanged:
		return new(Unchanged)
	case kindCreateQueue:
		return new(CreateQueue)
	case kindChangeQueue:
		return new(ChangeQueue)
	case kindDeleteQueue:
		return new(DeleteQueue)
	case kindQueuePurged:
		return new(QueuePurged)
	case kindQueuesBackfilled:
		return new(QueuesBackfilled)
	default:
		return nil
	}
}

func (*BootstrapCluster) kind() commandKind    { return kindBootstrapCluster }
func (*RegisterNode) kind() commandKind        { return kindRegisterNode }
func (*CreateTopic) kind() commandKind         { return kindCreateTopic }
func (*DeleteTopic) kind() commandKind         { return kindDeleteTopic }
func (*TopicPurged) kind() commandKind         { return kindTopicPurged }
func (*CreatePartitions) kind() commandKind    { return kindCreatePartitions }
func (*AlterTopicConfigs) kind() commandKind   { return kindAlterTopicConfigs }
func (*AlterBrokerConfigs) kind() commandKind  { return kindAlterBrokerConfigs }
func (*AllocateProducerIDs) kind() commandKind { return kindAllocateProducerIDs }
func (*AlterGroupConfigs) kind() commandKind   { return kindAlterGroupConfigs }
func (*ReassignPartitions) kind() commandKind  { return kindReassignPartitions }
func (*ReassignmentDone) kind() commandKind    { return kindReassignmentDone }
func (*ReplaceReplica) kind() commandKind      { return kindReplaceReplica }
func (*ForceReplica) kind() commandKind        { return kindForceReplica }
func (*RemoveNode) kind() commandKind          { return kindRemoveNode }
func (*RaiseFeatureLevel) kind() commandKind   { return kindRaiseFeatureLevel }
func (*AlterClientMetrics) kind() commandKind  { return kindAlterClientMetrics }
func (*CreateACLs) kind() commandKind          { return kindCreateACLs }
func (*DeleteACLs) kind() commandKind          { return kindDeleteACLs }
func (*AlterUsers) kind() commandKind          { return kindAlterUsers }
func (*AlterQuotas) kind() commandKind         { return kindAlterQuotas }
func (*SetReceiptKey) kind() commandKind       { return kindSetReceiptKey }
func (*Define) kind() commandKind              { return kindDefine }
func (*Together) kind() commandKind            { return kindTogether }
func (*Unchanged) kind() commandKind           { return kindUnchanged }
func (*CreateQueue) kind() commandKind         { return kindCreateQueue }
func (*ChangeQueue) kind() commandKind         { return kindChangeQueue }
func (*DeleteQueue) kind() commandKind         { return kindDeleteQueue }
func (*QueuePurged) kind() commandKind         { return kindQueuePurged }
func (*QueuesBackfilled) kind() commandKind    { return kindQueuesBackfilled }
