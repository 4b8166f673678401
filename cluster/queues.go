package cluster

import (
	"cmp"
	"iter"
	"maps"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/tree"
)

// QueueEntriesLevel is the feature level from which the metadata has an entry for each queue.
const QueueEntriesLevel = 8

// QueueKey names a queue: a topic, and the share group that works on it.
type QueueKey struct{ Topic, Group string }

// Queue is the entry of a queue. The states of its partitions and its share group follow from it.
type Queue struct {
	ID      uint64 // not 0; a later queue with the same key has another one
	Version uint64 // grows with each change, from 1
	QueueKey
	// VirtualHost and Name are what other protocols call its topic. The default host is "".
	VirtualHost, Name string

	// TopicID is the topic on which it was made, and for which Start and OwnsTopic hold. If that
	// is deleted, the queue works on the next topic of the same name.
	TopicID     TopicID
	Start       []int64 // where it begins, by partition; a partition that is left out begins with its oldest record
	StartEpochs []int32 // the leader epochs in which these offsets were read, if they were
	OwnsTopic   bool    // the topic was made only to store this queue's jobs
	// Adopted says that the queue is older than its entry. Its configs then say where it begins.
	Adopted bool

	Configs          map[string]string // its settings, and where its dead letters go
	HoldsDeadLetters bool              // its topic is the dead-letter topic of other queues

	// Closing says that a node is checking whether it may delete this version. Any change ends that.
	// With Sealed, the topic takes no records meanwhile.
	Closing, Sealed bool
}

// DeadLetterTarget returns the name to which the queue's dead letters go, or "".
func (q *Queue) DeadLetterTarget() string { return strings.TrimSpace(q.Configs[setting.DeadLetters]) }

// DeletedQueue is a tombstone: a queue that clients no longer see, and of which its coordinator or the
// states may still have something.
type DeletedQueue struct {
	ID uint64
	QueueKey
	TopicID   TopicID // that it worked on last
	KeepGroup bool    // the share group stays, even without another queue
}

// queueSet is the part of an image that has the queues.
type queueSet struct {
	byID       tree.Map[uint64, *Queue]
	byTopic    tree.Map[QueueKey, *Queue]
	byGroup    tree.Map[QueueKey, *Queue]
	byTarget   tree.Map[namedID, *Queue]        // by DeadLetterTarget
	tombstones tree.Map[namedID, *DeletedQueue] // by group
	// purges counts the tombstones that are gone, by a hash of their group. So a group in which a
	// queue has come and gone has another fingerprint than before.
	purges tree.Map[uint8, uint64]
	// backfill has the partitions of __consumer_offsets whose older queues may still lack entries.
	backfill []int32
}

type namedID struct {
	name string
	id   uint64
}

func compareNamedIDs(a, b namedID) int {
	return cmp.Or(strings.Compare(a.name, b.name), cmp.Compare(a.id, b.id))
}

func compareByTopic(a, b QueueKey) int {
	if order := strings.Compare(a.Topic, b.Topic); order != 0 {
		return order
	}
	return strings.Compare(a.Group, b.Group)
}

func compareByGroup(a, b QueueKey) int {
	return compareByTopic(QueueKey{a.Group, a.Topic}, QueueKey{b.Group, b.Topic})
}

func emptyQueueSet() queueSet {
	return queueSet{
		byID:       tree.New[uint64, *Queue](cmp.Compare[uint64]),
		byTopic:    tree.New[QueueKey, *Queue](compareByTopic),
		byGroup:    tree.New[QueueKey, *Queue](compareByGroup),
		byTarget:   tree.New[namedID, *Queue](compareNamedIDs),
		tombstones: tree.New[namedID, *DeletedQueue](compareNamedIDs),
		purges:     tree.New[uint8, uint64](cmp.Compare[uint8]),
	}
}

// put adds a queue, or replaces the one with its id.
func (s *queueSet) put(q *Queue) {
	if old, found := tree.Get(s.byID, q.ID); found {
		s.byTarget = tree.Without(s.byTarget, namedID{old.DeadLetterTarget(), old.ID})
	}
	s.byID = tree.With(s.byID, q.ID, q)
	s.byTopic = tree.With(s.byTopic, q.QueueKey, q)
	s.byGroup = tree.With(s.byGroup, q.QueueKey, q)
	if target := q.DeadLetterTarget(); target != "" {
		s.byTarget = tree.With(s.byTarget, namedID{target, q.ID}, q)
	}
}

func (s *queueSet) remove(q *Queue) {
	s.byID = tree.Without(s.byID, q.ID)
	s.byTopic = tree.Without(s.byTopic, q.QueueKey)
	s.byGroup = tree.Without(s.byGroup, q.QueueKey)
	s.byTarget = tree.Without(s.byTarget, namedID{q.DeadLetterTarget(), q.ID})
}

// valuesWhile walks the values of a tree from a key on, as long as their keys pass a test.
func valuesWhile[K, V any](t tree.Map[K, V], first K, passes func(K) bool) iter.Seq[V] {
	return func(yield func(V) bool) {
		for key, value := range tree.From(t, first) {
			if !passes(key) || !yield(value) {
				return
			}
		}
	}
}

// Queue returns the entry of a queue, or nil.
func (i *Image) Queue(key QueueKey) *Queue { q, _ := tree.Get(i.queues.byTopic, key); return q }

// QueueByID returns the entry with an id, or nil.
func (i *Image) QueueByID(id uint64) *Queue { q, _ := tree.Get(i.queues.byID, id); return q }

// NumQueues is how many queues have an entry.
func (i *Image) NumQueues() int { return tree.Len(i.queues.byID) }

// QueuesFrom walks the queues from a key on, by topic and then by group.
func (i *Image) QueuesFrom(first QueueKey) iter.Seq[*Queue] {
	return valuesWhile(i.queues.byTopic, first, func(QueueKey) bool { return true })
}

// QueuesOfTopic walks the queues that work on a topic, by group.
func (i *Image) QueuesOfTopic(topic string) iter.Seq[*Queue] {
	return valuesWhile(i.queues.byTopic, QueueKey{Topic: topic}, func(k QueueKey) bool { return k.Topic == topic })
}

// QueuesOfGroup walks the queues of a share group, by topic.
func (i *Image) QueuesOfGroup(group string) iter.Seq[*Queue] {
	return valuesWhile(i.queues.byGroup, QueueKey{Group: group}, func(k QueueKey) bool { return k.Group == group })
}

// QueuesWithTarget walks the queues whose dead letters go to a name.
func (i *Image) QueuesWithTarget(name string) iter.Seq[*Queue] {
	return valuesWhile(i.queues.byTarget, namedID{name: name}, func(k namedID) bool { return k.name == name })
}

// DeletedQueues walks all tombstones.
func (i *Image) DeletedQueues() iter.Seq[*DeletedQueue] {
	return valuesWhile(i.queues.tombstones, namedID{}, func(namedID) bool { return true })
}

// DeletedQueuesOf walks the tombstones of a share group.
func (i *Image) DeletedQueuesOf(group string) iter.Seq[*DeletedQueue] {
	return valuesWhile(i.queues.tombstones, namedID{name: group}, func(k namedID) bool { return k.name == group })
}

// DeletedQueue returns the tombstone that a group has on a topic, or nil.
func (i *Image) DeletedQueue(group string, topic TopicID) *DeletedQueue {
	for gone := range i.DeletedQueuesOf(group) {
		if gone.TopicID == topic {
			return gone
		}
	}
	return nil
}

// QueuesChangedSince is like [Image.TopicsChangedSince], for queues.
func (i *Image) QueuesChangedSince(earlier *Image) iter.Seq2[*Queue, *Queue] {
	if earlier == nil {
		earlier = emptyImage()
	}
	return func(yield func(was, is *Queue) bool) {
		for id := range tree.Differences(i.queues.byID, earlier.queues.byID) {
			if was, is := earlier.QueueByID(id), i.QueueByID(id); was != is && !yield(was, is) {
				return
			}
		}
	}
}

// QueuesDeletedSince yields the tombstones that have come or gone since an earlier image.
func (i *Image) QueuesDeletedSince(earlier *Image) iter.Seq[*DeletedQueue] {
	return func(yield func(*DeletedQueue) bool) {
		for key := range tree.Differences(i.queues.tombstones, earlier.queues.tombstones) {
			was, _ := tree.Get(earlier.queues.tombstones, key)
			if is, _ := tree.Get(i.queues.tombstones, key); was != is && !yield(cmp.Or(was, is)) {
				return
			}
		}
	}
}

// AgreedConfigs returns the configs that Kafka's requests show for a group: those on which its queues agree,
// or without queues its own.
func (i *Image) AgreedConfigs(group string) map[string]string {
	agreed, queues := i.GroupConfigs(group), 0
	for q := range i.QueuesOfGroup(group) {
		if queues++; queues == 1 {
			agreed = q.Configs
			continue
		} else if queues == 2 {
			agreed = maps.Clone(agreed)
		}
		maps.DeleteFunc(agreed, func(name, value string) bool { other, set := q.Configs[name]; return !set || other != value })
	}
	return agreed
}

// QueueBackfill returns the partitions of __consumer_offsets whose coordinators have not yet given
// entries to the queues from before [QueueEntriesLevel].
func (i *Image) QueueBackfill() []int32 { return i.queues.backfill }

// QueuesComplete reports whether the queues from before [QueueEntriesLevel] all have their entries.
func (i *Image) QueuesComplete() bool {
	return i.featureLevel >= QueueEntriesLevel && len(i.queues.backfill) == 0
}
