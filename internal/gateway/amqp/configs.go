package amqp

import (
	"cmp"
	"maps"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	maxBatchConfig = "max.message.bytes"
	// headersRoom is what a topic allows beyond the largest body.
	headersRoom = 2 << 20
	// usualBatchLimit fits the default of amqp.message.max.bytes.
	usualBatchLimit = 16<<20 + headersRoom
	// instantTTL stands for a time to live of 0: a stored message needs some time to reach a free consumer.
	instantTTL = 250 * time.Millisecond
)

// topicConfigs are those of a topic that is made for a queue. Finished messages leave the disk with their segment.
var topicConfigs = map[string]string{
	setting.DeleteFinished: "true", "cleanup.policy": "delete",
	"segment.bytes": strconv.Itoa(64 << 20), "segment.ms": "600000",
}

// batchLimit returns the value of maxBatchConfig for the topics of queues.
func (g *Gateway) batchLimit() int {
	return max(int(g.limits.MessageBytes)+headersRoom, usualBatchLimit)
}

// newQueueConfigs make a new queue behave as one of RabbitMQ does without arguments.
var newQueueConfigs = map[string]string{
	setting.Paced: "false", setting.Backoff: "0", setting.Deliveries: "-1",
	setting.Delays: "true", setting.TTLHeaders: "true",
	setting.MaxLocks: setting.NewMaxLocks, // prefetch is the limit

	setting.DeadLetters: "", setting.Priorities: "false", setting.TTL: "0",
	setting.MaxJobs: "-1", setting.MaxBytes: "-1",
}

// configsOf returns the configs of the group that a queue's arguments stand for.
func configsOf(q *Queue) map[string]string {
	r, configs := q.Rules, map[string]string{}
	number := func(name string, n int64) { configs[name] = strconv.FormatInt(n, 10) }
	if r.TTL >= 0 {
		number(setting.TTL, cmp.Or(r.TTL, instantTTL).Milliseconds())
	}
	if r.MaxLength >= 0 {
		number(setting.MaxJobs, r.MaxLength)
	}
	if r.MaxBytes >= 0 {
		number(setting.MaxBytes, r.MaxBytes)
	}
	if r.MaxLength >= 0 || r.MaxBytes >= 0 {
		configs[setting.Overflow] = map[bool]string{false: "refuse", true: "drop-oldest"}[r.Overflow == route.DropHead]
	}
	if r.DeliveryLimit >= 0 {
		number(setting.Deliveries, r.DeliveryLimit+1)
	}
	if r.MaxPriority > 0 {
		configs[setting.Priorities] = "true"
	}
	if r.DeadExchange != nil {
		configs[setting.DeadLetters], configs[setting.DeadLettersTo] = deadLetterNeed(q).Topic, setting.ToRouter
	}
	return configs
}

// isClassic reports whether a queue was made by a declaration, and is no quorum queue. In such a queue,
// RabbitMQ puts a requeued message back in its place.
func (g *Gateway) isClassic(at queueapi.Queue) bool {
	v := g.current()
	e := v.defs.Queue(at)
	if !e.Works() {
		return false
	}
	if q := v.Queue(inAMQP(e.FullName())); q != nil && q.Topic == e.Topic {
		return !q.Foreign && !q.Rules.Quorum
	}
	return madeByAMQP(e) && e.Configs[setting.LimitAt] != "take" // SQS gives its queues a name too
}

// deadLetterNeed returns the right to name a queue's dead-letter exchange. With the default exchange and
// a key, that is the right to publish to one queue.
func deadLetterNeed(q *Queue) queueapi.Need {
	name := *q.Rules.DeadExchange
	if name == "" && q.Rules.DeadKey != nil {
		name = *q.Rules.DeadKey
	}
	return need(queueapi.OpPublish, q.VirtualHost, name)
}

// allConfigsOf returns the configs of a queue that a declaration has made.
func allConfigsOf(q *Queue) map[string]string {
	configs := maps.Clone(newQueueConfigs)
	maps.Copy(configs, configsOf(q))
	if q.Rules.Quorum {
		configs[setting.Priorities] = "true"
	}
	return configs
}

// newSpec returns the queue of Fanfold that a declaration creates.
func (g *Gateway) newSpec(q *Queue, at queueapi.Queue) queuewire.Spec {
	ofTopic := maps.Clone(topicConfigs)
	ofTopic[maxBatchConfig] = strconv.Itoa(g.batchLimit())
	return queuewire.Spec{Queue: at, Mode: queuewire.OnlyCreate, Configs: allConfigsOf(q), Partitions: 1, TopicConfigs: ofTopic}
}

// contradiction returns the first argument of a declaration that the configs of a queue do not fulfil, or "".
func contradiction(q *Queue, has *configs.ShareGroupConfig) string {
	r := q.Rules
	namesOverflow := q.Arguments["x-overflow"] != nil || q.Policy["x-overflow"] != nil
	switch {
	case r.TTL >= 0 && cmp.Or(r.TTL, instantTTL).Milliseconds() != has.TTLMillis:
		return "x-message-ttl"
	case r.DeadExchange != nil && (deadLetterNeed(q).Topic != has.DeadLetterTopic || r.TTL >= 0 && has.DropExpired):
		return "x-dead-letter-exchange"
	case r.MaxLength >= 0 && r.MaxLength != has.MaxJobs:
		return "x-max-length"
	case r.MaxBytes >= 0 && r.MaxBytes != has.MaxBytes:
		return "x-max-length-bytes"
	case r.MaxPriority > 0 && !has.Priorities:
		return "x-max-priority"
	case namesOverflow && max(has.MaxJobs, has.MaxBytes) >= 0 && (r.Overflow == route.DropHead) != has.DropOldest:
		return "x-overflow"
	case r.DeliveryLimit >= 0 && r.DeliveryLimit+1 != int64(has.DeliveryCountLimit):
		return "x-delivery-limit"
	}
	return ""
}

// onlyOfAMQP returns the first argument that a queue of another protocol cannot have, or "".
func onlyOfAMQP(r *route.Rules, has *configs.ShareGroupConfig) string {
	routed := has.DeadLettersTo == setting.ToRouter
	switch {
	case r.Expires > 0:
		return "x-expires"
	case r.DeadExchange != nil && *r.DeadExchange != "" && !routed:
		return "x-dead-letter-exchange"
	case r.DeadKey != nil && routed:
		return "x-dead-letter-routing-key"
	case r.Overflow == route.RejectPublishDLX:
		return "x-overflow"
	case r.SingleActive:
		return "x-single-active-consumer"
	}
	return ""
}
