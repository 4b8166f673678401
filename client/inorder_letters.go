package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// maxLetterBytes is the largest dead letter that the client sends, before compression.
const maxLetterBytes = 64 << 20

const (
	// letterGrace is how long a shutdown or a rebalance waits for a dead letter. A rebalance pauses the other partitions too.
	letterGrace = 3 * time.Second
	// slowLetter is when a wait is logged, because franz-go retries most failures in silence.
	slowLetter = 10 * time.Second
)

// deadLetter copies a rejected record to the dead-letter topic. It returns false if the copy may not be stored, so
// that the record's offset must not be committed.
func (l *lane) deadLetter(in *incoming, r *kgo.Record, reason string) bool {
	topic := l.reader.o.DeadLetterTopic
	if topic == "" {
		return true
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(l.ctx, func() { time.AfterFunc(letterGrace, cancel) })()
	slow := time.AfterFunc(slowLetter, func() {
		l.owner().log.Warn("a dead letter is not confirmed yet; its partition waits", "topic", r.Topic, "partition", r.Partition, "dead_letter_topic", topic)
	})
	defer slow.Stop()

	origin := l.originHeaders(r, in.attempt(), reason)
	own := slices.DeleteFunc(slices.Clone(r.Headers), func(h Header) bool { return h.Key == "" || strings.HasPrefix(h.Key, queuewire.DeadPrefix) })
	letter := kgo.Record{Topic: topic, Key: r.Key, Value: r.Value, Headers: append(own, origin...)}
	isCopy := true
	for try := 0; ; try++ {
		err := l.reader.writeLetter(ctx, letter)
		switch {
		case err == nil:
			return true
		case errors.Is(err, kerr.MessageTooLarge) && isCopy:
			// One large record must not stop its partition. The headers still say where to find it.
			l.owner().log.Warn("a rejected message is too large to copy, so its dead letter only refers to it", "topic", r.Topic, "partition", r.Partition, "offset", r.Offset)
			isCopy = false
			noCopy := Header{Key: queuewire.DeadNoCopy, Value: []byte("the record is too large for the dead-letter topic")}
			letter = kgo.Record{Topic: topic, Headers: append(origin, noCopy)}
		case ctx.Err() != nil:
			return false
		case passes(err), errors.Is(err, context.Canceled): // franz-go fails the records behind one that another lane has given up
			l.owner().log.Warn("a dead letter cannot be written yet; its partition waits", "topic", r.Topic, "partition", r.Partition, "dead_letter_topic", topic, "cause", err)
			if !wait.For(l.ctx, retries.Pause(try)) {
				return false
			}
		default:
			err = fmt.Errorf("write the dead letter for offset %d of partition %d of %s: %w", r.Offset, r.Partition, r.Topic, withRight(err, "write", topic, ""))
			l.reader.failure.CompareAndSwap(nil, &err)
			l.reader.stop()
			return false
		}
	}
}

// writeLetter sends a record in a batch of its own. The client's publisher would batch it with others, and a broker
// refuses a batch as a whole.
func (r *reader) writeLetter(ctx context.Context, letter kgo.Record) error {
	select {
	case r.letters <- struct{}{}:
		defer func() { <-r.letters }()
	case <-ctx.Done():
		return ctx.Err()
	}
	result := make(chan error, 1)
	r.kafka.Produce(ctx, &letter, func(_ *kgo.Record, err error) { result <- err })
	select {
	case err := <-result:
		if errors.Is(err, kerr.UnknownTopicID) || errors.Is(err, kerr.UnknownTopicOrPartition) {
			r.kafka.PurgeTopicsFromProducing(letter.Topic) // the topic may be created again, with another id
		}
		return err
	case <-ctx.Done(): // franz-go does not give up a record that is in flight
		return ctx.Err()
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
