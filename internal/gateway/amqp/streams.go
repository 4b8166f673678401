package amqp

import (
	"cmp"
	"context"
	"maps"
	"math"
	"strconv"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// A stream is a topic with one partition, and no queue of Fanfold. It is Foreign if the topic was there first.
// Publishes reach it through an outbox. Each consumer reads it by itself (stream_reader.go).

// Sizes of a stream's segments: RabbitMQ's default, and the least that a topic allows.
const (
	streamSegmentBytes = 500_000_000
	leastSegmentBytes  = 1 << 20
)

// streamOn returns a stream with its topic, or nil without one. The Entry is not in the metadata, and has no id.
func streamOn(t *cluster.Topic, declared *Queue) *Queue {
	if t == nil {
		return nil
	}
	q := *declared
	q.Topic = t.Name
	q.Entry = queueapi.Entry{Queue: &cluster.Queue{QueueKey: cluster.QueueKey{Topic: t.Name, Group: t.Name}}, Log: t}
	return &q
}

// streamTopic returns the topic of a stream as it is now, or nil if the stream is deleted.
func streamTopic(defs queueapi.Definitions, q *Queue) *cluster.Topic {
	_, declared := defs.Get(q.DefinitionKey())
	if t := defs.Topic(q.Topic); t != nil && t.ID == q.Entry.Log.ID && (declared || q.Version == 0) {
		return t
	}
	return nil
}

// needOn returns the right for an operation on a queue. A stream has no group.
func needOn(op queueapi.Operation, q *Queue) queueapi.Need {
	switch {
	case !q.IsStream():
	case op == queueapi.OpTake:
		op = queueapi.OpRead
	case op == queueapi.OpCount, op == queueapi.OpDiscard:
		op = queueapi.OpDescribe
	}
	return queueapi.Need{Op: op, Queue: fanfoldQueue(q)}
}

func errNotOfStreams(what string, q *Queue) error {
	return errorf(NotImplemented, "%s not supported by stream %s", what, q)
}

func checkOnePartition(q *Queue, t *cluster.Topic) error {
	if len(t.Partitions) > 1 {
		return errorf(PreconditionFailed, "%s cannot be a stream: its topic has %d partitions, and a stream has one; use a Kafka client", q, len(t.Partitions))
	}
	return nil
}

// declareStream is one attempt of a declaration, if it or the queue that exists is a stream. invalid is why
// its arguments are wrong.
func (g *Gateway) declareStream(ctx context.Context, c queueapi.Caller, v *view, has, q *Queue, invalid error, dryRun bool) (created bool, _ error) {
	switch {
	case has.IsStream() && has.Foreign && q.IsStream():
		return false, cmp.Or(invalid, g.fitsTopic(q, has.Entry.Log))
	case has != nil:
		return false, cmp.Or(unmet(has.Equivalent(q)), invalid)
	}
	if invalid != nil {
		return false, invalid
	}
	q.Topic = v.defs.Free(queueapi.Name(q.ID())).Topic
	n := queueapi.NewStream{Topic: q.Topic, Existing: v.defs.Topic(q.Topic)}
	q.Foreign = n.Existing != nil
	err := g.queues.Allow(c, n.Need())
	if err == nil && q.Foreign {
		err = g.fitsTopic(q, n.Existing)
	}
	if err != nil || dryRun {
		return true, err
	}
	if err := g.checkHost(ctx, q.VirtualHost); err != nil {
		return false, err
	}
	ruled := v.Ruled(q)
	n.Configs, n.Definitions = g.streamConfigs(ruled), append(writing(v, ruled), v.firstLayers(ruled, "")...)
	return true, g.queues.CreateStream(ctx, c, n)
}

// streamConfigs returns the configs of a topic that is made for a stream.
func (g *Gateway) streamConfigs(q *Queue) map[string]string {
	configs := map[string]string{"cleanup.policy": "delete", maxBatchConfig: strconv.Itoa(g.batchLimit())}
	maps.Copy(configs, retentionConfigs(q.Rules.Stream))
	return configs
}

func retentionConfigs(r *route.Retention) map[string]string {
	segment := int64(streamSegmentBytes)
	if r.SegmentBytes >= 0 {
		segment = min(max(r.SegmentBytes, leastSegmentBytes), math.MaxInt32)
	}
	return map[string]string{
		"retention.ms":    strconv.FormatInt(r.MaxAgeMillis, 10),
		"retention.bytes": strconv.FormatInt(r.MaxBytes, 10),
		"segment.bytes":   strconv.FormatInt(segment, 10),
	}
}

// fitsTopic compares a declaration with a topic that was not made for it.
func (g *Gateway) fitsTopic(q *Queue, t *cluster.Topic) error {
	differs := func(argument, config string, has int64) error {
		return errorf(PreconditionFailed, "inequivalent arg '%s' for %s: its topic was not made over AMQP, and has %s=%d; "+
			"leave the argument out, or change the topic", argument, q, config, has)
	}
	millis, bytes := g.queues.RetentionOf(t)
	switch r := q.Rules.Stream; {
	case q.Arguments["x-max-age"] != nil && r.MaxAgeMillis != millis:
		return differs("x-max-age", "retention.ms", millis)
	case q.Arguments["x-max-length-bytes"] != nil && r.MaxBytes != bytes:
		return differs("x-max-length-bytes", "retention.bytes", bytes)
	}
	return checkOnePartition(q, t)
}

// countStream sets the counts of a stream. All its messages are ready.
func (g *Gateway) countStream(ctx context.Context, c queueapi.Caller, s *QueueState) {
	end, kept, err := g.queues.Locate(ctx, c, s.Entry.Log, queuewire.Position{Kind: queuewire.AtEnd})
	if err != nil && streamTopic(g.queues.Definitions(), &s.Queue) == nil {
		err = missing("queue", s.VirtualHost, s.Name)
	}
	s.Ready, s.Published, s.Err = kept, end, translate(err)
}

// removeStream deletes a stream, and returns how many messages it had.
func (g *Gateway) removeStream(ctx context.Context, c queueapi.Caller, q *Queue, ifEmpty bool) (messages int64, _ error) {
	counting, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	s := QueueState{Queue: *q}
	g.countStream(counting, c, &s)
	if ifEmpty && (s.Err != nil || s.Ready > 0) {
		return 0, cmp.Or(s.Err, errNotEmpty(q))
	}
	defer g.recheckStreams()
	return s.Ready, g.queues.DeleteStream(ctx, c, q.Entry.Log)
}

// queueToConsume is existingQueue for basic.consume. With x-stream-offset, a topic needs no declaration, and a
// queue of another protocol keeps its jobs.
func (ch *channel) queueToConsume(name route.Name, arguments Table) (*Queue, error) {
	c, g := ch.c, ch.c.g
	_, byOffset := arguments[streamOffset]
	if byOffset && g.queues.May(c.caller, g.needOf(queueapi.OpRead, name)) {
		q, err := g.findQueue(c.ctx, name)
		if err != nil {
			return nil, err
		}
		t := g.queues.Definitions().Topic(g.needOf(queueapi.OpRead, name).Topic)
		if t != nil && !q.IsStream() && (q == nil || q.Version == 0 || q.Foreign) {
			return streamOn(t, &Queue{VirtualHost: name.VirtualHost, Name: name.Name, Rules: route.PlainStream}), nil
		}
	}
	q, err := g.existingQueue(c.ctx, c.caller, c, queueapi.OpTake, name)
	if byOffset && err != nil && asError(err).Code == AccessRefused { // a right on a group would not help
		err = cmp.Or(g.queues.Allow(c.caller, g.needOf(queueapi.OpRead, name)), err)
	}
	return q, err
}
