package cluster

import (
	"hash/crc32"
	"hash/fnv"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// maxQueues is how many queues a cluster may have, with those that hold dead letters.
const maxQueues = 200_000

// offsetsTopic has the share groups.
const offsetsTopic = "__consumer_offsets"

// ErrChangedMeanwhile refuses a command that was planned on older metadata.
var ErrChangedMeanwhile = protocol.Errorf(kerr.InvalidUpdateVersion, "the queue was changed by another call at the same time; try again")

// Together applies several commands as one: all of them in their order, or none. It creates, changes or
// deletes a queue with the topics and definitions that go with it.
type Together struct {
	ID    uint64 // random, and not 0; see [Machine.Applied]
	Steps []Command
}

// each calls judge with each step and the image before it, until one is refused.
func (c *Together) each(i *Image, judge func(Command, *Image) error) error {
	after := *i
	for _, step := range c.Steps {
		if err := judge(step, &after); err != nil {
			return err
		}
		step.apply(&after)
	}
	return nil
}

func (c *Together) check(i *Image) error    { return c.each(i, Command.check) }
func (c *Together) validate(i *Image) error { return c.each(i, Command.validate) }

func (c *Together) apply(i *Image) Result {
	for _, step := range c.Steps {
		step.apply(i)
	}
	return Result{}
}

// Unchanged is a step of [Together] that changes nothing. It is refused if a group or a topic is no longer
// as the proposer has seen it.
type Unchanged struct {
	IsTopic     bool
	Name        string
	Fingerprint uint64
}

// GroupUnchanged holds while a group has the configs, queues and tombstones that it has in this image,
// and has had no others in between.
func (i *Image) GroupUnchanged(group string) *Unchanged {
	w := new(writer)
	w.stringMap(i.GroupConfigs(group))
	w.versions(i.QueuesOfGroup(group))
	for gone := range i.DeletedQueuesOf(group) {
		w.uint(gone.ID)
	}
	purges, _ := tree.Get(i.queues.purges, purgeSlot(group))
	w.uint(purges)
	return &Unchanged{Name: group, Fingerprint: w.fingerprint()}
}

// TopicUnchanged holds while a name means the same topic, on which the same queues work, and to which
// the same queues send their dead letters.
func (i *Image) TopicUnchanged(topic string) *Unchanged {
	w := new(writer)
	w.id(i.topicID(topic))
	w.versions(i.QueuesOfTopic(topic))
	w.versions(i.QueuesWithTarget(topic))
	return &Unchanged{IsTopic: true, Name: topic, Fingerprint: w.fingerprint()}
}

// topicID returns the id of a topic, or zero if there is none.
func (i *Image) topicID(name string) TopicID {
	if t := i.Topic(name); t != nil {
		return t.ID
	}
	return TopicID{}
}

func purgeSlot(group string) uint8 { return uint8(crc32.Checksum([]byte(group), castagnoli)) }

func (w *writer) versions(queues iter.Seq[*Queue]) {
	for q := range queues {
		w.uint(q.ID)
		w.uint(q.Version)
	}
	w.uint(0)
}

func (w *writer) fingerprint() uint64 {
	h := fnv.New64a()
	_, _ = h.Write(w.buf) // never fails
	return h.Sum64()
}

func (c *Unchanged) check(i *Image) error {
	now := i.GroupUnchanged
	if c.IsTopic {
		now = i.TopicUnchanged
	}
	if *now(c.Name) != *c {
		return ErrChangedMeanwhile
	}
	return nil
}

func (c *Unchanged) validate(*Image) error { return nil }
func (c *Unchanged) apply(*Image) Result   { return Result{} }

// CreateQueue adds the entry of a queue. Its TopicID is zero if its topic does not exist. The command is
// refused while a deleted queue with the same group may have states on that topic.
type CreateQueue struct{ Queue Queue }

func (c *CreateQueue) check(i *Image) error {
	q := &c.Queue
	switch {
	case q.ID == 0 || q.Topic == "" || q.Group == "":
		return protocol.Errorf(kerr.InvalidRequest, "a queue needs an id, a topic and a group")
	case i.Queue(q.QueueKey) != nil, i.QueueByID(q.ID) != nil, i.topicID(q.Topic) != q.TopicID, i.DeletedQueue(q.Group, q.TopicID) != nil:
		return ErrChangedMeanwhile
	}
	return nil
}

func (c *CreateQueue) validate(i *Image) error {
	if i.NumQueues() >= maxQueues {
		return protocol.Errorf(kerr.PolicyViolation, "the cluster has %d queues, which is the limit; delete some that are not used", i.NumQueues())
	}
	return i.groupConfigsError(c.Queue.Configs)
}

// ReplacementLevel is the feature level from which a queue can replace waiting jobs. Release 0.6 does not know the config.
const ReplacementLevel = 14

// groupConfigsError returns why a group or queue cannot have these configs, or nil.
func (i *Image) groupConfigsError(own map[string]string) error {
	if _, set := own[setting.ReplaceWaiting]; set && i.FeatureLevel() < ReplacementLevel {
		return protocol.Errorf(kerr.PolicyViolation, "replacing waiting jobs needs feature level %d, and the cluster is at %d: upgrade all nodes, and finalize the upgrade if it is held",
			ReplacementLevel, i.FeatureLevel())
	}
	if _, set := own[setting.KeepResults]; set && i.FeatureLevel() < resultsLevel {
		return i.resultsLevelError()
	}
	return invalidConfig(configs.ValidateGroup(own))
}

// resultsLevel is the feature level from which a queue can keep results.
const resultsLevel = 14

func (i *Image) resultsLevelError() error {
	return protocol.Errorf(kerr.PolicyViolation, "keeping results needs feature level %d, and the cluster is at %d: upgrade all nodes, and finalize the upgrade if it is held",
		resultsLevel, i.FeatureLevel())
}

// topicConfigsError returns why a topic cannot have these configs, or nil.
func (i *Image) topicConfigsError(own map[string]string) error {
	if _, set := own[setting.ResultsOf]; set && i.FeatureLevel() < resultsLevel {
		return i.resultsLevelError()
	}
	return configsError(own)
}

// resultsTopicError refuses to turn on results for a queue whose results topic belongs to someone else.
func (c *AlterGroupConfigs) resultsTopicError(i *Image) error {
	if setting.KeepResultsMillis(alter(nil, false, c.Ops)) == 0 {
		return nil
	}
	for q := range i.QueuesOfGroup(c.Group) {
		t := i.Topic(setting.ResultsTopic(q.Topic, q.Group))
		if t != nil && t.Configs[setting.ResultsOf] != setting.ResultsOwner(q.Topic, q.Group) {
			return protocol.Errorf(kerr.PolicyViolation, "%s", setting.ForeignResultsTopic(q.Topic, q.Group))
		}
	}
	return nil
}

func (c *CreateQueue) apply(i *Image) Result {
	q := c.Queue
	q.Version = 1
	i.queues.put(&q)
	return Result{}
}

// ChangeQueue makes the next version of a queue.
type ChangeQueue struct {
	ID, Version     uint64
	Ops             []ConfigOp
	Closing, Sealed bool
	// MoveIn makes the topic that has the queue's name now count as the one on which it was made.
	MoveIn bool
}

func (i *Image) queueError(id, version uint64) error {
	if q := i.QueueByID(id); q == nil || q.Version != version {
		return ErrChangedMeanwhile
	}
	return nil
}

func (c *ChangeQueue) check(i *Image) error { return i.queueError(c.ID, c.Version) }

func (c *ChangeQueue) validate(i *Image) error {
	if err := opsError(c.Ops, groupOps); err != nil || len(c.Ops) == 0 {
		return err
	}
	return i.groupConfigsError(alter(i.QueueByID(c.ID).Configs, false, c.Ops))
}

func (c *ChangeQueue) apply(i *Image) Result {
	q := *i.QueueByID(c.ID)
	q.Configs, _ = i.alterOwn(setting.LayersKey(q.Topic, q.Group), q.Configs, false, c.Ops)
	q.Version, q.Closing, q.Sealed = q.Version+1, c.Closing, c.Sealed
	if c.MoveIn {
		q.TopicID, q.OwnsTopic = i.topicID(q.Topic), false
		if q.Start != nil {
			q.Start, q.StartEpochs = []int64{0}, nil
		}
	}
	i.queues.put(&q)
	return Result{}
}

// alterQueues passes a change of a group's configs on to its queues.
func (c *AlterGroupConfigs) alterQueues(i *Image) {
	for old := range i.QueuesOfGroup(c.Group) {
		if altered, changed := i.alterOwn(setting.LayersKey(old.Topic, old.Group), old.Configs, c.Replace, c.Ops); changed {
			q := *old
			q.Version, q.Configs, q.Closing, q.Sealed = q.Version+1, altered, false, false
			i.queues.put(&q)
		}
	}
}

// DeleteQueue removes the entry of a queue with its definitions, and leaves a [DeletedQueue].
type DeleteQueue struct {
	ID, Version uint64
	KeepGroup   bool
}

func (c *DeleteQueue) check(i *Image) error  { return i.queueError(c.ID, c.Version) }
func (c *DeleteQueue) validate(*Image) error { return nil }

func (c *DeleteQueue) apply(i *Image) Result {
	q := i.QueueByID(c.ID)
	i.queues.remove(q)
	i.dropOwned(QueueOwner(q.ID))
	gone := &DeletedQueue{ID: q.ID, QueueKey: q.QueueKey, TopicID: i.topicID(q.Topic), KeepGroup: c.KeepGroup}
	i.queues.tombstones = tree.With(i.queues.tombstones, namedID{q.Group, q.ID}, gone)
	return Result{}
}

// QueuePurged removes a tombstone, because nothing is left of its queue. It may come twice.
type QueuePurged struct {
	Group string
	ID    uint64
}

func (c *QueuePurged) check(*Image) error    { return nil }
func (c *QueuePurged) validate(*Image) error { return nil }

func (c *QueuePurged) apply(i *Image) Result {
	s, key, slot := &i.queues, namedID{c.Group, c.ID}, purgeSlot(c.Group)
	if _, found := tree.Get(s.tombstones, key); found {
		purges, _ := tree.Get(s.purges, slot)
		s.tombstones = tree.Without(s.tombstones, key)
		s.purges = tree.With(s.purges, slot, purges+1)
	}
	return Result{}
}

// QueuesBackfilled takes a partition from [Image.QueueBackfill]. It may come twice.
type QueuesBackfilled struct{ Partition int32 }

func (c *QueuesBackfilled) check(*Image) error    { return nil }
func (c *QueuesBackfilled) validate(*Image) error { return nil }

func (c *QueuesBackfilled) apply(i *Image) Result {
	i.queues.backfill = slices.DeleteFunc(slices.Clone(i.queues.backfill), func(p int32) bool { return p == c.Partition })
	return Result{}
}

// beginBackfill is called when the cluster reaches QueueEntriesLevel.
func (i *Image) beginBackfill() {
	if t := i.Topic(offsetsTopic); t != nil {
		i.queues.backfill = make([]int32, len(t.Partitions))
		for p := range i.queues.backfill {
			i.queues.backfill[p] = int32(p)
		}
	}
}
