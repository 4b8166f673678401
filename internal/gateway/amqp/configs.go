package amqp

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

const (
	// maxBodyBytes is the largest message.
	maxBodyBytes = 16 << 20
	// instantTTL stands for a time to live of 0: a stored message needs some time to reach a free consumer.
	instantTTL = 250 * time.Millisecond

	configDeadLetters = "errors.deadletterqueue.topic.name"
	configDeliveries  = "share.delivery.count.limit"
	configPriorities  = "fanfold.delivery.priorities"
)

// topicConfigs are those of a topic that is made for a queue. Finished messages leave the disk with their segment.
var topicConfigs = map[string]string{
	"fanfold.delete.finished": "true", "cleanup.policy": "delete",
	"segment.bytes": strconv.Itoa(64 << 20), "segment.ms": "600000",
	"max.message.bytes": strconv.Itoa(maxBodyBytes + 2<<20), // with room for the headers
}

// newQueueConfigs make a new queue behave as one of RabbitMQ does without arguments.
var newQueueConfigs = map[string]string{
	"fanfold.delivery.paced": "false", "fanfold.retry.backoff.ms": "0", configDeliveries: "-1",
	"fanfold.delivery.delays": "true", queuewire.ConfigTTLHeaders: "true",
	"share.partition.max.record.locks": "120000", // prefetch is the limit

	configDeadLetters: "", configPriorities: "false", queuewire.ConfigTTL: "0",
	queuewire.ConfigMaxJobs: "-1", queuewire.ConfigMaxBytes: "-1",
}

// configsOf returns the configs of the group that a queue's arguments stand for.
func configsOf(q *Queue) map[string]string {
	r, configs := q.Rules, map[string]string{}
	number := func(name string, n int64) { configs[name] = strconv.FormatInt(n, 10) }
	if r.TTL >= 0 {
		number(queuewire.ConfigTTL, cmp.Or(r.TTL, instantTTL).Milliseconds())
	}
	if r.MaxLength >= 0 {
		number(queuewire.ConfigMaxJobs, r.MaxLength)
	}
	if r.MaxBytes >= 0 {
		number(queuewire.ConfigMaxBytes, r.MaxBytes)
	}
	if r.MaxLength >= 0 || r.MaxBytes >= 0 {
		configs[queuewire.ConfigOverflow] = map[bool]string{false: "refuse", true: "drop-oldest"}[r.Overflow == route.DropHead]
	}
	if r.DeliveryLimit >= 0 {
		number(configDeliveries, r.DeliveryLimit+1)
	}
	if r.MaxPriority > 0 {
		configs[configPriorities] = "true"
	}
	if r.DeadExchange != nil {
		configs[configDeadLetters], configs[queuewire.ConfigDeadLettersTo] = deadLetterNeed(q).Topic, "router"
	}
	return configs
}

// deadLetterNeed returns the right to name a queue's dead-letter exchange. With the default exchange and
// a key, that is the right to publish to one queue.
func deadLetterNeed(q *Queue) front.Need {
	name := *q.Rules.DeadExchange
	if name == "" && q.Rules.DeadKey != nil {
		name = *q.Rules.DeadKey
	}
	return need(front.OpPublish, q.VirtualHost, name)
}

// withConfigs adds configs to a spec. Later ones win.
func withConfigs(spec front.Spec, all ...map[string]string) front.Spec {
	configs := map[string]string{}
	for _, some := range all {
		maps.Copy(configs, some)
	}
	spec.Configs = slices.Clip(spec.Configs)
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		spec.Configs = append(spec.Configs, front.Setting{Name: name, Value: configs[name]})
	}
	return spec
}
