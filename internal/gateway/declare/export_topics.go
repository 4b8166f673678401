package declare

import (
	"context"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// hideTopics leaves out the topics that the broker makes for itself, and those of which the caller may not see everything.
func (x *exporting) hideTopics() {
	require := func(op queueapi.Operation, q queueapi.Queue) {
		if !x.Queues.May(x.caller, queueapi.Need{Op: op, Queue: q}) {
			x.hide("topics", "describe and describe-configs on all topics and groups")
			x.leftOut[q.Topic] = true
		}
	}
	for t := range x.image.Topics() {
		// A results topic follows from its queue's setting.
		if t.Internal || setting.IsResultsTopic(t.Name, t.Configs) && !x.hasQueue(t.Name) {
			x.leftOut[t.Name] = true
			continue
		}
		require(queueapi.OpDescribe, queueapi.Queue{Topic: t.Name})
		require(queue.OpDescribeTopicConfigs, queueapi.Queue{Topic: t.Name})
	}
	for e := range catalog.From(x.image, queueapi.Queue{}) {
		require(queueapi.OpCount, e.Key())
		require(queue.OpDescribeConfigs, e.Key())
		if queueapi.IsDelayQueue(e) || sns.OwnsQueue(e) {
			x.leftOut[e.Topic] = true
		}
	}
}

// topics adds all topics with their queues.
func (x *exporting) topics(ctx context.Context) error {
	for e := range catalog.From(x.image, queueapi.Queue{}) {
		switch own := x.own(e); {
		case x.leftOut[e.Topic]:
		case !e.Works():
			x.comment(namedQueue(e), "is left out, because its topic is deleted")
		case !x.exports(e):
			x.comment(namedQueue(e), "is left out, because it is a share group that has only joined")
		case x.refusedTarget(own) == "":
			dead := catalog.OwnDeadTopic(own)
			x.deadSources[dead] = append(x.deadSources[dead], e.Log)
			if dead != "" && !x.leftOut[dead] && !catalog.TakesDeadLetters(x.image.Topic(dead)) {
				x.comment(namedQueue(e), "has a dead-letter topic that is deleted or takes no dead letters; applying this file fixes that")
			}
		}
	}
	for t := range x.image.Topics() {
		if !x.leftOut[t.Name] && ctx.Err() == nil {
			x.topic(ctx, t)
		}
	}
	for _, e := range x.File.Entries() { // the targets of dead letters
		for _, ref := range e.Needs {
			x.provide(ref)
		}
	}
	return ctx.Err()
}

// topic adds the queues of a topic, and the topic itself unless they would create it as it is.
func (x *exporting) topic(ctx context.Context, t *cluster.Topic) {
	out := &declared.Topic{Name: t.Name, Partitions: int32(len(t.Partitions)), Replicas: x.unusualReplicas(t)}
	out.Configs = catalog.Layers(x.image, queueapi.Queue{Topic: t.Name}).Own(t.Configs)
	if x.deadSources[t.Name] != nil { // the entry of its source sets that too
		out.Configs[setting.TakesDeadLetters] = "true"
	}
	main := catalog.LookUp(x.image, queueapi.Queue{Topic: t.Name, Group: t.Name})
	made := x.byGateway(ctx, t, main)
	if q := x.ofAMQP[t.Name]; q.IsStream() {
		out.MadeByQueue = new(!q.Foreign)
	}
	var shape declared.Topic // what its queues say about it
	switch {
	case made.topic != nil:
		x.topicOfGateway(out, made.topic)
		if out.Partitions > 1 {
			shape.Partitions = out.Partitions
		}
	case made.queue == nil && x.isUsualDeadTopic(t, main):
		x.imply(out, x.queue(main, nil))
		return
	case len(t.Configs) == 0 && made.queue == nil && out.MadeByQueue == nil && x.hasQueue(t.Name) && x.deadSources[t.Name] == nil:
		shape = *out
	default:
		x.add(out)
	}
	for stored := range x.image.QueuesOfTopic(t.Name) {
		switch e := catalog.Of(x.image, stored); {
		case !x.exports(e):
		case e.Group == t.Name:
			x.addQueue(e, made.queue, &shape)
		default:
			x.sqs(ctx, e, false)
			x.addQueue(e, nil, &shape)
		}
	}
}

func (x *exporting) unusualReplicas(t *cluster.Topic) int16 {
	if n := len(t.Partitions[0].Wanted()); n != x.replicas {
		return int16(n)
	}
	return 0
}

// topicOfGateway adds what a topic has beyond the configs with which its queue or stream creates it.
func (x *exporting) topicOfGateway(out *declared.Topic, made declared.Texts) {
	if out.Replicas > 0 {
		x.comment(out, "has a replication factor of %d, but its queue creates it with the usual one", out.Replicas)
	}
	out.Replicas = 0
	out.MadeByQueue = new(true)
	out.Configs = x.differences(configs.Topic, out.Configs, made)
	x.keepPolicies(out, queueapi.Queue{Topic: out.Name}, out.Configs)
	if len(out.Configs) > 0 || out.Partitions > 1 && x.ofAMQP[out.Name].IsStream() {
		x.add(out)
	} else {
		x.imply(out)
	}
}

// isUsualDeadTopic reports whether each queue that names a topic for its dead letters would create it as it is.
func (x *exporting) isUsualDeadTopic(t *cluster.Topic, main queueapi.Entry) bool {
	differs := func(source *cluster.Topic) bool {
		return len(source.Partitions) != len(t.Partitions) || x.unusualReplicas(source) != 0 || x.unusualReplicas(t) != 0
	}
	return x.isUsualDeadQueue(main) && !slices.ContainsFunc(x.deadSources[t.Name], differs) &&
		len(t.Configs) == 1 && catalog.TakesDeadLetters(t) && len(slices.Collect(x.image.QueuesOfTopic(t.Name))) == 1
}

// differences returns the configs to set, so that a thing that was made with some configs has its own ones. It knows no
// config by name, so a new one is exported too.
func (x *exporting) differences(kind configs.Kind, own, made declared.Texts) declared.Texts {
	set := declared.Texts{}
	maps.Copy(set, own)
	for name, initial := range made {
		set[name] = x.value(kind, own, name)
		if set[name] == initial {
			delete(set, name)
		}
	}
	return set
}

// keepPolicies takes the defaults out of set that a policy replaces. As own values they could count against it, and
// so remove what the policy keeps.
func (x *exporting) keepPolicies(on declared.Thing, of queueapi.Queue, set declared.Texts) {
	layers := catalog.Layers(x.image, of)
	inEffect, _ := layers.Over(set)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if own, covered := layers.Covered[name]; covered && own == nil && inEffect[name] != layers.Policy[name] {
			x.comment(on, "would have the default %s=%s without its policy, which a file cannot say", name, set[name])
			delete(set, name)
		}
	}
	for _, name := range layers.Waived {
		x.comment(on, "keeps its %s against a policy since an upgrade; in a new cluster the policy counts", name)
	}
}

// value returns the value of a config for a thing with these of its own.
func (s *Service) value(kind configs.Kind, own declared.Texts, name string) string {
	if value, set := own[name]; set {
		return value
	}
	return s.Configs().Governing(configs.Lookup(kind, name)).Value
}

// covered answers with a topic's own values of the configs that a policy has replaced.
func (s *Service) covered(c queueapi.Caller, topic string) (a apply.FileAnswer, _ error) {
	of := queueapi.Queue{Topic: topic}
	if err := s.Queues.Allow(c, queueapi.Need{Op: queue.OpDescribeTopicConfigs, Queue: of}); err != nil {
		return a, err
	}
	layers := catalog.Layers(s.Image(), of)
	a.Covered = declared.Texts{}
	for name := range layers.Covered {
		a.Covered[name] = s.value(configs.Topic, layers.Own(nil), name)
	}
	return a, nil
}

// groups adds the configs of the groups that have no queue in the file.
func (x *exporting) groups() {
	for _, name := range x.image.GroupsWithConfigs() {
		isQueue := func(q *cluster.Queue) bool { return !catalog.Of(x.image, q).OnlyJoined() }
		out := &declared.Group{NamedConfigs: declared.NamedConfigs{Name: name, Configs: maps.Clone(x.image.AgreedConfigs(name))}}
		maps.DeleteFunc(out.Configs, func(_, value string) bool { return value == setting.ResetDeleted })
		if len(out.Configs) == 0 || slices.ContainsFunc(slices.Collect(x.image.QueuesOfGroup(name)), isQueue) {
			continue
		}
		if !x.Queues.May(x.caller, queueapi.Need{Op: queue.OpDescribeConfigs, Queue: queueapi.Queue{Group: name}}) {
			x.hide("groups", "describe-configs on all groups")
		} else if why := x.refusedTarget(out.Configs); why != "" {
			x.comment(out, "is left out, because %s; its configs: %v", why, out.Configs)
		} else {
			x.addIfComplete(out)
		}
	}
}
