package catalog

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
)

// Queues from release 0.3 or earlier have no entries. Each is a topic, the configs of a group, and what the group's
// coordinator knows. After an upgrade, the backfill gives them entries in the background.

// AwaitsBackfill reports whether a group may have such queues without entries.
func AwaitsBackfill(image *cluster.Image, group string) bool {
	if image.QueuesComplete() {
		return false
	}
	offsets := image.Topic(node.OffsetsTopic)
	return offsets == nil || slices.Contains(image.QueueBackfill(), int32(shard.PartitionOf(group, len(offsets.Partitions))))
}

// wasMade reports whether a group has the config that the creation of each queue has set.
func wasMade(configs map[string]string) bool {
	reset := configs[setting.Reset]
	return reset != "" && reset != setting.ResetDeleted
}

// guess returns the entry that the backfill will make, with the version 0, or nil.
func guess(image *cluster.Image, key cluster.QueueKey) *cluster.Queue {
	if image.Topic(key.Topic) == nil || !wasMade(image.GroupConfigs(key.Group)) {
		return nil
	}
	return adopted(image, key)
}

// withGuesses adds to some entries the queues from first on that have none yet.
func withGuesses(image *cluster.Image, first queuewire.Queue, all []*cluster.Queue) []*cluster.Queue {
	for t := range image.TopicsFrom(first.Topic) {
		e := LookUp(image, queuewire.Queue{Topic: t.Name, Group: t.Name})
		if e.Works() && e.Version == 0 && (t.Name > first.Topic || t.Name >= first.Group) {
			all = append(all, e.Queue)
		}
	}
	slices.SortFunc(all, func(a, b *cluster.Queue) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	return all
}

// backfillID is the same before and after the backfill, so consumers and receipts outlast that.
func backfillID(key cluster.QueueKey, topic cluster.TopicID) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(topic[:]) // never fails
	_, _ = h.Write([]byte(key.Topic + "/" + key.Group))
	return h.Sum64() | 1
}

// halfMade reports whether a gateway confirms messages for the queue with a group's name, although the group may not
// have begun with that topic. read are those with which it has.
//
// Other groups that only have configs get no entry, because that is also what the deletion of a group leaves. Their
// first worker or creation makes them whole, from the oldest record.
func halfMade(image *cluster.Image, group string, read []string) bool {
	configs, t := image.GroupConfigs(group), image.Topic(group)
	if t == nil || !wasMade(configs) {
		return false
	}
	defined := len(LooseDefinitions(image, queuewire.Queue{Topic: group, Group: group})) > 0
	return defined || len(read) == 0 && ofGateway(configs) && strings.EqualFold(t.Configs[setting.DeleteFinished], "true")
}

// ofGateway reports whether a queue has a config that only AMQP or SQS sets at its creation.
func ofGateway(configs map[string]string) bool {
	return configs[setting.Name] != "" || configs[setting.LimitAt] == "take"
}

// StreamPrefix begins the key of a definition which says that a topic is a stream. It belongs to no queue of that topic.
const StreamPrefix = "stream/"

// SchedulePrefix begins the key of a schedule, which also belongs to its topic and to no queue.
const SchedulePrefix = cluster.SchedulePrefix

// GrownPrefix begins the key of the time at which a topic last got more partitions.
const GrownPrefix = "topic/grown/"

// LooseDefinitions returns the changes that remove what gateways have defined for a queue before it had an
// entry. Such definitions have only its topic as their owner. If the group has a name of its own, their keys
// end in topic~group.
func LooseDefinitions(image *cluster.Image, q queuewire.Queue) (removals []cluster.DefinitionChange) {
	t := image.Topic(q.Topic)
	if t == nil {
		return nil
	}
	for key := range image.DefinitionsOf(cluster.TopicOwner(t.ID)) {
		d, _ := image.Definition(key)
		_, group, named := strings.Cut(key, "/"+q.Topic+groupSeparator)
		if !named {
			group = q.Topic
		}
		ofTopic := strings.HasPrefix(key, deletedPrefix) || strings.HasPrefix(key, StreamPrefix) || strings.HasPrefix(key, SchedulePrefix) ||
			strings.HasPrefix(key, cluster.MirrorPrefix) || strings.HasPrefix(key, GrownPrefix)
		if group == q.Group && !ofTopic && !slices.ContainsFunc(d.Owners, cluster.Owner.IsQueue) {
			removals = append(removals, cluster.DefinitionChange{Key: key, Remove: true})
		}
	}
	return removals
}
