package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// prepareGroup does what the options ask for before a member joins its consumer group.
func (c *Client) prepareGroup(ctx context.Context, topic string, o *Options) error {
	if o.Start == StartNow || !o.StartAt.IsZero() {
		if err := c.retry(ctx, topic, o.Group, func(ctx context.Context) error { return c.commitStart(ctx, topic, o) }); err != nil {
			return err
		}
	}
	if o.DeadLetterTopic == "" {
		return nil
	}
	err := c.retry(ctx, o.DeadLetterTopic, "", func(ctx context.Context) error { return c.makeTopic(ctx, o.DeadLetterTopic, &TopicOptions{}) })
	if err != nil {
		return fmt.Errorf("Options.DeadLetterTopic: %w", err)
	}
	return nil
}

// commitStart commits the start of a new group for all partitions. A client's reset policy would not do: it applies
// again at each restart until a partition's first commit, and would skip what was published in between.
func (c *Client) commitStart(ctx context.Context, topic string, o *Options) error {
	committed, err := c.committedOffsets(ctx, topic, o.Group)
	if err != nil || len(committed) > 0 {
		return err
	}
	list := kadm.NewClient(c.producer).ListCommittedOffsets
	if !o.StartAt.IsZero() {
		list = c.offsetsAt(o.StartAt)
	}
	start, err := listOffsets(ctx, topic, list)
	if err != nil {
		return err
	}
	var offsets kadm.Offsets
	for partition, offset := range start {
		offsets.AddOffset(topic, partition, offset, -1)
	}
	err = kadm.NewClient(c.producer).CommitAllOffsets(ctx, o.Group, offsets)
	if !droppedFromGroup(err) {
		return err
	}
	// The group has members. Usually another instance of this program was faster, and has committed the start.
	committed, err = c.committedOffsets(ctx, topic, o.Group)
	if err == nil && len(committed) == 0 {
		c.log.Warn("the group already has members, so it starts at the oldest message instead of at Options.Start or StartAt", "topic", topic, "group", o.Group)
	}
	return err
}

// deadLetter copies a rejected record to the dead-letter topic. It returns false if the copy may not be stored, so
// that the record's offset must not be committed.
func (l *lane) deadLetter(in *incoming, r *kgo.Record, reason string) bool {
	topic := l.reader.o.DeadLetterTopic
	if topic == "" {
		return true
	}
	// A shutdown or a rebalance waits for the copy, but not for a whole outage.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(l.ctx, func() { time.AfterFunc(closeWithin, cancel) })()

	origin := l.originHeaders(r, in.attempt(), reason)
	own := slices.DeleteFunc(slices.Clone(r.Headers), func(h Header) bool { return h.Key == "" || strings.HasPrefix(h.Key, queuewire.DeadPrefix) })
	letter := Message{Topic: topic, Key: r.Key, Value: r.Value, Headers: own, in: &incoming{source: l}}
	letter.Headers = append(letter.Headers, origin...)
	for try := 0; ; try++ {
		err := l.owner().Publish(ctx, letter)
		switch {
		case err == nil:
			return true
		case errors.Is(err, kerr.MessageTooLarge) && letter.Header(queuewire.DeadNoCopy) == "":
			// One large record must not stop its partition. The headers still say where to find it.
			l.owner().log.Warn("a rejected message is too large to copy, so its dead letter only refers to it", "topic", r.Topic, "partition", r.Partition, "offset", r.Offset)
			letter = Message{Topic: topic, Headers: origin}
			letter.SetHeader(queuewire.DeadNoCopy, "the record is too large for the dead-letter topic")
		case ctx.Err() != nil:
			return false
		case passes(err):
			l.owner().log.Warn("a dead letter cannot be written yet; its partition waits", "topic", r.Topic, "partition", r.Partition, "cause", err)
			if !wait.For(l.ctx, retries.Pause(try)) {
				return false
			}
		default:
			err = fmt.Errorf("write the dead letter for offset %d of partition %d of %s: %w", r.Offset, r.Partition, r.Topic, err)
			l.reader.failure.CompareAndSwap(nil, &err)
			l.reader.stop()
			return false
		}
	}
}

// maxReasonBytes bounds the reason in a dead letter, so that the headers alone always fit.
const maxReasonBytes = 1000

// originHeaders returns the headers that a queue's dead letters have too.
func (l *lane) originHeaders(r *kgo.Record, attempts int, reason string) []Header {
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], "")
	return []Header{
		{Key: queuewire.DeadTopic, Value: []byte(r.Topic)},
		{Key: queuewire.DeadPartition, Value: strconv.AppendInt(nil, int64(r.Partition), 10)},
		{Key: queuewire.DeadOffset, Value: strconv.AppendInt(nil, r.Offset, 10)},
		{Key: queuewire.DeadGroup, Value: []byte(l.group())},
		{Key: queuewire.DeadDeliveries, Value: strconv.AppendInt(nil, int64(attempts), 10)},
		{Key: queuewire.DeadMessage, Value: []byte(reason)},
		{Key: queuewire.DeadTopicID, Value: []byte(queuewire.TopicIDText(l.idOfTopic))},
		{Key: queuewire.DeadTimestamp, Value: strconv.AppendInt(nil, r.Timestamp.UnixMilli(), 10)},
	}
}
