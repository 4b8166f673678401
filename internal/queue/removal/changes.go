package removal

import (
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Settings is an image of the metadata, with the rules that follow from it.
type Settings struct {
	Image  *cluster.Image
	Broker configs.BrokerConfig
	// Queue returns the rules of a queue, and whether retention keeps its unfinished jobs.
	Queue func(queuewire.Queue) (rules share.RemovalRules, keeps bool)

	last *knownTopic // most topics have the configs of the one before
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
func touchedTopics(before, after Settings) []string {
	names := map[string]bool{}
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
	for was := range after.Image.QueuesChangedSince(before.Image) {
		if was != nil {
			names[was.Topic] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// subjectsOn returns the queues of a topic whose rules differ, and the topic itself if it may keep less.
func subjectsOn(name string, before, after *Settings) (all []subject) {
	was, is := before.Image.Topic(name), after.Image.Topic(name)
	if was == nil || is == nil || was.ID != is.ID || was.Internal {
		return nil
	}
	old, next := before.queuesOn(name), after.queuesOn(name)
	for group, now := range next {
		had, existed := old[group]
		if !existed {
			continue
		}
		s := subject{was, group, map[int32]question{}}
		for i := range int32(len(was.Partitions)) {
			if c := (sharehub.Change{Before: partOf(had.rules, i, was), After: partOf(now.rules, i, is)}); c.Before != c.After {
				s.questions[i] = question{Queue: &c, Firsts: firstsFor(was)}
			}
		}
		all = append(all, s)
	}
	if c := (logChange{before.logRules(was, old), after.logRules(is, next)}); c.causes() != nil {
		s := subject{topic: was, questions: map[int32]question{}}
		for i := range int32(len(was.Partitions)) {
			s.questions[i] = question{Log: &c}
		}
		all = append(all, s)
	}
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

type queueRules struct {
	rules share.RemovalRules
	keeps bool
}

// queuesOn returns the rules of a topic's queues, by group.
func (s *Settings) queuesOn(topic string) map[string]queueRules {
	all := map[string]queueRules{}
	for e := range catalog.From(s.Image, queuewire.Queue{Topic: topic}) {
		if e.Topic != topic {
			break
		}
		rules, keeps := s.Queue(e.Key())
		all[e.Group] = queueRules{rules, keeps}
	}
	return all
}
