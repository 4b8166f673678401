package host

import (
	"context"
	"crypto/rand"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
)

// internalTopics are names that belong to the broker.
var internalTopics = map[string]bool{
	node.OffsetsTopic: true, node.TransactionsTopic: true, node.ShareStateTopic: true, node.ShareLimitsTopic: true, "__cluster_metadata": true,
}

// IsInternalTopic reports whether a name belongs to the broker.
func IsInternalTopic(name string) bool { return internalTopics[name] }

// Defaults returns what new topics get if their creator does not say.
func (h *Host) Defaults() cluster.Defaults {
	set := h.Settings()
	return cluster.Defaults{
		Partitions:        set.NumPartitions,
		ReplicationFactor: h.DefaultReplicas(h.node.Image()),
		Limits:            cluster.Limits{Topics: set.MaxTopics, Partitions: set.MaxPartitions},
		Away:              func(node int32) bool { return !h.node.Alive(node) },
	}
}

// TopicByName returns the topic, or UNKNOWN_TOPIC_OR_PARTITION.
func TopicByName(image *cluster.Image, name string) (*cluster.Topic, error) {
	if t := image.Topic(name); t != nil {
		return t, nil
	}
	return nil, protocol.Errorf(kerr.UnknownTopicOrPartition, "This server does not host this topic-partition: topic '%s' does not exist.", Clip(name))
}

// TopicByID returns the topic, or UNKNOWN_TOPIC_ID.
func TopicByID(image *cluster.Image, id cluster.TopicID) (*cluster.Topic, error) {
	if t := image.TopicByID(id); t != nil {
		return t, nil
	}
	return nil, protocol.Errorf(kerr.UnknownTopicID, "This server does not host this topic ID: %s", id)
}

// CreateTopic creates a topic, and waits until it serves or ctx ends. Even if ctx ends, the
// topic exists.
func (h *Host) CreateTopic(ctx context.Context, spec cluster.TopicSpec) (*cluster.Topic, error) {
	cmd, err := h.NewCreateTopic(h.node.Image(), spec)
	if err != nil {
		return nil, err
	}
	return h.create(ctx, cmd)
}

// CreateInternal is CreateTopic for the broker's own topics.
func (h *Host) CreateInternal(ctx context.Context, spec cluster.TopicSpec) (*cluster.Topic, error) {
	cmd, err := h.placedTopic(h.node.Image(), spec)
	if err != nil {
		return nil, err
	}
	return h.create(ctx, cmd)
}

func (h *Host) create(ctx context.Context, cmd *cluster.CreateTopic) (*cluster.Topic, error) {
	result, err := h.node.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return result.Topic, h.node.WaitReady(ctx, result.Topic.ID, 0)
}

// NewCreateTopic returns the command that creates a client's topic. It refuses the broker's own names.
func (h *Host) NewCreateTopic(image *cluster.Image, spec cluster.TopicSpec) (*cluster.CreateTopic, error) {
	if internalTopics[spec.Name] {
		return nil, protocol.Errorf(kerr.InvalidTopicException, "topic name %q is reserved for the broker's own use", spec.Name)
	}
	cmd, err := h.placedTopic(image, spec)
	if err == nil {
		err = h.CheckTiering(nil, cmd.Configs)
	}
	if err != nil {
		return nil, err
	}
	return cmd, nil
}

// placedTopic returns the command that creates a topic, which may have any name.
func (h *Host) placedTopic(image *cluster.Image, spec cluster.TopicSpec) (*cluster.CreateTopic, error) {
	byDefault := spec.ReplicationFactor == -1 && len(spec.Assignment) == 0
	if byDefault {
		spec.ReplicationFactor = h.DefaultReplicas(image) // the node's newest image may have more nodes
		if err := h.lostNodesError(image, spec.ReplicationFactor); err != nil && image.Topic(spec.Name) == nil {
			return nil, err
		}
	}
	if err := h.formingError(image, spec.ReplicationFactor); err != nil && image.Topic(spec.Name) == nil {
		return nil, err
	}
	cmd, err := cluster.NewCreateTopic(image, NewTopicID(), h.Now().UnixMilli(), spec, h.Defaults())
	if err == nil && byDefault && !spec.Internal { // an internal topic grows by itself
		h.warnOfMissingSeeds(image, spec.Name, len(cmd.Assignment[0]))
	}
	return cmd, err
}

// NewTopicID returns a random id. It is never one to which Kafka gives a special meaning.
func NewTopicID() cluster.TopicID {
	var id cluster.TopicID
	for id[0] == 0 { // the reserved ids are 0 and 1
		_, _ = rand.Read(id[:]) // never fails
	}
	id[6] = id[6]&0x0f | 0x40 // a version 4 UUID, as Kafka's are
	id[8] = id[8]&0x3f | 0x80
	return id
}
