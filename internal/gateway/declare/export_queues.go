package declare

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// A queue of AMQP or SQS is an entry of its protocol. What it has beyond that is a second entry, in queues.

// gatewayConfigs are those with which the entry of a gateway creates a queue and its topic. nil: it does not create that.
type gatewayConfigs struct{ queue, topic declared.Texts }

// own returns the configs that a queue would have without policies.
func (x *exporting) own(e queueapi.Entry) declared.Texts {
	return catalog.Layers(x.image, e.Key()).Own(e.Configs)
}

// exports reports whether the file has a queue. To declare a group that has only joined would change it.
func (x *exporting) exports(e queueapi.Entry) bool {
	return e.Works() && !x.leftOut[e.Topic] && !e.OnlyJoined()
}

func (x *exporting) hasQueue(topic string) bool {
	for q := range x.image.QueuesOfTopic(topic) {
		if x.exports(catalog.Of(x.image, q)) {
			return true
		}
	}
	return false
}

func namedQueue(e queueapi.Entry) *declared.Queue {
	if e.Group == e.Topic {
		return &declared.Queue{Name: e.Topic}
	}
	return &declared.Queue{Name: e.Topic, Group: e.Group}
}

// byGateway returns what a gateway's entry makes of a topic and of the queue with its name, which may be zero.
func (x *exporting) byGateway(ctx context.Context, t *cluster.Topic, e queueapi.Entry) (made gatewayConfigs) {
	q := x.ofAMQP[t.Name]
	if x.exports(e) {
		made = x.sqs(ctx, e, q == nil || q.IsStream())
	}
	if q != nil && !q.IsStream() {
		made.queue = x.AMQP.DeclaredConfigs(e)
	}
	if q != nil && (q.IsStream() && !q.Foreign || e.HasOwnTopic()) {
		made.topic = x.AMQP.DeclaredTopicConfigs(q)
	}
	return made
}

// sqs adds the entry of SQS for a queue, if it needs one. Unless that creates the queue, its only config is the
// visibility, which nothing else can set to 0.
func (x *exporting) sqs(ctx context.Context, e queueapi.Entry, creates bool) (made gatewayConfigs) {
	own := x.own(e)
	out, spec, err := sqs.Export(ctx, x.Queues, x.AWS, e, func(set map[string]string) bool {
		for name, value := range set {
			if x.value(configs.Group, own, name) != value {
				return false
			}
		}
		if !creates {
			return set[setting.Visibility] != ""
		}
		return set[setting.DeadLetters] == "" || x.refusedTarget(own) == "" && !x.leadsBack(e.Topic)
	})
	if err != nil {
		x.comment(out, "is left out, because SQS cannot create that name; its attributes: %v; its tags: %v", out.Attributes, out.Tags)
	}
	if out == nil || err != nil || !x.add(out) {
		return made
	}
	made.queue = spec.Configs
	if e.HasOwnTopic() {
		made.topic = spec.TopicConfigs
	}
	return made
}

// leadsBack reports whether the dead letters of a topic's queues can come back to it. Only entries in queues can make such a loop.
func (x *exporting) leadsBack(topic string) bool {
	seen := map[string]bool{}
	var follow func(string)
	follow = func(from string) {
		for q := range x.image.QueuesOfTopic(from) {
			if target := q.DeadLetterTarget(); !seen[target] {
				seen[target] = true
				follow(target)
			}
		}
	}
	follow(topic)
	return seen[topic]
}

// isUsualDeadQueue reports whether a queue is as it was created with a dead-letter topic. Earlier releases
// created such a queue without a lock limit of its own.
func (x *exporting) isUsualDeadQueue(e queueapi.Entry) bool {
	if !e.Works() || e.Group != e.Topic || x.deadSources[e.Topic] == nil || x.Queues.Definitions().PushTarget(e.Key()).URL != "" {
		return false
	}
	return maps.Equal(e.Configs, x.Queues.NewDeadConfigs()) || maps.Equal(e.Configs, setting.ForNew(setting.KeepsJobs))
}

// addQueue adds an entry to queues, unless another entry creates the queue as it is.
func (x *exporting) addQueue(e queueapi.Entry, ofGateway declared.Texts, shape *declared.Topic) {
	q := x.queue(e, ofGateway)
	q.Partitions = shape.Partitions
	q.Replicas = shape.Replicas
	if x.isUsualDeadQueue(e) || reflect.DeepEqual(q, namedQueue(e)) && ofGateway != nil {
		x.imply(q)
	} else {
		x.add(q)
	}
}

// queue returns the entry that gives a queue its own configs and its push.
func (x *exporting) queue(e queueapi.Entry, ofGateway declared.Texts) *declared.Queue {
	q := namedQueue(e)
	own := x.own(e)
	made := x.Queues.NewConfigs()
	maps.Copy(made, ofGateway)
	set := x.differences(configs.Group, own, made)
	if x.deadSources[e.Topic] != nil { // the entry of its source may create it first
		maps.Copy(set, x.differences(configs.Group, own, x.Queues.NewDeadConfigs()))
	}
	x.keepPolicies(q, e.Key(), set)
	if ofGateway != nil {
		delete(set, setting.Name)
	}
	if setting.Of(setting.Paused).On(own) {
		x.Comments = append(x.Comments, declared.IsPaused.On(q))
	}
	delete(set, setting.Paused)
	if set[setting.MaxJobs] != "" { // its field sets both
		set[setting.MaxBytes] = x.value(configs.Group, own, setting.MaxBytes)
	}
	x.backoff(q, own, set)
	x.deadLetters(q, own, set, ofGateway != nil)
	if len(set) > 0 {
		q.SetConfigs(set)
	}
	switch push := x.Queues.Definitions().PushTarget(e.Key()); {
	case push.URL != declared.PublicURL(push.URL):
		x.Comments = append(x.Comments, declared.HasSecretPush.On(q))
	case x.staysStopped(queueapi.PushKey(e.Key())):
		x.comment(q, "has a push that is left out, because its owner is deleted or lacks a permission")
	case push.URL != "":
		q.Push = push.URL
		q.PushTimeout = declared.DurationText(push.TimeoutMillis)
		x.comment(q, "signs its pushes with a secret that is left out; add push_secret_file, or a new cluster makes another one")
	}
	return q
}

// backoff cuts a first backoff that is above the longest one. Kafka's requests can set that, but a file cannot.
func (x *exporting) backoff(q *declared.Queue, own, set declared.Texts) {
	has := func(name string) string { return x.value(configs.Group, own, name) }
	change := setting.Change{Asked: declared.Texts{setting.MaxBackoff: has(setting.MaxBackoff)}, Has: has}
	if _, err := change.FitBackoff(); err != nil {
		x.comment(q, "gets the backoff that is in effect, because %v", err)
		set[setting.Backoff] = has(setting.MaxBackoff)
	}
}

// deadLetters moves the target of the dead letters from set to the fields of q, as far as these can say it.
func (x *exporting) deadLetters(q *declared.Queue, own, set declared.Texts, ofGateway bool) {
	target := strings.TrimSpace(own[setting.DeadLetters])
	kind := cmp.Or(own[setting.DeadLettersTo], setting.ToTopic)
	_, differs := set[setting.DeadLetters]
	differs = differs || set[setting.DeadLettersTo] != ""
	getsDefault := !ofGateway || set[setting.Deliveries] != "" && kind == setting.ToTopic // dlq.NAME, unless the entry names a target
	delete(set, setting.DeadLetters)
	delete(set, setting.DeadLettersTo)
	switch why := x.refusedTarget(own); {
	case why != "" && ofGateway: // a limit without a target would drop jobs
		delete(set, setting.Deliveries)
		x.comment(q, "is without its dead letters and delivery limit, because %s", why)
	case why != "":
		x.comment(q, "gets the usual dead-letter topic in a new cluster, because %s", why)
	case !differs && !getsDefault:
	case kind == setting.ToTopic:
		q.DeadLetterTopic = &target
	case kind == setting.ToQueue && target != "":
		q.DeadLetterQueue = target
	default:
		set[setting.DeadLetters] = target
		set[setting.DeadLettersTo] = kind
	}
}

// refusedTarget returns why a new cluster would refuse the target of dead letters in these configs, or "".
func (x *exporting) refusedTarget(own declared.Texts) string {
	target := strings.TrimSpace(own[setting.DeadLetters])
	switch {
	case target == "":
	case own[setting.DeadLettersTo] == setting.ToQueue && !x.hasQueue(target):
		return "the file has no queue " + target
	case catalog.OwnDeadTopic(own) != "" && !strings.HasPrefix(target, x.value(configs.Broker, nil, declared.DeadPrefix)):
		return target + " does not begin with the cluster's prefix for dead letters"
	}
	return ""
}
