package cluster

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/tree"
)

// Image is one immutable state of the cluster's metadata. Images share what no command
// has changed between them. So readers must not change anything that they reach from an
// image.
type Image struct {
	clusterID    string
	createdMs    int64
	index        uint64
	featureLevel uint16

	nodes    []*Node       // ascending ids
	removed  []RemovedNode // ascending directories
	topics   tree.Map[string, *Topic]
	topicIDs tree.Map[TopicID, *Topic]
	// folded maps a name with its dots turned into underscores to the topic
	// that holds it: two topics may not share one (their metrics would).
	folded     tree.Map[string, *Topic]
	deleted    tree.Map[TopicID, *DeletedTopic]
	partitions int

	brokerDefaults map[string]string           // dynamic, for all nodes
	brokerConfigs  map[int32]map[string]string // dynamic, for one node
	groupConfigs   tree.Map[string, map[string]string]
	clientMetrics  map[string]map[string]string // by subscription
	nextProducerID int64
	acls           *aclSet
	users          tree.Map[string, []scram.Credential] // by name; of each in the order of mechanisms
	userCreated    tree.Map[string, uint64]             // the index; not in snapshots, because it only matters to open connections
	userSecret     string                               // for the decoys of users that do not exist
	quotas         quota.Set
	receiptKey     string // authenticates the receipts of jobs

	definitions     tree.Map[string, Definition]
	ownerships      tree.Map[ownership, struct{}]
	definitionUsage usage
	userUsage       tree.Map[string, usage] // by principal

	queues queueSet
}

// Node is a member of the cluster as it registered last.
type Node struct {
	ID int32
	// Directory identifies the data directory: a second process that claims
	// the same node id with another directory is refused.
	Directory [16]byte
	// Incarnation counts the node's registrations from 1: a process that
	// started later has a greater one.
	Incarnation uint64
	// Rack is empty where the node names none.
	Rack      string
	Listeners []Listener
	// MinFeatureLevel and MaxFeatureLevel bound the feature levels that the
	// node's binary can run.
	MinFeatureLevel, MaxFeatureLevel uint16
	// Version is the binary's version, for people.
	Version      string
	RegisteredMs int64

	// How many partitions want a replica on it, want it first, and may have
	// files on it.
	replicas, leaders, hosted int
	// byKind splits replicas and leaders by the kind of their topics.
	byKind [topicKinds]load
}

// Listener is an address at which a node can be reached.
type Listener struct {
	Name string // such as KAFKA or PEER
	Host string
	Port int32
}

// Listener returns the node's listener of that name.
func (n *Node) Listener(name string) (Listener, bool) {
	i := slices.IndexFunc(n.Listeners, func(l Listener) bool { return l.Name == name })
	if i < 0 {
		return Listener{}, false
	}
	return n.Listeners[i], true
}

// Replicas returns how many partition replicas are placed on the node. Those that are
// leaving it do not count.
func (n *Node) Replicas() int { return n.replicas }

// Hosted returns how many partitions the node may have files of: its replicas, and those
// that have not left it yet.
func (n *Node) Hosted() int { return n.hosted }

// RemovedNode is a member that was removed from the cluster for good. Its data directory
// may never come back: its knowledge of the cluster is outdated, and its replicas have
// been given to others. Its id is free for another directory.
type RemovedNode struct {
	ID          int32
	Directory   [16]byte
	Incarnation uint64 // the last one; whoever takes the id goes on from it
	RemovedMs   int64
}

// Topic is a topic with its partitions and its own configs.
type Topic struct {
	Name       string
	ID         TopicID
	Partitions []PartitionMeta // by partition number
	// Configs are the topic's overrides under Kafka's names, as given;
	// [configs.EffectiveTopic] makes typed settings of them.
	Configs map[string]string
	// Internal marks topics of the broker's own, such as __consumer_offsets.
	Internal  bool
	CreatedMs int64
	// ConfigVersion grows with each change of Configs.
	ConfigVersion uint64
}

// DeletedTopic is a topic that clients no longer see, and whose files are still on some
// nodes.
type DeletedTopic struct {
	Name       string
	ID         TopicID
	Partitions int32
	// Pending are the nodes that have not reported its files as removed, in
	// ascending order.
	Pending   []int32
	DeletedMs int64
}

func emptyImage() *Image {
	return &Image{
		topics:       tree.New[string, *Topic](strings.Compare),
		topicIDs:     tree.New[TopicID, *Topic](compareTopicIDs),
		folded:       tree.New[string, *Topic](strings.Compare),
		deleted:      tree.New[TopicID, *DeletedTopic](compareTopicIDs),
		groupConfigs: tree.New[string, map[string]string](strings.Compare),
		queues:       emptyQueueSet(),
		acls:         noACLs,
		definitions:  tree.New[string, Definition](strings.Compare),
		ownerships:   tree.New[ownership, struct{}](compareOwnerships),
		userUsage:    tree.New[string, usage](strings.Compare),
		userCreated:  tree.New[string, uint64](strings.Compare),
		users:        tree.New[string, []scram.Credential](strings.Compare),
	}
}

func compareTopicIDs(a, b TopicID) int { return bytes.Compare(a[:], b[:]) }

// ClusterID is the cluster's id, empty before [BootstrapCluster].
func (i *Image) ClusterID() string { return i.clusterID }

// Index is the log index of the last command applied.
func (i *Image) Index() uint64 { return i.index }

// FeatureLevel returns the level of behaviour that all nodes have agreed on.
func (i *Image) FeatureLevel() uint16 { return i.featureLevel }

// Nodes returns all nodes by ascending id.
func (i *Image) Nodes() []*Node { return i.nodes }

// Node returns the node of that id, nil if there is none.
func (i *Image) Node(id int32) *Node {
	if at, ok := i.findNode(id); ok {
		return i.nodes[at]
	}
	return nil
}

// Removed returns the node that was removed and had that data directory.
func (i *Image) Removed(directory [16]byte) (RemovedNode, bool) {
	if at, ok := i.findRemoved(directory); ok {
		return i.removed[at], true
	}
	return RemovedNode{}, false
}

// RemovedNodes returns all nodes and data directories that were removed. The caller must not change the slice.
func (i *Image) RemovedNodes() []RemovedNode { return i.removed }

// EverRemovedNodes reports whether a node, or a node's data directory, has ever left the cluster.
func (i *Image) EverRemovedNodes() bool { return len(i.removed) > 0 }

func (i *Image) findRemoved(directory [16]byte) (int, bool) {
	return slices.BinarySearchFunc(i.removed, directory, func(n RemovedNode, directory [16]byte) int {
		return bytes.Compare(n.Directory[:], directory[:])
	})
}

// RaisableFeatureLevel returns the highest feature level that every registered node can
// run. [RaiseFeatureLevel] takes no higher one.
func (i *Image) RaisableFeatureLevel() uint16 {
	level := uint16(0)
	for at, n := range i.nodes {
		if at == 0 || n.MaxFeatureLevel < level {
			level = n.MaxFeatureLevel
		}
	}
	return max(level, i.featureLevel)
}

func (i *Image) findNode(id int32) (int, bool) {
	return slices.BinarySearchFunc(i.nodes, id, func(n *Node, id int32) int {
		return int(int64(n.ID) - int64(id))
	})
}

// Topic returns the topic of that name, nil if there is none.
func (i *Image) Topic(name string) *Topic { t, _ := tree.Get(i.topics, name); return t }

// TopicByID returns the topic of that id, nil if there is none (any more).
func (i *Image) TopicByID(id TopicID) *Topic { t, _ := tree.Get(i.topicIDs, id); return t }

// Topics walks all topics by ascending name.
func (i *Image) Topics() iter.Seq[*Topic] { return i.TopicsFrom("") }

// TopicsFrom walks the topics whose names are not below the given one, by
// ascending name.
func (i *Image) TopicsFrom(name string) iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for _, t := range tree.From(i.topics, name) {
			if !yield(t) {
				return
			}
		}
	}
}

// TopicsChangedSince yields the topics that differ from those of an earlier image, as they were
// and as they are. One of the two is nil if the topic was created or deleted. It does not look at
// the other topics. An earlier image that is nil has no topics.
func (i *Image) TopicsChangedSince(earlier *Image) iter.Seq2[*Topic, *Topic] {
	if earlier == nil {
		earlier = emptyImage()
	}
	return func(yield func(was, is *Topic) bool) {
		for id := range tree.Differences(i.topicIDs, earlier.topicIDs) {
			if was, is := earlier.TopicByID(id), i.TopicByID(id); was != is && !yield(was, is) {
				return
			}
		}
	}
}

// NumTopics is how many topics exist.
func (i *Image) NumTopics() int { return tree.Len(i.topics) }

// NumPartitions is how many partitions all topics have together.
func (i *Image) NumPartitions() int { return i.partitions }

// Deleted returns the deleted topic of that id while files of it remain, nil
// otherwise.
func (i *Image) Deleted(id TopicID) *DeletedTopic { t, _ := tree.Get(i.deleted, id); return t }

// DeletedTopics walks the deleted topics of which files remain, by ascending
// id.
func (i *Image) DeletedTopics() iter.Seq[*DeletedTopic] {
	return func(yield func(*DeletedTopic) bool) {
		for _, t := range tree.All(i.deleted) {
			if !yield(t) {
				return
			}
		}
	}
}

// NextProducerID is the first producer id that no block holds yet.
func (i *Image) NextProducerID() int64 { return i.nextProducerID }

// GroupConfigs returns what was set for a consumer group, nil for nothing. The settings of
// queues are in their entries: see [Image.AgreedConfigs].
func (i *Image) GroupConfigs(group string) map[string]string {
	set, _ := tree.Get(i.groupConfigs, group)
	return set
}

// GroupsWithConfigs returns the groups that have configs of their own, by name.
func (i *Image) GroupsWithConfigs() []string {
	var groups []string
	for group := range tree.All(i.groupConfigs) {
		groups = append(groups, group)
	}
	return groups
}

// AllGroupConfigs walks the groups that have configs of their own, by name.
func (i *Image) AllGroupConfigs() iter.Seq2[string, map[string]string] {
	return tree.All(i.groupConfigs)
}

// GroupsChangedSince yields the groups whose own configs differ from those of an earlier image. It
// does not look at the other groups.
func (i *Image) GroupsChangedSince(earlier *Image) iter.Seq[string] {
	return func(yield func(string) bool) {
		for group := range tree.Differences(i.groupConfigs, earlier.groupConfigs) {
			if !maps.Equal(i.GroupConfigs(group), earlier.GroupConfigs(group)) && !yield(group) {
				return
			}
		}
	}
}

// NumGroupsWithConfigs is how many groups have configs of their own.
func (i *Image) NumGroupsWithConfigs() int { return tree.Len(i.groupConfigs) }

// Draining reports whether the node is being emptied. It then gets no new replicas.
func (i *Image) Draining(node int32) bool {
	return strings.EqualFold(strings.TrimSpace(i.brokerConfigs[node]["node.draining"]), "true")
}

// BrokerConfig returns the node's configs in layers: those that it was started with, and
// those that were set at run time for all nodes and for this one.
func (i *Image) BrokerConfig(node int32, static map[string]string) configs.BrokerConfig {
	return configs.BrokerConfig{
		Static:         static,
		DynamicDefault: i.brokerDefaults,
		Dynamic:        i.brokerConfigs[node],
	}
}
