package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// Read returns the stored messages of a topic whose timestamps are at or after from and before until, without a
// consumer group. Zero times set no limit. It reads one partition after another, up to the end that the topic has when
// the loop starts, because a late message can have an early timestamp. Aborted transactions are left out. An open
// transaction ends its partition early, which Read logs.
//
// Read retries during an outage, until ctx ends. An error is the last value of the sequence.
func (c *Client) Read(ctx context.Context, topic string, from, until time.Time) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		if err := c.read(ctx, topic, from, until, func(m *Message) bool { return yield(m, nil) }); err != nil {
			yield(nil, fmt.Errorf("read %s: %w", topic, err))
		}
	}
}

func (c *Client) read(ctx context.Context, topic string, from, until time.Time, yield func(*Message) bool) error {
	if !until.IsZero() && until.Before(from) {
		return fmt.Errorf("the range ends at %v, before its start at %v", until, from)
	}
	ranges, err := c.listRanges(ctx, topic, from)
	if err != nil {
		return err
	}
	for _, r := range ranges {
		if r.end < r.highWatermark {
			c.log.Warn("the last messages of a partition are left out, because a transaction is open", "topic", topic, "partition", r.partition, "offset", r.end)
		}
		source := &logSource{client: c, idOfTopic: r.topicID}
		for record, err := range r.records(ctx, readFetchBytes) {
			if err != nil {
				return err
			}
			if at := record.Timestamp.UnixMilli(); at < from.UnixMilli() || !until.IsZero() && at >= until.UnixMilli() {
				continue
			}
			if !yield(new(delivered(record, &incoming{source: source, at: record.Offset, tries: 1}))) {
				return nil
			}
		}
	}
	return nil
}

// Lag says how far a consumer group is behind on a topic. It is zero if the group has caught up.
type Lag struct {
	// Messages is how many messages the group has not committed. It is computed from offsets, so it is too high if
	// the unread part of the topic is compacted or has transactions.
	Messages int64
	// Oldest is the timestamp of the first of these messages, in the partition that is furthest behind.
	Oldest time.Time
}

// Lag returns how far a consumer group is behind on a topic. A member's permissions are sufficient. Members commit once
// a second, and a partition in which the group has committed nothing counts as unread. For a queue, use [Client.Depth].
func (c *Client) Lag(ctx context.Context, topic, group string) (Lag, error) {
	if group == "" {
		group = topic
	}
	lag, err := c.lag(ctx, topic, group)
	if err != nil {
		return Lag{}, fmt.Errorf("find the lag of group %s on %s: %w", group, topic, err)
	}
	return lag, nil
}

func (c *Client) lag(ctx context.Context, topic, group string) (lag Lag, err error) {
	var committed map[int32]int64
	err = c.retry(ctx, topic, group, func(ctx context.Context) (err error) {
		committed, err = c.committedOffsets(ctx, topic, group)
		return err
	})
	if err != nil {
		return lag, err
	}
	ranges, err := c.listRanges(ctx, topic, time.Time{})
	if err != nil {
		return lag, err
	}
	for _, r := range ranges {
		r.next = max(r.next, committed[r.partition])
		first, err := r.first(ctx)
		if first == nil && err == nil { // the group may be waiting for an open transaction
			r.next = max(r.end, committed[r.partition])
			r.end = r.highWatermark
			r.uncommitted = true
			first, err = r.first(ctx)
		}
		if err != nil {
			return lag, err
		}
		if first == nil {
			continue
		}
		lag.Messages += r.highWatermark - first.Offset
		if lag.Oldest.IsZero() || first.Timestamp.Before(lag.Oldest) {
			lag.Oldest = first.Timestamp
		}
	}
	return lag, nil
}

// first returns the first record of the range, or nil.
func (r *logRange) first(ctx context.Context) (*kgo.Record, error) {
	for record, err := range r.records(ctx, lagFetchBytes) {
		return record, err
	}
	return nil, nil
}

// The sizes of fetches. A broker returns at least one batch, however large that is.
const (
	readFetchBytes = 4 << 20
	lagFetchBytes  = 16 << 10
)

// logRange is a part of a partition. It sends its own fetches, because franz-go's consumer does not report that it has
// passed an offset whose record was aborted or compacted, so the end of a range could not be recognized.
type logRange struct {
	client    *Client
	topic     string
	topicID   [16]byte
	partition int32
	next, end int64

	highWatermark int64 // it is above end while a transaction is open
	uncommitted   bool  // the range includes the records of open and aborted transactions
}

// listRanges returns a range for each partition, from a time to the last stable offset.
func (c *Client) listRanges(ctx context.Context, topic string, from time.Time) (ranges []*logRange, err error) {
	err = c.retry(ctx, topic, "", func(ctx context.Context) error {
		t, err := describeTopic(ctx, c.producer, topic)
		if err != nil {
			return err
		}
		starts, err := listOffsets(ctx, topic, c.offsetsAt(from))
		if err != nil {
			return err
		}
		// The watermarks come first, so that a message which is published in between is not taken for an open transaction.
		watermarks, err := listOffsets(ctx, topic, kadm.NewClient(c.producer).ListEndOffsets)
		if err != nil {
			return err
		}
		ends, err := listOffsets(ctx, topic, kadm.NewClient(c.producer).ListCommittedOffsets)
		if err != nil {
			return err
		}
		for _, p := range slices.Sorted(maps.Keys(starts)) {
			ranges = append(ranges, &logRange{
				client: c, topic: topic, topicID: t.TopicID, partition: p, next: starts[p], end: ends[p], highWatermark: max(watermarks[p], ends[p]),
			})
		}
		return nil
	})
	return ranges, err
}

// records returns the committed records of the range.
func (r *logRange) records(ctx context.Context, fetchBytes int32) iter.Seq2[*kgo.Record, error] {
	return func(yield func(*kgo.Record, error) bool) {
		for r.next < r.end {
			var records []*kgo.Record
			err := r.client.retry(ctx, r.topic, "", func(ctx context.Context) (err error) {
				records, err = r.fetch(ctx, fetchBytes)
				return err
			})
			if err != nil {
				yield(nil, fmt.Errorf("partition %d, offset %d: %w", r.partition, r.next, err))
				return
			}
			for _, record := range records {
				if record.Offset >= r.end || !yield(record, nil) {
					return
				}
			}
		}
	}
}

// errEmptyFetch is retried after a pause. A new leader returns no records until it knows its high watermark.
var errEmptyFetch = fmt.Errorf("the broker has returned no records: %w", kerr.OffsetNotAvailable)

// fetch reads from the partition's current leader, and advances the range.
func (r *logRange) fetch(ctx context.Context, maxBytes int32) ([]*kgo.Record, error) {
	t, err := describeTopic(ctx, r.client.producer, r.topic)
	if err != nil {
		return nil, err
	}
	if t.TopicID != r.topicID {
		return nil, errMadeAgain
	}
	i := slices.IndexFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == r.partition })
	if i < 0 || t.Partitions[i].Leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	resp, err := r.request(maxBytes).RequestWith(ctx, r.client.producer.Broker(int(t.Partitions[i].Leader)))
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errEmptyFetch)
	}
	options := kgo.ProcessFetchPartitionOpts{Offset: r.next, IsolationLevel: kgo.ReadCommitted(), Topic: r.topic, Partition: r.partition}
	fetched, next := kgo.ProcessFetchPartition(options, &resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	if errors.Is(fetched.Err, kerr.OffsetOutOfRange) {
		return nil, r.skipRemoved(ctx)
	}
	if len(fetched.Records) == 0 && fetched.Err != nil {
		return nil, fetched.Err
	}
	if next == r.next {
		return nil, errEmptyFetch
	}
	r.next = next
	return fetched.Records, nil
}

func (r *logRange) request(maxBytes int32) *kmsg.FetchRequest {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = r.partition
	partition.FetchOffset = r.next
	partition.PartitionMaxBytes = maxBytes
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{Topic: r.topic, TopicID: r.topicID, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	if !r.uncommitted {
		req.IsolationLevel = 1 // read_committed
	}
	req.MinBytes = 1
	req.MaxWaitMillis = 500
	return req
}

// skipRemoved moves the range to the start of the log, if retention has overtaken it.
func (r *logRange) skipRemoved(ctx context.Context) error {
	starts, err := listOffsets(ctx, r.topic, r.client.offsetsAt(time.Time{}))
	if err != nil {
		return err
	}
	start := starts[r.partition]
	if start <= r.next {
		return kerr.OffsetOutOfRange
	}
	r.client.log.Warn(removedUnread, "topic", r.topic, "partition", r.partition, "offset", r.next, "count", min(start, r.end)-r.next)
	r.next = start
	return nil
}

// offsetLister is one of kadm's methods that list offsets.
type offsetLister func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error)

// offsetsAt lists the first offsets at or after a time, or the ends of partitions that have no such record.
func (c *Client) offsetsAt(t time.Time) offsetLister {
	return func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		if t.UnixMilli() <= 0 { // negative timestamps have special meanings
			return kadm.NewClient(c.producer).ListStartOffsets(ctx, topics...)
		}
		return kadm.NewClient(c.producer).ListOffsetsAfterMilli(ctx, t.UnixMilli(), topics...)
	}
}

// listOffsets returns an offset for each partition of a topic, or an error.
func listOffsets(ctx context.Context, topic string, list offsetLister) (map[int32]int64, error) {
	listed, err := list(ctx, topic)
	if err != nil {
		return nil, err
	}
	offsets := map[int32]int64{}
	for partition, o := range listed[topic] {
		offsets[partition] = o.Offset
	}
	return offsets, listed.Error()
}

// committedOffsets returns a consumer group's offsets for the partitions of a topic in which it has committed one.
func (c *Client) committedOffsets(ctx context.Context, topic, group string) (map[int32]int64, error) {
	fetched, err := kadm.NewClient(c.producer).FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, err
	}
	offsets := map[int32]int64{}
	for partition, o := range fetched[topic] {
		if o.Err != nil {
			return nil, o.Err
		}
		if o.At >= 0 {
			offsets[partition] = o.At
		}
	}
	return offsets, nil
}

// retry repeats a request about a topic until it succeeds, ctx ends, or waiting cannot help.
func (c *Client) retry(ctx context.Context, topic, group string, request func(context.Context) error) error {
	o := outage{topic: topic, group: group, rotation: &c.rotation}
	for try := 0; ; try++ {
		err := o.ask(ctx, &c.dials, request)
		if hopeless := o.hopeless(err, time.Now()); hopeless != nil {
			return hopeless
		}
		if err == nil || !passes(err) && !errors.Is(err, errNoHandshake) && !c.rotation.awaits(err) {
			return c.dials.explain(err)
		}
		if try == 1 {
			c.log.Warn("a topic cannot be read; waiting for it", "topic", topic, "cause", err)
		}
		if !wait.For(ctx, retries.Pause(try)) {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}
