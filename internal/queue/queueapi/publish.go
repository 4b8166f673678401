package queueapi

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// Header is a header of a message. A nil Value is null.
type Header = record.RecordHeader

// Message is a record to publish.
type Message struct {
	Key, Value []byte // nil: null
	Headers    []Header
	Delay      time.Duration  // before a queue delivers it
	Priority   uint8          // if 0, a priority in Headers applies
	TTL        *time.Duration // how long it may wait in a queue; nil uses the queue's setting
	ID         []byte         // the deduplication id; if nil, an id in Headers applies
	Partition  *int32         // nil: the key decides, as with Kafka's producers
	Repeated   bool           // an earlier request may have stored it, and [Service.CheckRepeat] has allowed this one
}

// Published is the result of publishing one message: its position, or an error.
type Published struct {
	Partition int32
	Offset    int64
	Warning   string // set if the message is stored, but a queue ignores one of its options
	Err       error
	// Duplicate is set if the queue named after the topic drops the message as a duplicate. Partition and Offset then
	// refer to the first message with the same id.
	Duplicate bool
	// Identity identifies the stored message. Its IDHash is set only for a duplicate.
	Identity queuewire.Identity
}

func sizeOf(key, value []byte, headers []Header) int {
	n := len(key) + len(value)
	for _, h := range headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// Publish appends messages to a topic, and returns when they are committed. Unless the whole call is
// refused, there is a result for each. Messages of one partition keep their order.
func (s *Service) Publish(ctx context.Context, c Caller, topic string, messages []Message) ([]Published, error) {
	pass, err := s.enterWith(c, topic, messages)
	if err != nil {
		return nil, err
	}
	return pass.Forward(ctx, topic, messages)
}

// PublishTo is Publish for one queue. It returns [NotFound] if the queue was deleted before the messages reached it.
func (s *Service) PublishTo(ctx context.Context, c Caller, e Entry, messages []Message) ([]Published, error) {
	pass, err := s.enterWith(c, e.Topic, messages)
	if err != nil {
		return nil, err
	}
	return pass.ForwardTo(ctx, e, messages)
}

func (s *Service) enterWith(c Caller, topic string, messages []Message) (Pass, error) {
	bytes := 0
	for i := range messages {
		bytes += record.HeaderBytes + sizeOf(messages[i].Key, messages[i].Value, messages[i].Headers)
	}
	if err := cmp.Or(CheckBatch(len(messages), "messages"), checkTopicName(topic)); err != nil {
		return Pass{}, err
	}
	return s.Enter(c, topic, bytes)
}

func checkTopicName(topic string) error {
	return checkNames(Queue{Topic: topic, Group: topic})
}

// Pass is proof that a caller was authorized to publish to an exchange or a topic. The zero value is not valid.
type Pass struct{ s *Service }

// Enter checks that a caller may publish to an AMQP exchange or an SNS topic, and charges bytes to its quota.
// source is the topic name that the [Name] maps to. That topic need not exist.
func (s *Service) Enter(c Caller, source string, bytes int) (Pass, error) {
	if err := s.charge(c, queue.OpPublish, Queue{Topic: source, Group: source}, bytes); err != nil {
		return Pass{}, err
	}
	return Pass{s}, nil
}

// Forward publishes any number of messages to the target of a route. The publisher needs no permission on that
// topic, because the route's creator was authorized for it.
func (pass Pass) Forward(ctx context.Context, topic string, messages []Message) ([]Published, error) {
	t, err := pass.s.topicOf(ctx, topic)
	if err != nil {
		return nil, err
	}
	return pass.Append(ctx, t, messages)
}

// ForwardTo is PublishTo along a route.
func (pass Pass) ForwardTo(ctx context.Context, e Entry, messages []Message) ([]Published, error) {
	results, err := pass.Append(ctx, e.Log, messages)
	if err == nil {
		err = pass.s.Reached(ctx, e)
	}
	if err != nil {
		return nil, err
	}
	return results, nil
}

// Append is like Forward, but never writes to a newer topic with the same name as t.
func (pass Pass) Append(ctx context.Context, t *cluster.Topic, messages []Message) ([]Published, error) {
	if err := checkTopicName(t.Name); err != nil {
		return nil, err
	}
	return pass.s.publishAll(ctx, &publishing{topic: t, messages: messages}, pass.s.anyPartition(t), (*publishing).sendAll)
}

// A partitionSender sends the messages of one partition, and sets their results.
type partitionSender func(p *publishing, ctx context.Context, number int32, indexes []int)

// publishAll completes p, and sends its messages. withoutKey is the partition for those that have no key.
func (s *Service) publishAll(ctx context.Context, p *publishing, withoutKey int32, send partitionSender) ([]Published, error) {
	if err := s.begin(); err != nil {
		return nil, err
	}
	defer s.calls.Done()
	p.queues = s.queues
	p.copies = s.Memory.copies
	p.results = make([]Published, len(p.messages))
	p.dedupGroup = s.dedupGroup(p.topic.Name, p.messages)
	byPartition := p.assignPartitions(withoutKey)
	var wg sync.WaitGroup
	for number, indexes := range byPartition {
		if len(byPartition) == 1 {
			send(p, ctx, number, indexes)
		} else {
			wg.Go(func() { send(p, ctx, number, indexes) })
		}
	}
	wg.Wait()
	if p.dedupGroup != "" {
		p.findDuplicates(ctx)
	}
	return p.results, nil
}

// AwaitLeader waits, as Publish would, while no partition of a topic has a leader. Call it before reserving
// [Memory], so that the wait does not hold memory that other queues need. It returns nil if the topic does not
// exist.
func (s *Service) AwaitLeader(ctx context.Context, topic string) error {
	t := s.Definitions().Topic(topic)
	if t == nil {
		return nil
	}
	return classify(s.queues.AwaitLeader(ctx, t.ID, s.anyPartition(t)), Unavailable)
}

// MaxMessageBytes returns the max.message.bytes of a topic, or the default if there is no such topic.
func (s *Service) MaxMessageBytes(topic string) int64 { return s.queues.MaxMessageBytes(topic) }

// anyPartition returns the partition for the messages of one call that have no key. It is chosen at
// random, and those without a leader are skipped.
func (s *Service) anyPartition(t *cluster.Topic) (number int32) {
	first := rand.N(len(t.Partitions))
	for i := range t.Partitions {
		if number = int32((first + i) % len(t.Partitions)); s.queues.HasLeader(t.ID, number) {
			break
		}
	}
	return number
}

// publishing holds the state of one call of Publish. messages and results have the same indexes.
type publishing struct {
	queues     *queue.Service
	copies     *Stage
	topic      *cluster.Topic
	messages   []Message
	results    []Published
	dedupGroup string // the group of the queue that reports duplicates, or ""
	// redriven is the timestamp of the copies that a redrive publishes, or 0. Large copies are compressed, because
	// their originals may have fitted the topic's size limit only when compressed.
	redriven int64

	producer *producer // of a RetryToken, or nil
}

// assignPartitions returns the indexes of the valid messages by partition, and sets an error in the results of the others.
func (p *publishing) assignPartitions(withoutKey int32) map[int32][]int {
	byPartition, partitions := map[int32][]int{}, len(p.topic.Partitions)
	expected := len(p.messages)/max(partitions, 1) + 1
	for i := range p.messages {
		m, number := &p.messages[i], withoutKey
		if m.Partition != nil {
			number = *m.Partition
		} else if m.Key != nil {
			number = int32(kgo.StickyKeyPartitioner(nil).ForTopic(p.topic.Name).Partition(&kgo.Record{Key: m.Key}, partitions))
		}
		switch wrong := m.Check(); {
		case wrong != nil:
			p.results[i].Err = wrong
		case number < 0 || int(number) >= partitions:
			p.results[i].Err = errorf(NotFound, "topic %q has the partitions 0 to %d, and no partition %d", p.topic.Name, partitions-1, number)
		case m.Delay < 0 || m.Delay > MaxDelay:
			p.results[i].Err = errDelay
		default:
			p.results[i].Err = p.checkRetention(m)
			if p.results[i].Err == nil {
				indexes := byPartition[number]
				if indexes == nil {
					indexes = make([]int, 0, expected)
				}
				byPartition[number] = append(indexes, i)
			}
		}
	}
	return byPartition
}

// checkRetention refuses a message that retention would delete before it is due. A warning would not do, because
// SQS and AMQP cannot return one.
func (p *publishing) checkRetention(m *Message) error {
	delay := cmp.Or(m.Delay, sharehub.DelayOf(m.Headers, p.queues.WallClock().Now()))
	if delay == 0 {
		return nil
	}
	return classify(p.queues.Retention.CheckDelay(p.topic.ID, delay), Invalid)
}

// Check refuses a priority, delay header, time to live or id that a queue could not read.
func (m *Message) Check() error {
	return cmp.Or(checkPriority(m.Headers), classify(sharehub.CheckDelay(m.Headers), Invalid), m.checkTTL(), m.checkID())
}

// checkPriority refuses a priority that a queue could not read.
func checkPriority(headers []Header) error {
	for _, h := range headers {
		if string(h.Key) != queuewire.HeaderPriority {
			continue
		}
		if _, err := queuewire.ParsePriority(h.Value); err != nil {
			return classify(err, Invalid)
		}
	}
	return nil
}

// checkTTL refuses a time to live that a queue could not read.
func (m *Message) checkTTL() error {
	if m.TTL != nil && (*m.TTL < time.Millisecond || *m.TTL > queuewire.MaxTTL) {
		return errorf(Invalid, "a time to live is from 1ms to ten years")
	}
	_, _, err := sharehub.TTLOf(m.Headers)
	return classify(err, Invalid)
}

// batchBytes is the size up to which messages share a record batch.
const batchBytes = 512 << 10

// sendAll sends the messages of one partition, one batch at a time. If the partition fails, the remaining messages
// are not sent, so that they cannot overtake a message that the client retries.
func (p *publishing) sendAll(ctx context.Context, number int32, indexes []int) {
	for alone := 0; len(indexes) > 0; alone-- {
		n := 1
		for bytes := p.size(indexes[0]); alone <= 0 && n < len(indexes); n++ {
			if bytes += p.size(indexes[n]); bytes > batchBytes {
				break
			}
		}
		stored, err := p.send(ctx, number, indexes[:n])
		ofMessage := errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidRecord)
		if n > 1 && (ofMessage || errors.Is(err, kerr.PolicyViolation)) {
			alone = n + 1 // send them one by one, to find out which of them the topic refuses
			continue
		}
		if err != nil && !ofMessage {
			n = len(indexes)
		}
		p.setResults(number, indexes[:n], stored, err)
		indexes = indexes[n:]
	}
}

// setResults gives messages the outcome of a send.
func (p *publishing) setResults(number int32, indexes []int, stored queue.Published, err error) {
	switch {
	case errors.Is(err, kerr.PolicyViolation):
		_, text := protocol.ErrorOf(err)
		err = &Error{Kind: Full, Text: text}
	case errors.Is(err, kerr.KafkaStorageError):
		_, text := protocol.ErrorOf(err)
		err = &Error{Kind: Unavailable, Text: text, DiskFull: true}
	}
	for i, index := range indexes {
		p.results[index] = Published{Partition: number, Offset: stored.Offset + int64(i), Err: classify(err, Unavailable), Identity: p.results[index].Identity}
		p.results[index].Warning = warningOf(stored.Ignored & p.messages[index].usedOptions())
	}
}

func (p *publishing) size(index int) int {
	return sizeOf(p.messages[index].Key, p.messages[index].Value, p.messages[index].Headers)
}

// delayHeader holds a record back for that many milliseconds after its timestamp.
const delayHeader = "fanfold.deliver.after"

// warnings do not mention the group's name, because the publisher may not be allowed to see it.
var warnings = []struct {
	header queue.Headers
	text   string
}{
	{queue.DelayHeader, "a queue on this topic ignores the delay, and delivers the message immediately; set its config fanfold.delivery.delays to true"},
	{queue.TTLHeader, "a queue on this topic ignores the time to live; set its config fanfold.expiry.headers to true"},
	{queue.PriorityHeader, "a queue on this topic ignores the priority; set its config fanfold.delivery.priorities to true"},
	{queue.IDHeader, "a queue on this topic ignores the id, and delivers duplicates; set its config fanfold.dedup.window.ms to drop the later job, " +
		"or use a key and set its config " + setting.ReplaceWaiting + " to run the latest one"},
}

// warningOf joins the warnings for all ignored headers.
func warningOf(ignored queue.Headers) string {
	var texts []string
	for _, w := range warnings {
		if ignored&w.header != 0 {
			texts = append(texts, w.text)
		}
	}
	return strings.Join(texts, "; also, ")
}

// usedOptions returns the job options that the message uses, in its fields or in its headers.
func (m *Message) usedOptions() (all queue.Headers) {
	has := func(name string) bool {
		return slices.ContainsFunc(m.Headers, func(h Header) bool { return string(h.Key) == name })
	}
	if m.Delay > 0 || has(delayHeader) || has("fanfold.deliver.at") {
		all |= queue.DelayHeader
	}
	if m.TTL != nil || has(queuewire.HeaderTTL) {
		all |= queue.TTLHeader
	}
	if m.Priority > 0 || has(queuewire.HeaderPriority) {
		all |= queue.PriorityHeader
	}
	if m.ID != nil || has(queuewire.HeaderID) {
		all |= queue.IDHeader
	}
	return all
}

var builders = sync.Pool{New: func() any {
	b, _ := record.NewBuilder(record.None, 0) // it fails only for an invalid compression level
	return b
}}

// copiesOfBatch is how many copies of a batch are in memory: in the builder, as its result, in the request, and at
// the partition.
const copiesOfBatch = 4

func (p *publishing) send(ctx context.Context, number int32, indexes []int) (none queue.Published, err error) {
	bytes := record.HeaderBytes
	for _, index := range indexes {
		bytes += p.size(index) + 2*len(p.messages[index].Headers) // each header has two length fields
	}
	if err := p.queues.AwaitLeader(ctx, p.topic.ID, number); err != nil { // wait before reserving memory that other queues need
		return none, err
	}
	memory, err := p.copies.Take(ctx, p.topic.Name, copiesOfBatch*bytes)
	if err != nil {
		return none, err
	}
	defer memory.Release()
	timestamp, err := p.queues.Timestamp(ctx)
	if err != nil {
		return none, err
	}
	b, pooled := builders.Get().(*record.Builder), true
	if p.redriven != 0 && bytes > batchBytes {
		b, _ = record.NewBuilder(record.Snappy, 0) // it fails only for an invalid compression level
		pooled = false
	}
	b.Reset()
	if p.producer != nil {
		b.SetProducer(p.producer.id, p.producer.epoch, p.tokenSequence(indexes))
	}
	now, asked := timestamp.UnixMilli(), queue.Headers(0)
	if p.redriven != 0 {
		now, asked = p.redriven, queue.OriginHeader
	}
	for _, index := range indexes {
		m := &p.messages[index]
		asked |= m.usedOptions()
		headers := m.Headers
		if m.Delay > 0 {
			headers = append(slices.Clip(headers), Header{Key: []byte(delayHeader), Value: strconv.AppendInt(nil, m.Delay.Milliseconds(), 10)})
		}
		if m.Priority > 0 {
			headers = append(slices.Clip(headers), Header{Key: []byte(queuewire.HeaderPriority), Value: queuewire.FormatPriority(m.Priority)})
		}
		if m.TTL != nil {
			headers = append(slices.Clip(headers), Header{Key: []byte(queuewire.HeaderTTL), Value: strconv.AppendInt(nil, m.TTL.Milliseconds(), 10)})
		}
		p.results[index].Identity.PublishedMillis = now
		b.Append(now, m.Key, m.Value, m.withID(headers))
	}
	batch, err := b.Build(make([]byte, 0, b.Bytes()))
	if err != nil {
		return none, err
	}
	if pooled && len(batch) <= batchBytes {
		builders.Put(b)
	}
	req := peercall.PublishRequest{Key: peercall.Key{Topic: p.topic.ID, Partition: number}, Headers: uint8(asked), Batch: batch}
	if p.producer != nil {
		req.Partitions = int32(len(p.topic.Partitions))
	}
	return p.queues.Publish(ctx, req)
}
