package catalog

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Entry is a queue as it was at one moment. The zero value is no queue.
type Entry struct {
	*cluster.Queue
	Log *cluster.Topic // its topic; nil: that was deleted
}

// Works reports whether the queue exists and has a topic.
func (e Entry) Works() bool { return e.Log != nil }

// Key returns the queue's topic and group.
func (e Entry) Key() queuewire.Queue { return queuewire.Queue(e.QueueKey) }

// onFirstTopic reports whether the queue still has the topic on which it was made.
func (e Entry) onFirstTopic() bool { return e.Works() && e.Log.ID == e.TopicID }

// OnLaterTopic reports whether the queue's topic was deleted and has come back, and nobody has created or changed the queue since.
func (e Entry) OnLaterTopic() bool { return e.Works() && !e.onFirstTopic() }

// HasOwnTopic reports whether the topic was made only to store this queue's jobs.
func (e Entry) HasOwnTopic() bool { return e.onFirstTopic() && e.OwnsTopic }

// MayLackDefinition reports whether a queue can be without the definition of the gateway that has made it. Release 0.3
// wrote the definition in a later step, and it is deleted with the topic.
func (e Entry) MayLackDefinition() bool { return e.Works() && (e.Adopted || !e.onFirstTopic()) }

// CameByJoining reports whether the queue is a share group that has joined in Kafka's way. Each creation sets this config.
func (e Entry) CameByJoining() bool { return e.Adopted && e.Configs[setting.InvalidDelays] == "" }

// OnlyJoined reports whether such a group has not been created or declared since.
func (e Entry) OnlyJoined() bool { return e.CameByJoining() && e.Configs[setting.Spare] == "" }

// Owners returns the owners of a definition that belongs to a queue that works.
func (e Entry) Owners() []cluster.Owner {
	if e.Version == 0 { // it has no entry yet
		return []cluster.Owner{cluster.TopicOwner(e.Log.ID)}
	}
	return []cluster.Owner{cluster.TopicOwner(e.Log.ID), cluster.QueueOwner(e.ID)}
}

// Begins returns the offset at which the queue begins in a partition of which it has no state. 0 stands for
// the oldest record. known is false if that depends on when its first member comes.
func (e Entry) Begins(partition int32) (offset int64, known bool) {
	switch {
	case !e.Works() || e.Version == 0:
		return 0, false
	case e.OnLaterTopic() && !e.OnlyJoined(): // all its records are newer than the queue
		return 0, true
	case e.Adopted:
		return 0, e.Configs[setting.Reset] == "earliest"
	case int(partition) < len(e.Start):
		return e.Start[partition], true
	}
	return 0, true
}

// ReceiptID returns what tells the queue's receipts from those of an earlier queue on the same topic. It is 0
// for the first queue of a topic, and for one whose receipts may be older than its entry.
func (e Entry) ReceiptID() uint64 {
	if e.Queue == nil || !e.Adopted && e.Start == nil || e.Adopted && e.ID == backfillID(e.QueueKey, e.TopicID) {
		return 0
	}
	return e.ID
}

// Of returns a queue with its topic. q may be nil.
func Of(image *cluster.Image, q *cluster.Queue) Entry {
	if q == nil {
		return Entry{}
	}
	return Entry{q, image.Topic(q.Topic)}
}

// LookUp returns a queue, or the zero Entry.
func LookUp(image *cluster.Image, q queuewire.Queue) Entry {
	if found := image.Queue(cluster.QueueKey(q)); found != nil || !AwaitsBackfill(image, q.Group) {
		return Of(image, found)
	}
	return Of(image, guess(image, cluster.QueueKey(q)))
}

// OnTopic is LookUp for a topic's id.
func OnTopic(image *cluster.Image, topic cluster.TopicID, group string) Entry {
	if t := image.TopicByID(topic); t != nil {
		return LookUp(image, queuewire.Queue{Topic: t.Name, Group: group})
	}
	return Entry{}
}

// From walks the queues from one on, by topic and then by group. Before the backfill is complete, it may
// lack those whose group has another name than their topic.
func From(image *cluster.Image, first queuewire.Queue) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		queues := image.QueuesFrom(cluster.QueueKey(first))
		if !image.QueuesComplete() {
			queues = slices.Values(withGuesses(image, first, slices.Collect(queues)))
		}
		for q := range queues {
			if !yield(Of(image, q)) {
				return
			}
		}
	}
}

// Configs returns the configs that were set for a queue. If it has no entry, they are those that it gets when
// a member of the group joins. The caller must not change them.
func Configs(image *cluster.Image, q queuewire.Queue) map[string]string {
	if found := image.Queue(cluster.QueueKey(q)); found != nil {
		return found.Configs
	}
	configs := forJoining(image, q.Group)
	if _, deleted := image.Definition(deletedKey(q)); deleted && HasQueues(image, q.Group) { // otherwise the group's config says it
		marked := map[string]string{}
		maps.Copy(marked, configs)
		marked[setting.Reset] = setting.ResetDeleted
		return marked
	}
	return configs
}

// Layers returns what policies give to a queue. Without a group, q is the topic of a stream.
func Layers(image *cluster.Image, q queuewire.Queue) setting.Layers {
	d, _ := image.Definition(setting.LayersKey(q.Topic, q.Group))
	return setting.ParseLayers(d.Value)
}

// forJoining returns the configs for a further topic of a group: those of one of its queues, if possible of one
// that keeps its dead letters.
func forJoining(image *cluster.Image, group string) map[string]string {
	var sibling Entry
	for q := range image.QueuesOfGroup(group) {
		if sibling.Queue == nil || OwnDeadTopic(sibling.Configs) == "" && OwnDeadTopic(q.Configs) != "" {
			sibling.Queue = q
		}
	}
	ofGroup := image.GroupConfigs(group)
	if sibling.Queue == nil {
		return ofGroup
	}
	configs := Layers(image, sibling.Key()).Own(sibling.Configs)
	maps.DeleteFunc(configs, func(name, value string) bool { return setting.Of(name).Is(setting.Private) && ofGroup[name] != value })
	if configs[setting.DeadLettersTo] == setting.ToRouter { // the route is in the sibling's definition
		delete(configs, setting.DeadLettersTo)
		delete(configs, setting.DeadLetters)
	}
	if reset := configs[setting.Reset]; reset != "" && reset != ofGroup[setting.Reset] { // it has said where only the sibling begins
		configs[setting.Reset] = setting.Of(setting.Reset).New
	}
	return configs
}

// SetForGroup returns the configs that somebody has set for a group with Kafka's tools, and that its queues still
// have. It is empty if they are those of one queue, as older releases store them.
func SetForGroup(image *cluster.Image, group string) map[string]string {
	set, own, agreed := map[string]string{}, image.GroupConfigs(group), image.AgreedConfigs(group)
	for name, value := range own {
		if own[setting.Spare] == "" && agreed[name] == value {
			set[name] = value
		}
	}
	return set
}

// OwnDeadTopic returns the topic that is there for the dead letters of a queue with these configs. It is
// empty if they go to another queue, through a router, or nowhere.
func OwnDeadTopic(configs map[string]string) string {
	if to := configs[setting.DeadLettersTo]; to != "" && to != setting.ToTopic {
		return ""
	}
	return strings.TrimSpace(configs[setting.DeadLetters])
}

// GetsDeadLetters reports whether a topic is the dead-letter topic of some queue.
func GetsDeadLetters(image *cluster.Image, topic string) bool {
	for range DeadLetterSources(image, topic) {
		return true
	}
	return false
}

// KeepsFailedJobs reports whether the queue with this name is only there for dead letters: it is the dead-letter
// topic of a queue, or the target of an SQS redrive policy. Other targets are often ordinary queues, such as the
// one behind a delay.
func KeepsFailedJobs(image *cluster.Image, name string) bool {
	for q := range image.QueuesWithTarget(name) {
		if OwnDeadTopic(q.Configs) != "" || q.Configs[setting.LimitAt] == "take" {
			return true
		}
	}
	return false
}

// DeadLetterSources walks the queues that have a topic as their dead-letter topic.
func DeadLetterSources(image *cluster.Image, topic string) iter.Seq[queuewire.Queue] {
	return func(yield func(queuewire.Queue) bool) {
		for q := range image.QueuesWithTarget(topic) {
			if OwnDeadTopic(q.Configs) != "" && !yield(queuewire.Queue(q.QueueKey)) {
				return
			}
		}
	}
}

// KeepsDeadLetters reports whether a queue with these configs has no delivery limit although it does not say so.
// That is the queue of a dead-letter topic, unless it has a limit or dead letters of its own. With the
// default limit, a few looks at its jobs would remove them.
func KeepsDeadLetters(image *cluster.Image, q queuewire.Queue, configs map[string]string) bool {
	if q.Topic != q.Group || configs[setting.Deliveries] != "" || strings.TrimSpace(configs[setting.DeadLetters]) != "" {
		return false
	}
	return TakesDeadLetters(image.Topic(q.Topic))
}

// TakesDeadLetters reports whether a topic is marked as one for dead letters. t may be nil.
func TakesDeadLetters(t *cluster.Topic) bool {
	return t != nil && strings.EqualFold(t.Configs[setting.TakesDeadLetters], "true")
}

// WithImplied returns the configs of a queue with the one that KeepsDeadLetters implies. The caller must not change them.
func WithImplied(image *cluster.Image, q queuewire.Queue, configs map[string]string) map[string]string {
	if !KeepsDeadLetters(image, q, configs) {
		return configs
	}
	all := map[string]string{}
	maps.Copy(all, configs)
	all[setting.Deliveries] = setting.Of(setting.Deliveries).Off
	return all
}

// FirstOnTopic returns some queue that works on a topic, or the zero Entry.
func FirstOnTopic(image *cluster.Image, topic string) Entry {
	for q := range image.QueuesOfTopic(topic) {
		return Of(image, q)
	}
	return Entry{}
}

// WasDeleted reports whether a queue was deleted while its topic stayed, and has not been created since.
func WasDeleted(image *cluster.Image, q queuewire.Queue) bool {
	return image.Queue(cluster.QueueKey(q)) == nil && Configs(image, q)[setting.Reset] == setting.ResetDeleted
}
