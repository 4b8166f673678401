package removal

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Settings is an image of the metadata, with the rules that follow from it.
type Settings struct {
	Image  *cluster.Image
	Broker configs.BrokerConfig
	Queue  func(queuewire.Queue) QueueRules

	last map[int32]*knownTopic // by leader; most topics have the configs of the one before
}

// QueueRules is all that decides which jobs a queue keeps.
type QueueRules struct {
	share.RemovalRules
	MaxRunning time.Duration // 0: no limit
	Keeps      bool          // retention keeps its unfinished jobs
}

type knownTopic struct {
	own       map[string]string
	effective configs.TopicConfig
}

// question is what a leader is asked. One of its fields is set.
type question struct {
	Queue *sharehub.Change `json:",omitempty"`
	Log   *logChange       `json:",omitempty"`
	// Firsts is how many of sharehub.Forecast.Firsts the answer may have. It is 0 if the topic has one partition.
	Firsts int
}

// causes returns why the change may remove something, if nothing is known of the partition.
func (q question) causes() []string {
	if q.Log != nil {
		return q.Log.causes()
	}
	const many = math.MaxInt64 / 4
	return q.Queue.Bound(many, many).Causes
}

// subject is a queue or a topic whose rules change.
type subject struct {
	topic     *cluster.Topic
	group     string             // empty for a topic
	questions map[int32]question // by partition
}

// touchedTopics returns the names of the topics whose rules, or whose queues' rules, may differ.
func touchedTopics(before, after Settings, rerouted []string) []string {
	names := map[string]bool{}
	for _, name := range rerouted {
		names[name] = true
	}
	a, b := before.Broker, after.Broker
	if before.Image.Hold() != after.Image.Hold() || !maps.Equal(a.DynamicDefault, b.DynamicDefault) || !maps.Equal(a.Dynamic, b.Dynamic) {
		for t := range before.Image.Topics() {
			names[t.Name] = true
		}
	}
	for was := range after.Image.TopicsChangedSince(before.Image) {
		if was != nil {
			names[was.Name] = true
		}
	}
	for was, is := range after.Image.QueuesChangedSince(before.Image) {
		names[cmp.Or(was, is).Topic] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// subjectsOn returns the queues of a topic whose rules differ, and the topic itself if it may keep less.
func (c Counter) subjectsOn(name string, before, after *Settings) (all []subject) {
	was, is := before.Image.Topic(name), after.Image.Topic(name)
	if was == nil || is == nil || was.ID != is.ID || was.Internal {
		return nil
	}
	old, next := before.queuesOn(name), after.queuesOn(name)
	planned := map[string]catalog.Entry{} // the queues that no leader has yet
	for group, now := range next {
		key := queuewire.Queue{Topic: name, Group: group}
		had, existed := old[group]
		if !existed || !catalog.LookUp(c.Queues.Image(), key).Works() {
			planned[group] = catalog.LookUp(after.Image, key)
		}
		s := subject{was, group, map[int32]question{}}
		for i := range int32(len(was.Partitions)) {
			change := &sharehub.Change{Before: partOf(had.RemovalRules, i, was), After: partOf(now.RemovalRules, i, is)}
			q := question{Queue: change, Firsts: firstsFor(was)}
			differs := change.Before != change.After
			if e, isNew := planned[group]; isNew {
				start, known := e.Begins(i)
				change.Before = share.RemovalRules{LimitAtTake: now.LimitAtTake} // no job has had a delivery
				change.Rewind = &start
				change.Anew = true
				differs = differs && known && q.causes() != nil
			} else if now.MaxRunning > 0 && (had.MaxRunning == 0 || now.MaxRunning < had.MaxRunning) {
				change.MaxRunning = now.MaxRunning
				differs = true
			}
			if differs {
				s.questions[i] = q
			}
		}
		all = append(all, s)
	}
	s := subject{topic: was, questions: map[int32]question{}}
	for i := range int32(len(was.Partitions)) {
		leader := c.Leader(was.ID, i)
		change := logChange{Before: before.logRules(leader, was, old), After: after.logRules(leader, is, next)}
		if change.causes() != nil {
			change.Starts = startsOf(planned, i)
			s.questions[i] = question{Log: &change}
		}
	}
	all = append(all, s)
	return slices.DeleteFunc(all, func(s subject) bool { return len(s.questions) == 0 })
}

// mostFirsts is how many ids of a queue are compared between its partitions.
const mostFirsts = 10_000

func firstsFor(t *cluster.Topic) int {
	if len(t.Partitions) == 1 {
		return 0
	}
	return max(1, mostFirsts/len(t.Partitions))
}

// partOf returns the rules for one partition. More partitions leave each a smaller part of the length.
func partOf(r share.RemovalRules, partition int32, t *cluster.Topic) share.RemovalRules {
	if r.Length.On {
		r.Length = r.Length.Part(int64(partition), int64(len(t.Partitions)))
	}
	return r
}

// startsOf returns where some queues begin in a partition.
func startsOf(queues map[string]catalog.Entry, partition int32) map[string]int64 {
	starts := map[string]int64{}
	for group, e := range queues {
		starts[group], _ = e.Begins(partition) // a queue that has not begun keeps all
	}
	return starts
}

// queuesOn returns the rules of a topic's queues, by group.
func (s *Settings) queuesOn(topic string) map[string]QueueRules {
	all := map[string]QueueRules{}
	for e := range catalog.From(s.Image, queuewire.Queue{Topic: topic}) {
		if e.Topic != topic {
			break
		}
		all[e.Group] = s.Queue(e.Key())
	}
	return all
}
