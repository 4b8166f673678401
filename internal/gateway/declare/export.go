package declare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// exporting is one export.
type exporting struct {
	*Service
	apply.FileAnswer
	caller     queueapi.Caller
	image      *cluster.Image
	ofAMQP     map[string]bool // topics
	deadTopics map[string]bool // also those that a policy covers
	replicas   int             // the usual number is left out, so that the file also fits a cluster of another size
}

func (s *Service) export(ctx context.Context, c queueapi.Caller) (none apply.FileAnswer, _ error) {
	if err := s.Queues.Allow(c, queueapi.Need{Op: queueapi.OpDescribeCluster}); err != nil {
		return none, err
	}
	if _, err := s.Queues.CatchUp(ctx); err != nil {
		return none, err
	}
	x := &exporting{Service: s, caller: c, image: s.Image(), ofAMQP: map[string]bool{}, deadTopics: map[string]bool{}}
	for e := range catalog.From(x.image, queueapi.Queue{}) {
		x.deadTopics[catalog.OwnDeadTopic(catalog.Layers(x.image, e.Key()).Own(e.Configs))] = true
	}
	x.replicas = int(s.UsualReplicas(x.image))
	if !x.seesAll() {
		return none, errors.New("a part would pass for the whole, so an export needs describe and describe-configs on all topics and groups")
	}
	l := s.AWS
	l.Caller = c
	var err error
	x.Notes, err = sns.Export(s.Queues, l, &x.File)
	if err = cmp.Or(err, x.amqp(ctx), x.schedules()); err != nil {
		return none, err
	}
	for t := range x.image.TopicsFrom("") {
		if !t.Internal {
			x.topic(ctx, t)
		}
	}
	return x.FileAnswer, nil
}

func (x *exporting) seesAll() bool {
	for t := range x.image.TopicsFrom("") {
		if !t.Internal && !x.Queues.May(x.caller, queueapi.Need{Op: queue.OpDescribeTopicConfigs, Queue: queueapi.Queue{Topic: t.Name}}) {
			return false
		}
	}
	for e := range catalog.From(x.image, queueapi.Queue{}) {
		if !x.Queues.May(x.caller, queueapi.Need{Op: queue.OpDescribeConfigs, Queue: e.Key()}) {
			return false
		}
	}
	return true
}

func (x *exporting) amqp(ctx context.Context) error {
	all, err := apply.Definitions(ctx, x.Management(x.caller))
	if err != nil {
		return err
	}
	for _, e := range all.Entries {
		switch t := e.Thing.(type) {
		case *declared.VirtualHost:
			if t.Name == "/" && t.QueueType == "" {
				continue
			}
		case *declared.AMQPQueue:
			topic := x.AMQP.OwnTopic(amqp.Name{VirtualHost: e.VirtualHost, Name: e.Name})
			if topic == "" {
				continue
			}
			x.ofAMQP[topic] = true
		}
		x.File.Add(e.Thing)
	}
	for _, q := range x.AMQP.Queues(x.caller, "") {
		if q.IsStream() && q.Foreign {
			x.Notes = append(x.Notes, fmt.Sprintf("stream %s is exported only as a topic; to publish to it over AMQP, add it to amqp_queues", q.Name))
		}
	}
	return nil
}

// topic adds the queues of a topic, and the topic itself unless they would create it as it is.
func (x *exporting) topic(ctx context.Context, t *cluster.Topic) {
	out := &declared.Topic{Name: t.Name, Partitions: int32(len(t.Partitions)), Configs: maps.Clone(t.Configs)}
	if n := len(t.Partitions[0].Wanted()); n != x.replicas {
		out.Replicas = int16(n)
	}
	isDead := x.deadTopics[t.Name]
	implied := x.ofAMQP[t.Name] || isDead && len(t.Configs) == 1
	for stored := range x.image.QueuesOfTopic(t.Name) {
		e := catalog.Of(x.image, stored)
		switch ofSQS := sqs.Export(ctx, x.Queues, x.AWS, e); {
		case ofSQS != nil:
			implied = implied || e.HasOwnTopic()
			x.File.Add(ofSQS)
			x.additions(e)
		case x.ofAMQP[t.Name] && e.Group == t.Name:
			x.additionsToAMQP(e)
		case e.HasOwnTopic() && (e.VirtualHost != "" || x.AMQP.OwnTopic(amqp.Name{VirtualHost: "/", Name: e.FullName().Name}) != ""):
			implied = true // it belongs to a subscription, an exchange or a connection
		case isDead && e.Group == t.Name && maps.Equal(e.Configs, setting.ForNew(setting.KeepsJobs)):
		case e.OnlyJoined(): // declaring it would change it
			x.Notes = append(x.Notes, fmt.Sprintf("%s is left out, because it is a share group that has only joined", e.Key()))
		default:
			q := x.queue(e)
			if len(t.Configs) == 0 {
				q.Partitions, q.Replicas, implied = out.Partitions, out.Replicas, true
			}
			x.File.Add(q)
		}
	}
	if !implied {
		x.File.Add(out)
	} else if strings.EqualFold(t.Configs["remote.storage.enable"], "true") {
		x.Notes = append(x.Notes, fmt.Sprintf("the tiered storage of topic %s is left out, because its protocol cannot declare that; set it with: fanfold topic alter", t.Name))
	}
}

func (x *exporting) queue(e queueapi.Entry) *declared.Queue {
	q := x.withConfigs(e, func(s setting.Setting) bool {
		isTarget := s.Config == setting.DeadLetters || s.Config == setting.DeadLettersTo
		return !isTarget && s.Config != setting.Paused && e.Configs[s.Config] != s.New
	})
	setDeadLetters(q, e)
	return q
}

func setDeadLetters(q *declared.Queue, e queueapi.Entry) {
	if target := e.DeadLetterTarget(); target != "" && e.Configs[setting.DeadLettersTo] == setting.ToQueue {
		q.DeadLetterQueue = target
	} else {
		q.DeadLetterTopic = &target
	}
}

// additionsToAMQP adds an entry for what a queue of AMQP has of its own beyond its arguments. What policies give to it is not its own.
func (x *exporting) additionsToAMQP(e queueapi.Entry) {
	entry := *e.Queue
	entry.Configs = catalog.Layers(x.image, e.Key()).Own(e.Configs)
	e.Queue = &entry
	arguments := x.AMQP.DeclaredConfigs(e)
	differs := func(name string) bool {
		value, set := e.Configs[name]
		return set && value != arguments[name]
	}
	q := x.withConfigs(e, func(s setting.Setting) bool {
		return s.Field != "" && differs(s.Config) || s.Kind == setting.Length && (differs(setting.MaxJobs) || differs(setting.MaxBytes))
	})
	// Unless the entry names the dead letters, a delivery limit would add dlq.NAME.
	if e.Configs[setting.DeadLettersTo] != setting.ToRouter && (differs(setting.DeadLetters) || differs(setting.Deliveries)) {
		setDeadLetters(q, e)
	}
	if q.Push != "" || q.Settings != (declared.Settings{}) || len(q.Configs) > 0 || q.DeadLetterTopic != nil || q.DeadLetterQueue != "" {
		x.File.Add(q)
	}
}

// additions adds an entry for the limits and the push of a queue of SQS, which its protocol cannot say.
func (x *exporting) additions(e queueapi.Entry) {
	q := x.withConfigs(e, func(s setting.Setting) bool { return s.Is(setting.WholeGroup) && s.Field != "" })
	if q.Push != "" || q.Settings != (declared.Settings{}) {
		x.File.Add(q)
	}
}

// withConfigs returns a queue with its push, and with the configs that pass a test.
func (x *exporting) withConfigs(e queueapi.Entry, passes func(setting.Setting) bool) *declared.Queue {
	q := &declared.Queue{Name: e.Topic}
	if e.Group != e.Topic {
		q.Group = e.Group
	}
	configs := maps.Clone(e.Configs)
	maps.DeleteFunc(configs, func(name, _ string) bool { return !passes(setting.Of(name)) })
	q.SetConfigs(configs)
	switch push := x.Queues.Definitions().PushTarget(e.Key()); {
	case push.URL != declared.PublicURL(push.URL):
		x.Notes = append(x.Notes, fmt.Sprintf("the push of %s is left out, because its URL may have a secret", e.Key()))
	case push.URL != "":
		q.Push, q.PushTimeout = push.URL, declared.DurationText(push.TimeoutMillis)
	}
	return q
}
